//go:build !unix

package cmdenv

import "io"

// HasPendingInput returns false: this platform cannot check without reading.
func HasPendingInput(io.Reader) bool { return false }
