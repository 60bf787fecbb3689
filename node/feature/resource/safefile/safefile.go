// Package safefile reads and changes files in directories that other users control.
//
// Every operation on an Entry is relative to an open directory and follows no link or reparse
// point, so a path cannot be redirected after it was checked.
package safefile

import (
	"cmp"
	"path/filepath"

	"fleet/node/fleet"
)

// temporaryName returns the name of a file's temporary copy. The name is deterministic, so the
// next change removes a copy left by a crash. It is a dotfile, and include patterns such as
// *.conf do not match it.
func temporaryName(name string) string {
	return ".fleet-" + fleet.Sum([]byte(name)).String()[:16] + "~"
}

// FollowLinks resolves the links in a path, without any of the checks of Open. It returns path
// itself if that fails.
func FollowLinks(path string) string {
	resolved, _ := filepath.EvalSymlinks(path)
	return cmp.Or(resolved, path)
}
