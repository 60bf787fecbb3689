package filecopy

import (
	"io/fs"
	"os"
)

// On Windows, files inherit their folder's ACL. Ownership is not checked, so no file is
// trusted: links are never followed and partial files are never resumed. Each copy creates new
// partial files, so no folder lock is needed.

const hasPermissions = false

func idOf(fs.FileInfo) fileID { return fileID{links: 1} }

func trusted(fs.FileInfo) bool { return false }

func lockFolder(*os.Root) (unlock func(), err error) { return func() {}, nil }
