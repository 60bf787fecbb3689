//go:build !linux

package filecaps

import "os"

// Of returns "", because only Linux has file capabilities.
func Of(*os.File) (string, error) { return "", nil }
