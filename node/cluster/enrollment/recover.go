package enrollment

// trust.json lists a fleet's voters, and is signed with the root key. Its version grows with every
// change, and its epoch with every recovery or restore. A recovery replaces the voters without
// their agreement, so it would split the fleet if they still had a quorum, or if another host had
// been recovered already. recovercheck.go checks for those two cases.

import (
	"context"
	"errors"
	"fmt"
	"time"

	"github.com/hashicorp/raft"

	"fleet/node/cluster/audit"
	"fleet/node/fleet"
	"fleet/node/identity"
	"fleet/node/protocol/voterplan"
	"fleet/node/transport"
	"fleet/raftfsm"
	"fleet/raftfsm/entry"
	"fleet/raftfsm/quorum"
)

// RecoverOptions configures the recovery of a fleet that has lost its quorum.
type RecoverOptions struct {
	DataDir string // must belong to a voter whose agent is stopped
	Root    identity.PrivateKey
	File    *identity.RootKeyFile

	// Confirm is called before anything changes. An error aborts the recovery.
	Confirm func(*Recoverable) error

	// Force continues even if enough other voters are reachable to form a quorum, if this host has
	// missed a change of trust.json, or if the clock is implausible.
	Force bool

	// WithoutSecrets continues although the root key cannot decrypt the secrets.
	WithoutSecrets bool

	// ResetTime also moves fleet time back to this host's clock.
	ResetTime bool

	By string // the local account running the recovery, for the audit trail

	Now  func() time.Time
	Dial transport.DialFunc // nil uses the default dialer

	fromBackup bool // a restore shares the checks, on a host without a log
}

// Recoverable describes the state that a recovery would start from, for confirmation.
type Recoverable struct {
	Fleet    string
	Node     fleet.NodeID
	NodeName string

	Index   uint64    // index of this host's newest log entry
	Written time.Time // the leader's timestamp on that entry; zero if unknown
	Epoch   uint32    // the epoch after recovery

	Voters []RecoverableVoter // the other voters before recovery

	// AutomationPaused reports whether automation is paused in the state. Confirm can set it to
	// request a pause.
	AutomationPaused bool `json:",omitempty"`

	// Unproven describes what one voter could have added to the state.
	Unproven []string `json:",omitempty"`

	TimeReset *raftfsm.TimeResetEffects `json:",omitempty"` // set with RecoverOptions.ResetTime
}

// RecoverableVoter is another voter of a lost quorum.
type RecoverableVoter struct {
	Node     fleet.NodeID
	Name     string
	Address  string
	Answered bool // the voter is running, so there may still be a quorum
}

// Recovered is the result of a recovery.
type Recovered struct {
	Recoverable

	// TrustVersion should also be recorded in the root key file (identity.RootKeyFile.NoteTrust).
	// Failing to write it there does not invalidate the recovery.
	TrustVersion uint32
}

// RecoverFleet makes a data directory's host the only voter, in a new epoch. It keeps the
// host's entire log, including uncommitted entries; entries that only other voters have are
// lost. The root key signs a new trust.json, which makes every host reject the former voters,
// and new certificates, in case the old ones have expired.
func RecoverFleet(ctx context.Context, o RecoverOptions) (_ *Recovered, err error) {
	dir, info, err := OpenDir(o.DataDir)
	if err != nil {
		return nil, err
	}
	if err := checkRootFleet(o.File, info); err != nil {
		return nil, err
	}
	keys, notVoter := dir.loadVoterKeys()
	if notVoter != nil {
		return nil, notVoter.WithHint("run this on a voter")
	}

	store, err := openStopped(dir, info)
	if err != nil {
		return nil, err
	}
	defer func() { err = errors.Join(err, store.Close()) }()
	state := raftfsm.New(info.Fleet)
	if err := store.Load(state); err != nil {
		return nil, err
	}

	trust, summary, err := o.checkRecoverable(ctx, dir, info, state, keys[Quorum].Public())
	if err != nil {
		return nil, err
	}
	summary.Index = store.Index
	summary.Written = store.Written
	signedReset, err := o.confirm(ctx, state, summary)
	if err != nil {
		return nil, err
	}

	// Sign a trust.json in which this host is the only voter.
	plan, err := o.planVoters(trust, summary.Epoch, info.Node, keys)
	if err != nil {
		return nil, err
	}
	req, err := plan.Sign(o.Root, o.File, o.Now())
	if err != nil {
		return nil, err
	}
	next, err := identity.ParseTrust(req.Trust, info.Root())
	if err != nil {
		return nil, err
	}

	if err := o.certify(dir, info, keys); err != nil {
		return nil, err
	}
	secretKey, err := o.secretKeyFor(state.Store(), next)
	if err != nil {
		return nil, err
	}
	// Record this machine as the host's original one, so that it is not taken for a clone.
	const unknownAddress = ""
	if err := dir.claim(unknownAddress); err != nil {
		return nil, err
	}

	change := &entry.Trust{
		Stamp:    o.Now().UnixNano(),
		Trust:    req.Trust,
		Secrets:  secretKey,
		Recovery: &entry.Recovery{Pause: summary.AutomationPaused, Detail: map[string]string{"Account": o.By}},
	}
	if summary.TimeReset != nil {
		describeTimeReset(change.Recovery.Detail, summary.TimeReset)
	}
	if err := o.commitTrust(dir, info, store, change, next, signedReset); err != nil {
		return nil, err
	}
	return &Recovered{Recoverable: *summary, TrustVersion: next.Version}, nil
}

// confirm asks whether to continue. With ResetTime, it returns the signed reset.
func (o *RecoverOptions) confirm(ctx context.Context, state *raftfsm.FSM, summary *Recoverable) (signedReset []byte, _ error) {
	if !o.ResetTime {
		return nil, o.Confirm(summary)
	}

	reset, err := o.planTimeReset(state, summary)
	if err != nil {
		return nil, err
	}
	if err := o.Confirm(summary); err != nil {
		return nil, err
	}
	return o.signTimeReset(ctx, state, reset)
}

// commitTrust commits change, which contains the trust.json next, to the log. It saves that file only
// if the state machine accepts it. signedReset may be nil.
func (o *RecoverOptions) commitTrust(dir *Dir, info *Fleet, store *quorum.Recovery, change *entry.Trust, next *identity.Trust,
	signedReset []byte) error {
	after := raftfsm.New(info.Fleet)
	after.SetTrail(audit.Open(dir.File(audit.Dir))) // the recovery snapshot syncs the trail

	var fsm raft.FSM = after
	if signedReset != nil {
		fsm = &resettingFSM{FSM: after, signed: signedReset, before: store.Index + 1}
	}
	if err := store.Run(fsm, change, o.Now()); err != nil {
		return err
	}
	if !appliedTrust(after, next) {
		return fmt.Errorf("recover: the log rejected trust.json version %d", next.Version)
	}
	if err := dir.SaveTrust(next); err != nil {
		return err
	}

	if signedReset == nil {
		return nil
	}
	return audit.RedateQueue(dir.File(audit.Dir), o.Now())
}

// planVoters returns the plan that makes self the only voter.
func (o *RecoverOptions) planVoters(trust *identity.Trust, epoch uint32, self fleet.NodeID,
	keys map[string]identity.PrivateKey) (*voterplan.Plan, error) {
	if trust.IsVoter(self, keys[Quorum].Public()) {
		return voterplan.PlanRecovery(trust, epoch, self, keys[Issuer].Public(), o.Now())
	}

	// A newer trust.json has dropped this voter, which is allowed only with Force. The host is
	// added back, as in a restore.
	return voterplan.PlanRestore(trust, epoch, self, keys[Quorum].Public(), keys[Issuer].Public(), o.Now()), nil
}

// checkRootFleet rejects the root key of another fleet.
func checkRootFleet(file *identity.RootKeyFile, info *Fleet) error {
	if file.Fleet != info.Fleet {
		return fleet.Errorf(fleet.Invalid, "%s is the root key of fleet %s, but this host belongs to %s",
			file.Path, file.Name, info.Name)
	}
	return nil
}

// loadVoterKeys reads the quorum key and the issuing key. The error has a concrete type, so that
// the caller can add a hint.
func (d *Dir) loadVoterKeys() (keys map[string]identity.PrivateKey, notVoter *fleet.Error) {
	keys = map[string]identity.PrivateKey{}
	for _, name := range []string{Quorum, Issuer} {
		key, err := d.loadKey(name)
		if err != nil {
			return nil, fleet.Errorf(fleet.Conflict, "this host is not a voter: it has no %s key", name)
		}
		keys[name] = key
	}
	return keys, nil
}

// appliedTrust reports whether the state has accepted next as its trust.json.
func appliedTrust(state *raftfsm.FSM, next *identity.Trust) bool {
	trust := state.Store().Trust()
	return trust != nil && trust.Version == next.Version && trust.Epoch == next.Epoch
}

// openStopped opens the log of a voter whose agent must be stopped.
func openStopped(dir *Dir, info *Fleet) (*quorum.Recovery, error) {
	store, err := quorum.OpenRecovery(dir.File("quorum"), info.Node)
	if fleet.KindOf(err) == fleet.Conflict { // the store is locked
		return nil, fleet.Errorf(fleet.Conflict, "%w", err).WithHint("stop the agent first: systemctl stop fleet")
	}
	return store, err
}

// certify issues fresh certificates for the host's existing keys.
func (o *RecoverOptions) certify(dir *Dir, info *Fleet, keys map[string]identity.PrivateKey) error {
	quorumCert, err := identity.IssueQuorum(o.Root, o.File.Certificate, info.Node, keys[Quorum].Public(), o.Now())
	if err != nil {
		return err
	}
	issuerCert, err := identity.IssueIssuer(o.Root, o.File.Certificate, info.Node, keys[Issuer].Public(), o.Now())
	if err != nil {
		return err
	}
	return errors.Join(
		dir.SaveChain(Issuer, issuerCert, o.File.Certificate),
		dir.SaveChain(Quorum, quorumCert, o.File.Certificate))
}

// RenewHere issues new certificates for the quorum keys of a stopped agent, and returns their
// expiry. It is for voters that can no longer connect to each other because their certificates
// have expired.
func RenewHere(dataDir string, root identity.PrivateKey, file *identity.RootKeyFile, now time.Time) (until time.Time, err error) {
	dir, info, err := OpenDir(dataDir)
	if err != nil {
		return until, err
	}
	if err := checkRootFleet(file, info); err != nil {
		return until, err
	}
	trust, err := dir.Trust(info.Root())
	if err != nil {
		return until, err
	}
	if err := file.Check(trust); err != nil {
		return until, err
	}

	keys, notVoter := dir.loadVoterKeys()
	if notVoter != nil {
		return until, notVoter
	}
	if !trust.IsVoter(info.Node, keys[Quorum].Public()) {
		return until, fleet.Errorf(fleet.Conflict, "this host is not a voter in trust.json version %d", trust.Version)
	}

	// The store is opened only for its lock: a running agent would not notice the new certificates.
	store, err := openStopped(dir, info)
	if err != nil {
		return until, err
	}
	defer func() { err = errors.Join(err, store.Close()) }()

	o := RecoverOptions{Root: root, File: file, Now: func() time.Time { return now }}
	if err := o.certify(dir, info, keys); err != nil {
		return until, err
	}
	id, err := dir.LoadIdentity(Quorum)
	if err != nil {
		return until, err
	}
	return id.TLS().Leaf.NotAfter, nil
}
