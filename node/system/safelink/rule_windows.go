package safelink

import "io/fs"

// mayFollow is always false, because the owners of files are not checked on Windows.
func mayFollow(_, _, _ fs.FileInfo) bool { return false }
