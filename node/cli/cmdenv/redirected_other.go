//go:build !unix

package cmdenv

import (
	"io"
	"os"
)

// HasPendingInput returns false: this platform cannot check without reading.
func HasPendingInput(io.Reader) bool { return false }

// IsForegroundJob returns false: this platform has no job control.
func IsForegroundJob(*os.File) bool { return false }
