package process

// This file names and removes the cgroups of child processes. The kernel removes only a group
// without processes, and a command can leave background processes behind. Such a group is queued in
// c.stale, and later "sweeps" try again to remove it.

import (
	"crypto/sha256"
	"encoding/hex"
	"errors"
	"io/fs"
	"path"
	"slices"
	"strings"
)

// sweepAll removes empty groups left by earlier runs, and tracks the others for later sweeps.
func (c *Cgroups) sweepAll() {
	found := map[string]bool{}
	for _, h := range c.hierarchies {
		names, err := c.files.list(h.base)
		if err != nil {
			continue // best effort
		}
		for _, name := range names {
			if len(found) < maxStale && isFleetGroupName(name) {
				found[name] = true
			}
		}
	}

	for name := range found {
		if !c.remove(name) {
			c.stale = append(c.stale, name)
		}
	}
}

// sweepLocked tries again to remove some of the groups that were not empty.
func (c *Cgroups) sweepLocked() {
	for range min(maxSweep, len(c.stale)) {
		name := c.stale[0]
		c.stale = c.stale[1:]
		if c.users[name] == 0 && !c.remove(name) {
			c.stale = append(c.stale, name)
		}
	}
}

// remove removes the named group and its subgroups from every hierarchy. It returns false if
// the group still has processes, or is locked by an agent whose child is starting or has just
// exited.
func (c *Cgroups) remove(name string) bool {
	gone := true
	for _, h := range c.hierarchies {
		if !c.removeTree(path.Join(h.base, name)) {
			gone = false
		}
	}
	return gone
}

// removeTree removes a group's directory and those below it, and reports whether they are gone.
func (c *Cgroups) removeTree(top string) bool {
	const exclusive = true // fails while an agent that uses the group holds a shared lock
	release, err := c.files.lock(top, exclusive)
	if err != nil {
		return errors.Is(err, fs.ErrNotExist)
	}
	defer release()

	if c.files.rmdir(top) == nil { // usually it has no subgroups
		return true
	}

	gone := true
	dirs := c.subtree(top)
	slices.Reverse(dirs) // the deepest first
	for _, dir := range dirs {
		if err := c.files.rmdir(dir); err != nil && !errors.Is(err, fs.ErrNotExist) {
			gone = false
		}
	}
	return gone
}

// subtree lists a group and those below it, parents first.
func (c *Cgroups) subtree(dir string) []string {
	all := []string{dir}
	for i := 0; i < len(all) && len(all) < maxSubtree; i++ {
		names, err := c.files.list(all[i])
		if err != nil {
			continue // removed
		}
		for _, name := range names {
			all = append(all, path.Join(all[i], name))
		}
	}
	return all
}

// A group's name is groupPrefix, followed by groupHashBytes bytes in hexadecimal.
const (
	groupPrefix    = "run-"
	groupHashBytes = 16
)

// groupName returns the cgroup name for a mark, the text by which a caller identifies its child
// processes. It is a hash, so that untrusted text never becomes a path.
func groupName(mark string) string {
	sum := sha256.Sum256([]byte(mark))
	return groupPrefix + hex.EncodeToString(sum[:groupHashBytes])
}

// isFleetGroupName reports whether name has the form that groupName returns.
func isFleetGroupName(name string) bool {
	rest, ok := strings.CutPrefix(name, groupPrefix)
	if !ok {
		return false
	}
	hash, err := hex.DecodeString(rest)
	return err == nil && len(hash) == groupHashBytes
}
