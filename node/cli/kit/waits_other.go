//go:build !unix

package kit

import "io"

// Waits cannot be told here without reading.
func Waits(io.Reader) bool { return false }
