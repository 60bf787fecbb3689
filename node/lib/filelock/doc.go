// Package filelock locks files between processes and goroutines. A lock ends with its process.
package filelock
