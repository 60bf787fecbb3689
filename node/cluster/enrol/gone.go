package enrol

import (
	"errors"
	"fmt"
	"io/fs"
	"os"
	"path/filepath"

	"fleet/node/fleet"
)

// GoneFile stands in the data directory of a host that is of the fleet no more.
const GoneFile = "gone.json"

// How a host came to be of the fleet no more.
const (
	GoneRemoved = "removed" // by an operator
	GoneLeft    = "left"    // by its own word
	GoneCopy    = "copy"    // the original is still a member
)

// Gone says that the host whose data directory this is is of the fleet no more.
type Gone struct {
	Version int           `json:"version"` // 1
	How     string        `json:"how"`
	Message string        `json:"message"` // for a person: who, when
	At      fleet.Instant `json:"at"`      // when this host learnt of it, by its own clock
}

// Gone is what the directory says about the end of its host; nil while the
// host is of the fleet.
func (d *Dir) Gone() (*Gone, error) {
	var g Gone
	err := d.readJSON(GoneFile, &g)
	switch {
	case errors.Is(err, fs.ErrNotExist):
		return nil, nil
	case err != nil:
		return nil, err
	case g.Version != 1 || g.How != GoneRemoved && g.How != GoneLeft && g.How != GoneCopy:
		return nil, fleet.Errorf(fleet.Corrupt, "%s has version %d and state %.20q; this release supports version 1", d.File(GoneFile), g.Version, g.How)
	}
	return &g, nil
}

// SaveGone writes down that the host is of the fleet no more.
func (d *Dir) SaveGone(g Gone) error {
	if d.node != "" { // a join may have replaced the host since
		var f Fleet
		if err := d.readJSON("fleet.json", &f); err != nil {
			return err
		}
		if f.Node != d.node {
			return fleet.Errorf(fleet.Conflict, "%s now contains host %s, not %s", d.path, f.Node, d.node)
		}
	}
	g.Version = 1
	return d.writeJSON(GoneFile, &g, 0o600)
}

// forgetGone empties the directory of a host that is of the fleet no more, so that
// another can be enrolled in it, with keys of its own. FORMAT goes first: what
// is cut short is a directory that holds no host.
func (d *Dir) forgetGone() error {
	if gone, err := d.Gone(); err != nil || gone == nil {
		return err
	} else if gone.How == GoneCopy && HasLog(d.path) { // by now, it may be the last copy of the fleet's state
		return d.copyError(gone)
	}
	err := RemoveOwn(d.path, "FORMAT", "fleet.json", "keys", "trust.json", "gossip.keys", "peers.json", "journal", "work", "blob", "facts", "once-runs",
		"quorum", RetiredFile, RetiredDir)
	if err != nil {
		return fmt.Errorf("remove the previous host's data: %w", err)
	}
	for _, name := range []string{"keys/agent.key", "quorum/raft.db"} {
		if _, err := os.Lstat(d.File(name)); err == nil {
			return fleet.Errorf(fleet.Conflict, "%s belongs to the previous host, but fleet deletes nothing behind a mount point or link", d.File(name)).
				WithHint("delete the previous host's files in %s, and try again", filepath.Dir(d.File(name)))
		}
	}
	return RemoveOwn(d.path, MachineFile, GoneFile)
}
