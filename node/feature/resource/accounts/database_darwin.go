package accounts

import (
	"context"
	"errors"
	"os/user"
	"strconv"

	"fleet/node/feature/resource/converge"
)

// LookUpID returns the ID for a name or number in passwd or group; -1 for "". Accounts are in
// Open Directory, which os/user queries even without cgo.
func (db Database) LookUpID(_ context.Context, s *converge.Step, database, name string) (int, error) {
	if id, ok := parseID(name); ok {
		return id, nil
	} else if name == "" {
		return -1, nil
	}

	text, err := directoryID(database, name)
	if s.Check && (errors.Is(err, user.UnknownUserError(name)) || errors.Is(err, user.UnknownGroupError(name))) {
		return unknownID, nil
	} else if err != nil {
		return 0, err
	}

	id, err := strconv.Atoi(text)
	return int(uint32(id)), err // the account "nobody" has the ID -2
}

func directoryID(database, name string) (string, error) {
	if database == "group" {
		g, err := user.LookupGroup(name)
		if err != nil {
			return "", err
		}
		return g.Gid, nil
	}
	u, err := user.Lookup(name)
	if err != nil {
		return "", err
	}
	return u.Uid, nil
}
