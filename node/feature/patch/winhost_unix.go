//go:build unix

package patch

func ThisWindows() *WindowsHost { return nil }
