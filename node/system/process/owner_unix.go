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
		if exit, ok := errors.AsType[*exec.ExitError](err); err != nil && !errors.Is(err, os.ErrNotExist) && !(ok && exit.ExitCode() == noSuchKey) {
			return 0, fmt.Errorf("look up %s %.64q: %w", noun, name, err)
		}
		number = strings.Split(out+"::", ":")[2]
	}
	id, err := strconv.ParseUint(number, 10, 32)
	if err != nil || id == 1<<32-1 {
		return 0, fmt.Errorf("%s %.64q does not exist on this host", noun, name)
	}
	return int(id), nil
}
