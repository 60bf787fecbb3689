// Package inuse repeats file operations that Windows rejects while another program has a file open.
// Virus scanners and the search indexer open every new file. Until they close it, the file cannot be
// renamed or removed, and neither can a folder above it.
package inuse

import (
	"context"
	"errors"
	"runtime"
	"syscall"
	"time"

	"fleet/node/lib/sleep"
)

const (
	retryFor   = 30 * time.Second // a scanner can need that long for a large installer
	retryEvery = 200 * time.Millisecond
)

// Error codes of Windows.
const (
	errAccessDenied     syscall.Errno = 5
	errSharingViolation syscall.Errno = 32
)

// Is reports whether an error on Windows can mean that another process runs a file, or has it open.
func Is(err error) bool {
	return errors.Is(err, errAccessDenied) || errors.Is(err, errSharingViolation)
}

// Retry calls operation until its files are no longer in use, ctx is done, or 30 seconds have
// passed. It returns the last error. On other systems than Windows, it calls operation once.
func Retry(ctx context.Context, operation func() error) error {
	if runtime.GOOS != "windows" {
		return operation()
	}

	ctx, cancel := context.WithTimeout(ctx, retryFor)
	defer cancel()
	for {
		err := operation()
		if !Is(err) {
			return err
		}
		if !sleep.For(ctx, retryEvery) {
			return err
		}
	}
}
