package doctor

import (
	"fmt"
	"net"
	"os"
	"path/filepath"
	"slices"

	"fleet/node/cluster/enrollment"
	"fleet/node/fleet"
	"fleet/node/lib/private"
	"fleet/node/operator"
	"fleet/node/system/disk"
)

// enrollmentSpace is the number of bytes needed for a host's keys, its journal and an empty Raft log.
const enrollmentSpace = 256 << 10

// Preflight checks this host before init or join changes anything. It fails only where
// they would fail later, and otherwise warns. starts is whether the agent starts afterwards.
func Preflight(o Options, starts bool) (warnings []fleet.Warning, _ error) {
	if err := tryWrite(o.Config.DataDir); err != nil {
		return nil, err
	}

	e := &examination{Options: o}
	defer e.close()
	e.checkDataDir()
	e.checkForeignFiles()
	e.checkAdvertisedAddress()
	e.checkPort()
	if starts {
		e.checkClock()
	}

	for _, f := range e.found {
		if f.Check == "port" {
			f.Text = "port " + f.Text
		}
		switch {
		case f.State == Problem && f.Check == "port" && starts:
			return nil, fleet.Errorf(fleet.Conflict, "%s", f.Text).WithHint("%s", f.Remedy)
		case f.State == Problem || f.State == Warning:
			warnings = append(warnings, fleet.Warning{Message: f.Text, Remedy: f.Remedy})
		}
	}
	return warnings, nil
}

// tryWrite checks for free disk space by writing a temporary file. The reported free space is
// not enough to tell, because root can use space that other users cannot.
func tryWrite(dataDir string) error {
	probe, err := private.WriteTemp(filepath.Join(nearestExistingDir(dataDir), "reserve"), make([]byte, enrollmentSpace), 0o600)
	switch {
	case err == nil:
		return os.Remove(probe)
	case disk.IsFull(err):
		return fleet.Errorf(fleet.Conflict, "the disk containing %s is full", dataDir).
			WithHint("free at least %s there, or set data-dir in fleet.yaml to use another disk", operator.Size(disk.Floor))
	}
	return nil // ignore other errors: enrollment reports them if they also affect the data directory
}

// checkForeignFiles warns if the data directory contains files that do not belong to fleet.
func (e *examination) checkForeignFiles() {
	dir := e.Config.DataDir
	_, others, _ := enrollment.Contents(dir) // checkDataDir already reports an unusable directory
	others = slices.DeleteFunc(others, func(name string) bool { return name == "inventory" || name == "fleet.yaml" })
	if len(others) > 0 {
		text := fmt.Sprintf("%s has other files (%s); fleet keeps them, but makes the directory traversable for all users",
			dir, operator.Some(others))
		e.add("data", Warning, text, "move them, or give fleet a directory of its own with --data-dir DIR, or with data-dir in fleet.yaml")
	}
}

func (e *examination) checkAdvertisedAddress() {
	if ip, _, err := net.SplitHostPort(e.Config.Advertise); err == nil && !isOwn(ip) {
		e.add("address", Warning, "the advertised address "+ip+" does not belong to this host",
			"unless NAT forwards it here, correct --advertise, or advertise in the configuration file")
	}
}
