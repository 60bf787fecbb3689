//go:build unix

package service

import "os"

// swap replaces a file, which may be a running binary.
func swap(from, to string) error { return os.Rename(from, to) }
