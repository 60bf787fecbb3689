//go:build linux || darwin

package process

import (
	"errors"
	"fmt"
	"math"
	"os"
	"os/exec"
	"os/user"
	"strconv"
	"strings"
)

// LookupOwner returns the IDs of a user and a group, which may be numbers or come from a
// directory service. An empty name gives -1.
func LookupOwner(userName, groupName string) (uid, gid int, err error) {
	// Without cgo, package user reads only the local files. A name that it finds is replaced with
	// its number, and lookupID asks getent for any other.
	if u, err := user.Lookup(userName); err == nil {
		userName = u.Uid
	}
	if g, err := user.LookupGroup(groupName); err == nil {
		groupName = g.Gid
	}

	uid, err = lookupID("user", "passwd", userName)
	if err != nil {
		return 0, 0, err
	}
	gid, err = lookupID("group", "group", groupName)
	return uid, gid, err
}

// lookupID parses a number, or looks up a name in a database of getent. noun is for errors.
func lookupID(noun, database, name string) (int, error) {
	if name == "" {
		return -1, nil
	}

	number := name
	if !numberPattern.MatchString(name) {
		// An unknown name, or a host without getent, gives no output and is reported as missing below.
		out, err := runTool("getent", database, "--", name)
		exit, exited := errors.AsType[*exec.ExitError](err)
		unknownName := exited && exit.ExitCode() == noSuchKey
		noGetent := errors.Is(err, os.ErrNotExist)
		if err != nil && !unknownName && !noGetent {
			return 0, fmt.Errorf("look up %s %.64q: %w", noun, name, err)
		}

		// The ID is the third field in both databases, as in "www:x:33:". The padding makes it empty if
		// there is no entry.
		fields := strings.Split(out+"::", ":")
		number = fields[2]
	}

	id, err := strconv.ParseUint(number, 10, 32)
	if err != nil || id == math.MaxUint32 { // chown reads that as -1, and would leave the owner unchanged
		return 0, fmt.Errorf("%s %.64q does not exist on this host", noun, name)
	}
	return int(id), nil
}
