package enrollment

// A restore builds a new Raft log from a backup, and makes one host the only voter. Hosts learn of
// their voters from trust.json, which the root key signs. Its epoch grows with every restore or
// recovery, so that the new file takes precedence over those that list the lost voters.
//
// There are three steps: checkRestorable finds the newest trust.json and checks that the old quorum
// is gone, the user confirms, and restore writes the keys, the log and the new trust.json.

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"io"
	"io/fs"
	"os"
	"path/filepath"
	"time"

	"fleet/node/cluster/audit"
	"fleet/node/cluster/backup"
	"fleet/node/fleet"
	"fleet/node/identity"
	"fleet/node/lib/rmtree"
	"fleet/node/protocol/voterplan"
	"fleet/node/transport"
	"fleet/raftfsm"
	"fleet/raftfsm/entry"
	"fleet/raftfsm/quorum"
)

// RestoreOptions configures a restore from a backup, after all voters are lost.
type RestoreOptions struct {
	// DataDir belongs to a fleet host that is stopped and has no Raft log. It may instead be
	// unenrolled, if the backup contains a host's keys.
	DataDir string
	Backup  *backup.Backup
	Root    identity.PrivateKey
	File    *identity.RootKeyFile

	// Confirm is called before anything changes. An error aborts the restore.
	Confirm func(*Recoverable) error

	// Force continues even if voters are reachable, the backup's signer is unknown, or the clock is
	// implausible.
	Force bool

	// WithoutSecrets continues although the root key cannot decrypt the secrets.
	WithoutSecrets bool

	// Path is the backup file, and By is the local account running the restore. Both are for the
	// audit trail.
	Path, By string

	// Audit writes the backup's audit lines. It is called only if the backup has any.
	Audit func(io.Writer) error

	Now  func() time.Time
	Dial transport.DialFunc // nil uses the default dialer
}

// RestoreFleet makes a host the only voter of its fleet, in a new epoch, with the state from a
// backup. Changes committed after the backup are lost. It needs the root key, like
// RecoverFleet, which loses less data if a voter survives.
func RestoreFleet(ctx context.Context, o RestoreOptions) (_ *Recovered, err error) {
	store := o.Backup.State()
	if id := store.Fleet().ID; o.File.Fleet != id {
		return nil, fleet.Errorf(fleet.Invalid, "%s is the root key of fleet %s, but the backup belongs to %s (%s)",
			o.File.Path, o.File.Name, store.Fleet().Name, id)
	}
	if !o.Backup.SignerKnown() && !o.Force {
		return nil, fleet.Errorf(fleet.Denied,
			"the backup is signed by %s with a key that did not belong to any operator or voter of the fleet",
			o.Backup.Signature.Operator).
			WithHint("use --force if you trust its source; everything else in the backup was verified")
	}

	target, err := o.findTarget()
	if err != nil {
		return nil, err
	}
	node := store.Node(target.info.Node)
	if node == nil {
		return nil, fleet.Errorf(fleet.Conflict, "this host, %s (%s), is not in the backup", target.info.NodeName, target.info.Node).
			WithHint("run this on a host that was enrolled when the backup was created")
	}

	trust, summary, err := o.checkRestorable(ctx, target, node)
	if err != nil {
		return nil, err
	}
	if err := o.Confirm(summary); err != nil {
		return nil, err
	}

	next, err := o.restore(target, node, trust, summary)
	if err != nil {
		return nil, err
	}
	return &Recovered{Recoverable: *summary, TrustVersion: next.Version}, nil
}

// recovery returns the options for the steps that a restore shares with a recovery.
func (o *RestoreOptions) recovery() *RecoverOptions {
	return &RecoverOptions{
		Root:           o.Root,
		File:           o.File,
		Force:          o.Force,
		WithoutSecrets: o.WithoutSecrets,
		Now:            o.Now,
		Dial:           o.Dial,
		fromBackup:     true,
	}
}

// checkRestorable checks that it is safe to restore on target, and changes nothing on it. It returns the
// trust.json to build on, and the description to confirm.
func (o *RestoreOptions) checkRestorable(ctx context.Context, target *restoreTarget,
	node *fleet.Node) (*identity.Trust, *Recoverable, error) {
	store := o.Backup.State()
	recovery := o.recovery()
	if err := o.File.Check(target.held); err != nil {
		return nil, nil, err
	}

	// The quorum may have changed since the backup. This host, other hosts and the root key file
	// can each know of a newer trust.json.
	trust := store.Trust()
	if target.held.Replaces(trust) {
		trust = target.held
	}
	trust, err := recovery.askSurvivors(ctx, store, trust, target.peers)
	if err != nil {
		return nil, nil, err
	}

	// The user must also confirm the parts of the state that a single voter could have forged.
	unproven := DescribeUnproven(o.Backup, currentTrust(trust, o.File))
	trust = raiseToKeyFileVersion(trust, o.File)

	// Try to decrypt the secrets now, to fail before using up an epoch.
	if _, err := recovery.secretKeyFor(store, trust); err != nil {
		return nil, nil, err
	}
	if err := o.checkClock(); err != nil && !o.Force {
		return nil, nil, err
	}
	epoch, err := nextEpoch(trust.Epoch, o.Now())
	if err != nil {
		return nil, nil, err
	}

	summary := &Recoverable{
		Fleet:            store.Fleet().Name,
		Node:             target.info.Node,
		NodeName:         node.Name,
		Index:            o.Backup.FSM.Applied(),
		Written:          time.Unix(0, store.LastStamp()),
		Epoch:            epoch,
		AutomationPaused: store.PausedSince() != 0,
		Unproven:         unproven,
	}
	summary.Voters, err = recovery.askOthers(ctx, target.info, o.Backup.FSM, trust, target.peers)
	if err != nil {
		return nil, nil, err
	}
	if target.isEmptyMachine() && !o.Force {
		if err := o.refuseRunningOriginal(ctx, target.info, node); err != nil {
			return nil, nil, err
		}
	}
	return trust, summary, nil
}

// refuseRunningOriginal returns an error if the voter that an empty machine would become is still
// running. askOthers skips that voter, because it has this host's ID.
func (o *RestoreOptions) refuseRunningOriginal(ctx context.Context, info *Fleet, node *fleet.Node) error {
	original := []RecoverableVoter{{Node: node.ID, Address: node.Address}}
	o.recovery().probeVoters(ctx, info.Root(), original, nil)
	if !original[0].Answered {
		return nil
	}
	return fleet.Errorf(fleet.Conflict, "voter %s is still running at %s: a restore would replace it, and lose its changes since the backup",
		node.Name, node.Address).
		WithHint("if it has no quorum, run fleet quorum recover there; to check the backup, use fleet backup inspect; " +
			"to restore anyway, stop that voter or use --force")
}

// restore makes target the only voter of the confirmed epoch, and returns the new trust.json.
func (o *RestoreOptions) restore(target *restoreTarget, node *fleet.Node, trust *identity.Trust,
	confirmed *Recoverable) (*identity.Trust, error) {
	info := target.info
	dir, markEnrolled, err := o.openTarget(target)
	if err != nil {
		return nil, err
	}
	keys, err := prepareRestoreKeys(dir, node)
	if err != nil {
		return nil, err
	}

	plan := voterplan.PlanRestore(trust, confirmed.Epoch, info.Node, keys[Quorum].Public(), keys[Issuer].Public(), o.Now())
	req, err := plan.Sign(o.Root, o.File, o.Now())
	if err != nil {
		return nil, err
	}
	next, err := identity.ParseTrust(req.Trust, info.Root())
	if err != nil {
		return nil, err
	}

	recovery := o.recovery()
	if err := recovery.certify(dir, info, keys); err != nil {
		return nil, err
	}
	if err := o.certifyAgent(dir, info, keys); err != nil {
		return nil, err
	}

	secretKey, err := recovery.secretKeyFor(o.Backup.State(), next)
	if err != nil {
		return nil, err
	}
	if err := o.createStore(dir, info.Node, next, secretKey, confirmed.AutomationPaused); err != nil {
		return nil, err
	}

	if err := dir.SaveTrust(next); err != nil {
		return nil, err
	}
	peers := append([]Peer{{Node: info.Node, Address: node.Address}}, target.peers...)
	if err := dir.SavePeers(peers); err != nil {
		return nil, err
	}
	if err := dir.ForgetRetired(); err != nil {
		return nil, err
	}
	if err := dir.claim(""); err != nil { // records that this machine is the host, and not a copy of it
		return nil, err
	}
	return next, markEnrolled()
}

// prepareRestoreKeys returns the three keys of the new voter, whose row in the backup is node.
func prepareRestoreKeys(dir *Dir, node *fleet.Node) (map[string]identity.PrivateKey, error) {
	agentKey, err := dir.loadKey(Agent)
	if err != nil {
		return nil, err
	}
	if agentKey.Public() != node.Key {
		return nil, fleet.Errorf(fleet.Conflict, "this host's key does not match the key for %s in the backup", node.ID)
	}

	// Discard the old quorum key. Otherwise the lost machine, if it came back, would also count as
	// a voter.
	for _, name := range []string{"keys/quorum.crt", "keys/quorum.key"} {
		if err := os.Remove(dir.File(name)); err != nil && !errors.Is(err, fs.ErrNotExist) {
			return nil, err
		}
	}

	keys := map[string]identity.PrivateKey{Agent: agentKey}
	for _, name := range []string{Quorum, Issuer} {
		keys[name], err = dir.LoadOrCreateKey(name)
		if err != nil {
			return nil, err
		}
	}
	return keys, nil
}

// createStore atomically creates the quorum store with the backup's state and audit trail.
func (o *RestoreOptions) createStore(dir *Dir, self fleet.NodeID, next *identity.Trust, secretKey []byte, pause bool) error {
	b := o.Backup
	path := dir.File("quorum")
	staged := path + quorum.Staged
	if err := rmtree.All(staged); err != nil { // left over from an interrupted restore
		return err
	}

	trail := audit.Open(filepath.Join(staged, filepath.Base(audit.Dir)))
	after := raftfsm.New(next.Fleet) // receives the backup's state, and then the new trust.json
	after.SetTrail(trail)            // the recovery snapshot syncs the trail

	// The import runs even without lines, because it also records where the trail starts.
	writeAuditLines := o.Audit
	if !b.HasAudit {
		writeAuditLines = func(io.Writer) error { return nil }
	}
	writeSnapshot := func(to io.Writer) error {
		if err := trail.Import(b.State().Audit(), writeAuditLines); err != nil {
			return fmt.Errorf("restore the audit trail: %w", err)
		}
		return b.FSM.WriteState(to)
	}

	change := &entry.Trust{Stamp: o.Now().UnixNano(), Trust: next.Raw(), Secrets: secretKey, Recovery: o.describeRecovery(pause)}

	// The state machine changes the state before it advances its applied index, so a backup that
	// was taken in between includes one more entry.
	snapshotIndex := b.FSM.Applied() + 1
	if err := quorum.CreateFrom(path, self, snapshotIndex, writeSnapshot, after, change, o.Now()); err != nil {
		return err
	}

	// Remove the store after a failure, because it would block the next restore.
	if !appliedTrust(after, next) {
		err := fleet.Errorf(fleet.Corrupt, "the state in the backup rejected trust.json version %d", next.Version)
		return errors.Join(err, rmtree.All(path))
	}
	if err := trail.Err(); err != nil {
		return errors.Join(err, rmtree.All(path))
	}
	return nil
}

// describeRecovery returns the log's record of this restore. If pause is set, it pauses automation.
func (o *RestoreOptions) describeRecovery(pause bool) *entry.Recovery {
	b := o.Backup
	return &entry.Recovery{
		Backup:    cmp.Or(o.Path, "-"),
		Pause:     pause,
		LostTrail: !b.HasAudit,
		Detail: map[string]string{
			"Account":  o.By,
			"SignedBy": b.Signer(),
			"Digest":   b.Signature.Digest.String(),
			"Made":     time.Unix(b.Signature.Made, 0).UTC().Format(time.RFC3339),
		},
	}
}

// certifyAgent issues an agent certificate from the new issuing key, but only if the current
// one has expired. Hosts that do not know the new voter yet still trust the old certificate,
// and then learn of the voter through gossip.
func (o *RestoreOptions) certifyAgent(dir *Dir, info *Fleet, keys map[string]identity.PrivateKey) error {
	if id, err := dir.LoadIdentity(Agent); err == nil && o.Now().Before(id.TLS().Leaf.NotAfter) {
		return nil
	}

	issuer, err := identity.IssueIssuer(o.Root, o.File.Certificate, info.Node, keys[Issuer].Public(), o.Now())
	if err != nil {
		return err
	}
	agent, err := identity.IssueAgent(keys[Issuer], issuer, info.Node, keys[Agent].Public(), o.Now())
	if err != nil {
		return err
	}
	return dir.SaveChain(Agent, agent, issuer, o.File.Certificate)
}
