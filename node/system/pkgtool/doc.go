// Package pkgtool runs package managers and scripts non-interactively, and reads their files.
//
// It waits while another program has locked the package database, and reduces a failed program's
// output to the lines that explain the failure.
package pkgtool
