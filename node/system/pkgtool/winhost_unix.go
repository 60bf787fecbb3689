//go:build unix

package pkgtool

// ThisWindows describes this host. It returns nil on systems other than Windows.
func ThisWindows() *WindowsHost { return nil }
