package service

import (
	"errors"
	"fmt"
	"io/fs"
	"os"
)

// asideSuffix is appended to the name of a replaced binary.
const asideSuffix = ".old"

// swap replaces a file. Windows can rename a running binary but not overwrite or delete it, so
// it is moved aside and deleted by the next swap or removal. The path is briefly missing
// between the two renames.
func swap(from, to string) error {
	err := os.Rename(from, to)
	if err == nil || !errors.Is(err, fs.ErrPermission) {
		return err
	}
	aside := to + asideSuffix
	if err := os.Remove(aside); err != nil && !errors.Is(err, fs.ErrNotExist) {
		return fmt.Errorf("the previously replaced binary is still running: %w", err)
	}
	if err := os.Rename(to, aside); err != nil {
		return err
	}
	if err := os.Rename(from, to); err != nil {
		return errors.Join(err, os.Rename(aside, to))
	}
	return nil
}
