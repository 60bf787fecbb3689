package enrollment

// A repair must not take a host back to an older trust.json, which could list a voter that has
// since been removed. This file checks the two sources of a repair: a join token and the spare.

import (
	"bytes"
	"errors"
	"io/fs"
	"os"
	"strings"

	"fleet/node/identity"
	"fleet/node/lib/private"
)

// floorPrefix starts the name of an empty file among the spares. The rest is the floor of the host's
// trust.json. Unlike content, a name survives truncation, and can be changed on a full disk.
const floorPrefix = "floor-"

// savedFloor returns the floor of the last trust.json that this host had, or zero if it is unknown.
func (d *Dir) savedFloor() (identity.TrustFloor, error) {
	entries, err := os.ReadDir(d.File(spareDir))
	if errors.Is(err, fs.ErrNotExist) {
		return identity.TrustFloor{}, nil
	}
	for _, e := range entries {
		if text, found := strings.CutPrefix(e.Name(), floorPrefix); found {
			return identity.ParseTrustFloor(text)
		}
	}
	return identity.TrustFloor{}, err
}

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

// sparesAreStale reports whether a release that keeps no spares has run since they were written.
// The evidence is an intact file that differs from its intact spare: such a release saves its peers
// when the voters change, and renews its certificate regularly.
func (in *inspection) sparesAreStale() bool {
	return in.differsFromSpare("peers.json", checkJSON) || in.differsFromSpare("keys/agent.crt", checkChain)
}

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
