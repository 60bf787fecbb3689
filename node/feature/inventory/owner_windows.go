package inventory

import "io/fs"

func owner(fs.FileInfo, map[string]string, map[string]string) (user, group string) { return "", "" }
