//go:build unix

package service

import "os"

// swap puts a file in the place of another, which may be running.
func swap(from, to string) error { return os.Rename(from, to) }
