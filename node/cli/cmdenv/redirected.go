package cmdenv

import (
	"io"
	"os"
)

// IsRedirected reports whether stdin is a file or a pipe, rather than a terminal or /dev/null.
func IsRedirected(stdin io.Reader) bool {
	file, ok := stdin.(*os.File)
	if !ok {
		return false
	}
	info, err := file.Stat()
	return err == nil && info.Mode()&os.ModeCharDevice == 0
}

// IsEmptyFile reports whether stdin is a regular file without data.
func IsEmptyFile(stdin io.Reader) bool {
	file, ok := stdin.(*os.File)
	if !ok {
		return false
	}
	info, err := file.Stat()
	return err == nil && info.Mode().IsRegular() && info.Size() == 0
}

// IsPartlyRead reports whether stdin is a file from which another process has read, as a loop does.
func IsPartlyRead(stdin io.Reader) bool {
	file, ok := stdin.(*os.File)
	if !ok {
		return false
	}
	offset, err := file.Seek(0, io.SeekCurrent)
	return err == nil && offset > 0
}
