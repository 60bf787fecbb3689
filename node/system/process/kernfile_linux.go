package process

import (
	"errors"
	"io/fs"
	"slices"

	"golang.org/x/sys/unix"
)

// Each child needs dozens of files in /proc and in control groups. They are accessed by
// descriptor, because os.File would add each to the poller and triple the system calls.

// kernelCall retries an interrupted system call, and wraps its error as package os does.
func kernelCall(op, name string, call func() (int, error)) (int, error) {
	for {
		switch n, err := call(); {
		case err == nil:
			return n, nil
		case !errors.Is(err, unix.EINTR):
			return 0, &fs.PathError{Op: op, Path: name, Err: err}
		}
	}
}

func openKernelFile(name string, flags int) (int, error) {
	return kernelCall("open", name, func() (int, error) { return unix.Open(name, flags|unix.O_CLOEXEC, 0) })
}

func readKernelFile(name string) ([]byte, error) {
	fd, err := openKernelFile(name, unix.O_RDONLY)
	if err != nil {
		return nil, err
	}
	defer unix.Close(fd) //nolint:errcheck // only read

	b := make([]byte, 0, 512)
	for len(b) < maxFile {
		b = slices.Grow(b, 1) // reallocates only when b is full
		free := b[len(b):cap(b)]
		n, err := kernelCall("read", name, func() (int, error) { return unix.Read(fd, free) })
		if err != nil {
			return b, err
		}
		if n == 0 { // end of file
			return b, nil
		}
		b = b[:len(b)+n]
	}
	return nil, &fs.PathError{Op: "read", Path: name, Err: unix.EFBIG}
}

func writeKernelFile(name, text string) error {
	fd, err := openKernelFile(name, unix.O_WRONLY)
	if err != nil {
		return err
	}
	_, err = kernelCall("write", name, func() (int, error) { return unix.Write(fd, []byte(text)) })
	return errors.Join(err, unix.Close(fd))
}
