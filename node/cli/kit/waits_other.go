//go:build !unix

package kit

import "io"

// waits cannot be told here without reading.
func waits(io.Reader) bool { return false }
