//go:build linux || darwin

package private

import (
	"fmt"
	"os"
)

// Exposed returns the reason that other users can read the file, or "" if they cannot.
func Exposed(f *os.File) (why string, err error) {
	info, err := f.Stat()
	if err != nil || info.Mode().Perm()&0o077 == 0 {
		return "", err
	}
	return fmt.Sprintf("its mode %#o lets others read it", info.Mode().Perm()), nil
}

// RepairCommand returns the shell command that makes a file private.
func RepairCommand(path string) string { return "chmod 600 " + path }

// Restrict does nothing on Unix, where the mode is set at creation.
func Restrict(string) error { return nil }

// InsecureDir always returns "" on Unix, where callers check the owner and mode.
func InsecureDir(string) (why string, err error) { return "", nil }

func rename(from, to string) error { return os.Rename(from, to) }
