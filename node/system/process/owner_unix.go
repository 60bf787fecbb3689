//go:build linux || darwin

package process

import (
	"errors"
	"fmt"
	"os"
	"os/exec"
	"os/user"
	"strconv"
	"strings"
)

// LookupOwner returns the IDs of a user and a group, which may be numbers or come from a
// directory service. An empty name gives -1.
func LookupOwner(userName, groupName string) (uid, gid int, err error) {
	if u, err := user.Lookup(userName); err == nil {
		userName = u.Uid
	}
	if g, err := user.LookupGroup(groupName); err == nil {
		groupName = g.Gid
	}
	if uid, err = lookupID("user", "passwd", userName); err == nil {
		gid, err = lookupID("group", "group", groupName)
	}
	return uid, gid, err
}

func lookupID(noun, database, name string) (int, error) {
	if name == "" {
		return -1, nil
	}

	number := name
	if !numberPattern.MatchString(name) {
		out, err := runTool("getent", database, "--", name)
		exit, exited := errors.AsType[*exec.ExitError](err)
		unknownName := exited && exit.ExitCode() == noSuchKey
		noGetent := errors.Is(err, os.ErrNotExist)
		if err != nil && !unknownName && !noGetent {
			return 0, fmt.Errorf("look up %s %.64q: %w", noun, name, err)
		}

		// The ID is the third field in both databases. The padding makes it empty if there is no entry.
		fields := strings.Split(out+"::", ":")
		number = fields[2]
	}

	id, err := strconv.ParseUint(number, 10, 32)
	if err != nil || id == 1<<32-1 { // -1 would leave the owner unchanged
		return 0, fmt.Errorf("%s %.64q does not exist on this host", noun, name)
	}
	return int(id), nil
}
