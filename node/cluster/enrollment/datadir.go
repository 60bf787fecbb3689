package enrollment

import (
	"encoding/json"
	"errors"
	"fmt"
	"io/fs"
	"os"
	"path/filepath"
	"strings"
	"sync"
	"sync/atomic"
	"syscall"

	"fleet/node/fleet"
	"fleet/node/lib/errno"
	"fleet/node/lib/private"
	"fleet/node/lib/wire"
)

// Format is the version of the data directory's layout, stored in the file FORMAT. Any other
// version is rejected.
const Format = "1"

// Dir is the data directory of one enrolled host:
//
//	FORMAT          version of this layout
//	fleet.json      fleet and host identity, and the root certificate
//	trust.json      the newest known trust.json
//	keys/           agent.key agent.crt; on candidates and voters quorum.key quorum.crt issuer.key issuer.crt
//	keys/spare/     copies of the identity files
//	gossip.keys     hex, one per line, primary key first
//	peers.json      last known addresses of the quorum and some other hosts
//	journal  blob/  commands that ran here, and their output
//	quorum/         Raft's stores, on candidates and voters
//	gone.json       why the host is no longer in the fleet
//
// Private keys are never sent to other hosts. Methods are safe for concurrent use; files are
// replaced by rename, never written in place.
type Dir struct {
	path string
	node fleet.NodeID // the host that OpenDir found
	mu   sync.Mutex   // serializes file replacement

	sparesComplete atomic.Bool // no spare was removed since ReplenishSpares last succeeded
}

// ErrNotEnrolled is returned by OpenDir for a directory without a fleet in it.
var ErrNotEnrolled = errors.New("this host is not enrolled")

// ErrLeft is wrapped by OpenDir's error if the host has left its fleet; OpenDir then still
// returns the directory. ErrLeft has no text, because the wrapping error has the message.
var ErrLeft error = errLeft{}

type errLeft struct{}

func (errLeft) Error() string { return "" }

// OpenDir opens the data directory of an enrolled host and checks its layout.
func OpenDir(path string) (*Dir, *Fleet, error) {
	d := &Dir{path: path}
	if err := d.checkFormat(); err != nil {
		return nil, nil, err
	}
	if err := refuseInsecure(path); err != nil {
		return nil, nil, err
	}

	info, err := d.readFleet()
	if err != nil {
		return nil, nil, err
	}
	d.node = info.Node

	// A host that has left the fleet, or is a clone of another, gets its directory with the error.
	gone, err := d.Gone()
	if err != nil {
		return nil, nil, err
	}
	if gone != nil && gone.How == GoneCopy {
		return d, info, d.copyError(gone)
	}
	if gone != nil && gone.How == GoneLeft {
		e := fleet.Errorf(fleet.NotFound, "%s", gone.Message)
		e.Err = ErrLeft
		return d, info, e.WithHint(`to enrol it as a new host, run "fleet join" with a new activation`)
	}
	return d, info, nil
}

// checkFormat checks that the directory is enrolled, and has the layout that this release supports.
func (d *Dir) checkFormat() error {
	format, err := os.ReadFile(d.File("FORMAT"))
	if errors.Is(err, fs.ErrNotExist) {
		if d.inspectable() {
			return fleet.Errorf(fleet.Corrupt, "%s is missing", d.File("FORMAT")).WithHint(repairHint)
		}
		e := fleet.Errorf(fleet.NotFound, "no fleet in %s: %w", d.path, ErrNotEnrolled)
		return e.WithHint(`create a fleet with "fleet init", join one with "fleet join", or specify another --data-dir`)
	}
	if err != nil {
		return fmt.Errorf("open data directory: %w", err)
	}

	if got := strings.TrimSpace(string(format)); got != Format {
		e := fleet.Errorf(fleet.Corrupt, "the data directory %s has format %.20q; this release supports format %s", d.path, got, Format)
		if isDamage(checkNotBlank(d.File("FORMAT"))) {
			return e.WithHint(repairHint)
		}
		return e.WithHint("run the release of fleet that wrote it")
	}
	return nil
}

// refuseInsecure rejects a directory in which another local user could plant files that fleet
// would trust.
func refuseInsecure(path string) error {
	why, err := private.InsecureDir(path)
	if err != nil {
		return fmt.Errorf("data directory: %w", err)
	}
	if why != "" {
		return fleet.Errorf(fleet.Denied, "the data directory %s is insecure: %s", path, why).
			WithHint("remove it or, if you trust its contents, run: %s", private.RepairCommand(path))
	}
	return nil
}

// Path returns the directory's path.
func (d *Dir) Path() string { return d.path }

// File returns the path of a file in the directory.
func (d *Dir) File(name string) string { return filepath.Join(d.path, filepath.FromSlash(name)) }

func (d *Dir) readJSON(name string, v any) error {
	b, err := os.ReadFile(d.File(name))
	if err != nil {
		return fmt.Errorf("read %s: %w", name, err)
	}
	if err := wire.StrictJSON(b, v); err != nil {
		return fleet.Errorf(fleet.Corrupt, "%s is corrupt: %w", d.File(name), err).WithHint(repairHint)
	}
	return nil
}

func (d *Dir) writeJSON(name string, v any, mode fs.FileMode) error {
	b, err := json.MarshalIndent(v, "", "  ")
	if err != nil {
		return fmt.Errorf("encode %s: %w", name, err)
	}
	return d.write(name, append(b, '\n'), mode)
}

// write replaces a file atomically, and then its spare.
func (d *Dir) write(name string, b []byte, mode fs.FileMode) error {
	d.mu.Lock()
	defer d.mu.Unlock()
	if err := private.Replace(d.File(name), b, mode); err != nil {
		return d.writeError(name, err)
	}
	return d.updateSpares(name)
}

func (d *Dir) writeError(name string, err error) error {
	if errno.Is(err, syscall.ENOSPC) {
		return fleet.Errorf(fleet.Conflict, "write %s: the disk containing %s is full", name, d.path).
			WithHint("free some space and run the command again")
	}
	if err != nil {
		return fmt.Errorf("write %s: %w", name, err)
	}
	return nil
}
