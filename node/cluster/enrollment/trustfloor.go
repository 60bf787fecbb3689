package enrollment

// trust.json lists the fleet's voters, and its old versions stay validly signed. When a host repairs a
// damaged trust.json, it must not go back to one of those, which could list a voter that has since
// been removed. A repair has two possible sources, and this file supports a check for each:
//
//   - A voter, reached with a join token. The host remembers which version it last had, called its
//     floor, so that it can reject a token that would accept an older one.
//   - The spare, which is the host's own second copy of the file. It is not used if it may be stale.

import (
	"bytes"
	"errors"
	"io/fs"
	"os"
	"strings"

	"fleet/node/identity"
	"fleet/node/lib/private"
)

// The floor is stored in the name of an empty file in spareDir, such as "floor-1.7" for epoch 1,
// version 7. Unlike content, a name survives truncation, and can be changed on a full disk.
const floorPrefix = "floor-"

// savedFloor returns the floor of the last trust.json that this host had, or zero if it is unknown.
func (d *Dir) savedFloor() (identity.TrustFloor, error) {
	entries, err := os.ReadDir(d.File(spareDir))
	if errors.Is(err, fs.ErrNotExist) {
		return identity.TrustFloor{}, nil
	}

	// ReadDir can return some entries with an error, which matters only if the floor is not among them.
	for _, e := range entries {
		if text, found := strings.CutPrefix(e.Name(), floorPrefix); found {
			return identity.ParseTrustFloor(text)
		}
	}
	return identity.TrustFloor{}, err
}

// saveFloor records floor by renaming the floor's file, or by creating it the first time.
func (d *Dir) saveFloor(floor identity.TrustFloor) error {
	saved, err := d.savedFloor()
	if err != nil {
		return err
	}

	path := d.spare(floorPrefix + floor.String())
	switch {
	case saved == floor:
		return nil
	case saved.IsZero():
		return private.Replace(path, nil, 0o600)
	}

	if err := os.Rename(d.spare(floorPrefix+saved.String()), path); err != nil {
		return err
	}
	return private.SyncDir(d.File(spareDir))
}

// sparesAreStale reports whether the spares may have missed a change to trust.json. That happens if
// the host was downgraded for a while to a release that does not update spares.
//
// The damaged trust.json cannot show that, so two other files are compared with their spares:
// peers.json, which changes with the voters, and the certificate, which is renewed regularly.
func (in *inspection) sparesAreStale() bool {
	return in.differsFromSpare("peers.json", checkJSON) || in.differsFromSpare("keys/agent.crt", checkChain)
}

// differsFromSpare reports whether a file and its spare both pass check, but have different contents.
func (in *inspection) differsFromSpare(name string, check func(*inspection, string) error) bool {
	var contents [][]byte
	for _, path := range []string{in.dir.File(name), in.dir.spare(name)} {
		content, err := os.ReadFile(path)
		if err != nil || check(in, path) != nil {
			return false // damage is no evidence of another release
		}
		contents = append(contents, content)
	}
	return !bytes.Equal(contents[0], contents[1])
}
