package cmdenv

import (
	"io"
	"os"
	"time"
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

// endOfInputWait is how long a pipe may take to end. Cron, for example, closes a job's stdin only
// after it has started the job.
const endOfInputWait = time.Second

// HasInput reports whether stdin is a file with content, or a pipe that has not ended. It consumes
// nothing, because the input may belong to the caller's loop.
func HasInput(stdin io.Reader) bool {
	file, ok := stdin.(*os.File)
	if !ok {
		return false
	}

	info, err := file.Stat()
	switch {
	case err != nil || info.Mode()&os.ModeCharDevice != 0: // closed, a terminal or /dev/null
		return false
	case info.Mode().IsRegular():
		// The offset does not count, or a loop over the file's lines would work for the last one only.
		return info.Size() > 0
	}
	return !endsWithin(file, endOfInputWait)
}
