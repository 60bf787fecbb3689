package enrollment

import (
	"errors"
	"fmt"
	"io/fs"
	"os"
	"path/filepath"

	"fleet/node/fleet"
)

// GoneFile exists in the data directory of a host that is no longer in the fleet.
const GoneFile = "gone.json"

// Reasons why a host is no longer in the fleet.
const (
	GoneRemoved = "removed" // by an operator
	GoneLeft    = "left"    // at its own request
	GoneCopy    = "copy"    // the original is still a member
)

// Gone records that a data directory's host is no longer in the fleet.
type Gone struct {
	Version int           `json:"version"` // always 1
	How     string        `json:"how"`
	Message string        `json:"message"` // human-readable details, such as who removed it and when
	At      fleet.Instant `json:"at"`      // local time at which this host found out
}

// Gone reads GoneFile. It returns nil if the host is still in the fleet.
func (d *Dir) Gone() (*Gone, error) {
	var g Gone
	err := d.readJSON(GoneFile, &g)
	switch {
	case errors.Is(err, fs.ErrNotExist):
		return nil, nil
	case err != nil:
		return nil, err
	}

	knownReason := g.How == GoneRemoved || g.How == GoneLeft || g.How == GoneCopy
	if g.Version != 1 || !knownReason {
		return nil, fleet.Errorf(fleet.Corrupt, "%s has version %d and state %.20q; this release supports version 1",
			d.File(GoneFile), g.Version, g.How)
	}
	return &g, nil
}

// SaveGone records that the host is no longer in the fleet.
func (d *Dir) SaveGone(g Gone) error {
	if d.node != "" { // a join may have enrolled a new host here since OpenDir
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

// clearFormerMember clears a former member's data, so that the directory can be enrolled again with
// new keys. It removes FORMAT first, so that an interruption leaves an unenrolled directory.
func (d *Dir) clearFormerMember() error {
	gone, err := d.Gone()
	if err != nil {
		return err
	}
	if gone == nil {
		return nil
	}
	if gone.How == GoneCopy && HasLog(d.path) {
		// By now, it may be the last copy of the fleet's state.
		return d.copyError(gone)
	}

	err = RemoveOwn(d.path, "FORMAT", "fleet.json", "keys", "trust.json", "gossip.keys", "peers.json",
		"journal", "journal.size", "work", "blob", "facts", "once-runs", "quorum", RetiredFile, RetiredDir)
	if err != nil {
		return fmt.Errorf("remove the previous host's data: %w", err)
	}

	for _, name := range []string{"keys/agent.key", "quorum/raft.db"} {
		if _, err := os.Lstat(d.File(name)); err == nil {
			return fleet.Errorf(fleet.Conflict,
				"%s belongs to the previous host, but fleet deletes nothing behind a mount point or link", d.File(name)).
				WithHint("delete the previous host's files in %s, and try again", filepath.Dir(d.File(name)))
		}
	}

	// GoneFile goes last, so that an interrupted cleanup is repeated.
	return RemoveOwn(d.path, MachineFile, GoneFile)
}
