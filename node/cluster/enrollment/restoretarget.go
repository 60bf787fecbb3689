package enrollment

// This file finds the host that a backup is restored on. That is either a surviving host of the fleet,
// which keeps its identity, or an empty machine, which becomes the host whose keys are in the backup.

import (
	"cmp"
	"errors"
	"os"

	"fleet/node/fleet"
	"fleet/node/identity"
)

// restoreTarget is the host that a backup is restored on.
type restoreTarget struct {
	info  *Fleet
	held  *identity.Trust // the host's newest trust.json
	peers []Peer
	dir   *Dir // nil on an empty machine
}

// isEmptyMachine reports whether the host is not enrolled, and takes its identity from the backup.
func (t *restoreTarget) isEmptyMachine() bool { return t.dir == nil }

// openTarget returns the target's data directory, creating it if necessary. Call markEnrolled after all
// other files are written, so that an interrupted restore does not leave a partly enrolled host.
func (o *RestoreOptions) openTarget(target *restoreTarget) (d *Dir, markEnrolled func() error, err error) {
	if !target.isEmptyMachine() {
		alreadyEnrolled := func() error { return nil }
		return target.dir, alreadyEnrolled, nil
	}

	// A host records its commands in a journal, so that it runs none twice. That journal was lost
	// with the machine, so the new one must start after every command committed so far.
	origin := max(o.Now().UnixNano(), o.Backup.State().LastStamp())
	return restoreHost(o.DataDir, target.info, o.Backup.Parts, origin)
}

// findTarget finds the host of the data directory, or the one whose keys are in the
// backup. It changes nothing.
func (o *RestoreOptions) findTarget() (*restoreTarget, error) {
	fleetName := o.Backup.State().Fleet().Name
	dir, info, err := OpenDir(o.DataDir)
	if errors.Is(err, ErrNotEnrolled) {
		return o.targetFromBackup()
	}
	if err != nil {
		return nil, o.explainDamage(err)
	}

	if info.Fleet != o.File.Fleet {
		return nil, fleet.Errorf(fleet.Conflict, "the host in %s belongs to fleet %s, but the backup belongs to %s",
			o.DataDir, info.Name, fleetName)
	}
	if entries, err := os.ReadDir(dir.File("quorum")); err == nil && len(entries) > 0 {
		return nil, fleet.Errorf(fleet.Conflict, "this host already has a quorum log in %s", dir.File("quorum")).
			WithHint("recover from that log to lose less data: fleet quorum recover --root-key FILE; " +
				"if the log is unreadable or you want to discard its changes, stop the agent, then move it away and restore again")
	}

	held, err := dir.Trust(info.Root())
	if err != nil {
		return nil, o.explainDamage(err)
	}
	if _, err := dir.loadKey(Agent); err != nil { // checked here so that a dry run fails too
		return nil, o.explainDamage(err)
	}

	peers, _ := dir.Peers() // the backup has addresses too
	return &restoreTarget{info: info, held: held, peers: peers, dir: dir}, nil
}

// explainDamage adds a remedy to the error for a damaged file. The usual last resort is a join
// token, but no voter is left to create one.
func (o *RestoreOptions) explainDamage(err error) error {
	unparsable := fleet.KindOf(err) == fleet.Invalid
	if !isDamage(err) && !unparsable {
		return err
	}
	return fleet.Errorf(fleet.Corrupt, "%w", err).
		WithHint("%s; if that does not help, restore on another host, or move everything out of %s and restore a backup created with --with-keys",
			cmp.Or(fleet.HintOf(err), repairHint), o.DataDir)
}

func (o *RestoreOptions) targetFromBackup() (*restoreTarget, error) {
	info, err := BackupHost(o.Backup.Parts)
	if err != nil {
		return nil, err
	}
	if info == nil {
		return nil, fleet.Errorf(fleet.Conflict, "no host found in %s, and the backup contains no host keys", o.DataDir).
			WithHint("run this on a surviving host of the fleet; restoring to an empty machine requires a backup created with --with-keys")
	}
	if info.Fleet != o.File.Fleet {
		return nil, fleet.Errorf(fleet.Corrupt, "the host data and the state in the backup belong to different fleets")
	}

	held, err := identity.ParseTrust(o.Backup.Parts[hostPartPrefix+"trust.json"], info.Root())
	if err != nil {
		return nil, err
	}
	return &restoreTarget{info: info, held: held}, nil
}
