// Package immutable explains why even root cannot change a file: it is immutable or append-only. The
// kernel reports only "operation not permitted".
package immutable

import (
	"cmp"
	"errors"
	"fmt"
	"path/filepath"
	"strings"
	"syscall"
)

// A lock is an attribute that prevents replacing or removing a file.
type lock struct {
	name   string
	remove string // the command that removes it, without the path
}

// Check returns an error with the remedy if a path has such an attribute.
func Check(path string) error {
	l, locked := lockOf(path)
	if !locked {
		return nil
	}
	return fmt.Errorf("%s is %s; to allow changes, run: %s %s", path, l.name, l.remove, shellWord(path))
}

// Explain returns the cause of a failure to change a path, if that is an attribute of the path or of its
// directory. Otherwise it returns err, which may be nil.
func Explain(err error, path string) error {
	if !errors.Is(err, syscall.EPERM) {
		return err
	}
	return cmp.Or(Check(path), Check(filepath.Dir(path)), err)
}

// shellWord quotes a path unless a shell reads it literally.
func shellWord(path string) string {
	const plain = "abcdefghijklmnopqrstuvwxyzABCDEFGHIJKLMNOPQRSTUVWXYZ0123456789/._-"
	if strings.Trim(path, plain) == "" {
		return path
	}
	return "'" + strings.ReplaceAll(path, "'", `'\''`) + "'"
}
