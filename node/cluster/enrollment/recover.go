package enrollment

// trust.json lists a fleet's voters, and is signed with the root key. Its version grows with every
// change, and its epoch with every recovery or restore. A recovery replaces the voters without
// their agreement, so it would split the fleet if they still had a quorum, or if another host had
// been recovered already. Most of this file checks for those two cases.

import (
	"context"
	"errors"
	"fmt"
	"slices"
	"strings"
	"sync"
	"time"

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

	By string // the local account running the recovery, for the audit trail

	Now  func() time.Time
	Dial transport.DialFunc // nil uses the default dialer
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

// answerTime is the timeout for checking whether the other voters are running.
const answerTime = 5 * time.Second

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
	if err := o.Confirm(summary); err != nil {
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
	if err := dir.claim(""); err != nil {
		return nil, err
	}

	// Commit the new trust.json to the log, and save the file only if the state machine accepts it.
	after := raftfsm.New(info.Fleet)
	after.SetTrail(audit.Open(dir.File(audit.Dir))) // the recovery snapshot syncs the trail
	change := &entry.Trust{
		Stamp:    o.Now().UnixNano(),
		Trust:    req.Trust,
		Secrets:  secretKey,
		Recovery: &entry.Recovery{Pause: summary.AutomationPaused, Detail: map[string]string{"Account": o.By}},
	}
	if err := store.Run(after, change, o.Now()); err != nil {
		return nil, err
	}
	if !appliedTrust(after, next) {
		return nil, fmt.Errorf("recover: the log rejected trust.json version %d", next.Version)
	}

	if err := dir.SaveTrust(next); err != nil {
		return nil, err
	}
	return &Recovered{Recoverable: *summary, TrustVersion: next.Version}, nil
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

// checkRecoverable checks that it is safe to recover from this host, and changes nothing on it. It returns
// the trust.json to build on, and the description to confirm.
func (o *RecoverOptions) checkRecoverable(ctx context.Context, dir *Dir, info *Fleet, state *raftfsm.FSM,
	quorumKey fleet.PublicKey) (*identity.Trust, *Recoverable, error) {
	own, err := newestTrust(dir, info, state)
	if err != nil {
		return nil, nil, err
	}

	// A voter whose quorum key was damaged has a new one from newVoterKey, which trust.json cannot list yet.
	replacesLostKey := o.Force && own.HasVoter(info.Node) && !dir.HasQuorumIdentity()
	if !own.IsVoter(info.Node, quorumKey) && !replacesLostKey {
		return nil, nil, fleet.Errorf(fleet.Conflict, "this host is not a voter in trust.json version %d", own.Version).
			WithHint("run this on a voter")
	}
	if own.Version < o.File.TrustShown && !o.Force {
		return nil, nil, fleet.Errorf(fleet.Conflict,
			"this host is out of date: it has trust.json version %d, but the root key file has recorded version %d",
			own.Version, o.File.TrustShown).
			WithHint("another host was recovered, or the quorum changed without this host: start fleet here and check fleet status; " +
				"if no other voter is left, use --force to recover from this one")
	}

	// The hosts that are still running may know of a change that this one has missed.
	peers, err := dir.Peers()
	if err != nil {
		return nil, nil, err
	}
	elsewhere, err := o.askSurvivors(ctx, state.Store(), own, peers)
	if err != nil {
		return nil, nil, err
	}
	if err := refuseSuperseded(own, elsewhere); err != nil && !o.Force {
		return nil, nil, err
	}
	unproven := unprovenInLog(dir, state, currentTrust(elsewhere, o.File))

	// Build on the newest file. An older one would bring back the issuing keys of compromised
	// voters, and lack those of new voters.
	trust := raiseToKeyFileVersion(elsewhere, o.File)
	trust.Version = max(trust.Version, own.Version)

	if err := checkClock(state.Store().LastStamp(), o.Now()); err != nil && !o.Force {
		return nil, nil, err
	}
	epoch, err := nextEpoch(trust.Epoch, o.Now())
	if err != nil {
		return nil, nil, err
	}

	summary := &Recoverable{
		Fleet:            info.Name,
		Node:             info.Node,
		NodeName:         info.NodeName,
		Epoch:            epoch,
		AutomationPaused: state.Store().PausedSince() != 0,
		Unproven:         unproven,
	}
	summary.Voters, err = o.askOthers(ctx, info, state, trust, peers)
	if err != nil {
		return nil, nil, err
	}
	return trust, summary, nil
}

// refuseSuperseded returns an error if another host has a newer trust.json than this one.
func refuseSuperseded(own, elsewhere *identity.Trust) error {
	if elsewhere.Epoch > own.Epoch {
		return fleet.Errorf(fleet.Conflict,
			"the fleet has already been recovered or restored without this host, as epoch %d", elsewhere.Epoch).
			WithHint("start fleet here and check fleet status; if the voters of that epoch are lost too, use --force")
	}
	if elsewhere.Replaces(own) {
		return fleet.Errorf(fleet.Conflict,
			"this host is out of date: it has trust.json version %d, which another host has replaced with version %d",
			own.Version, elsewhere.Version).
			WithHint("the quorum changed without this host: recover from a current voter; if none is left, use --force to recover from this one")
	}
	return nil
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

// raiseToKeyFileVersion returns trust with its version and epoch raised to those in the root key file, so
// that the next trust.json supersedes every one that this copy has signed, whatever the clock shows.
func raiseToKeyFileVersion(trust *identity.Trust, file *identity.RootKeyFile) *identity.Trust {
	next := *trust
	next.Version = max(trust.Version, file.TrustShown)
	next.Epoch = max(trust.Epoch, file.Epoch)
	return &next
}

// newestTrust returns the newer of the trust.json in the log and the one on disk, which the
// host may have received ahead of its log.
func newestTrust(dir *Dir, info *Fleet, state *raftfsm.FSM) (*identity.Trust, error) {
	held, err := dir.Trust(info.Root())
	if err != nil {
		return nil, err
	}
	logged := state.Store().Trust()
	if logged == nil {
		return nil, fleet.Errorf(fleet.NotFound, "this host's log contains no fleet yet: there is nothing to recover")
	}
	if held.Replaces(logged) {
		return held, nil
	}
	return logged, nil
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

// askOthers returns the other voters, and whether each is running. Without Force, it fails if the
// running ones form a majority together with this host, because a recovery would split the fleet.
func (o *RecoverOptions) askOthers(ctx context.Context, info *Fleet, state *raftfsm.FSM, trust *identity.Trust,
	peers []Peer) ([]RecoverableVoter, error) {
	var others []RecoverableVoter
	for _, v := range trust.Voters {
		if v.Node == info.Node {
			continue
		}
		other := RecoverableVoter{Node: v.Node, Name: string(v.Node)}
		if n := state.Store().Node(v.Node); n != nil {
			other.Name = n.Name
			other.Address = n.Address
		}
		others = append(others, other)
	}

	o.probeVoters(ctx, info.Root(), others, peers)
	if o.Force {
		return others, nil
	}
	return others, refuseSplit(trust, info.Node, others)
}

// probeVoters sets Answered and Address for each of the voters that is running.
func (o *RecoverOptions) probeVoters(ctx context.Context, root fleet.PublicKey, voters []RecoverableVoter, peers []Peer) {
	ctx, cancel := context.WithTimeout(ctx, answerTime)
	defer cancel()

	// Try both the log's addresses and peers.json, which has newer ones for voters that moved.
	byID := map[fleet.NodeID]*RecoverableVoter{}
	for i, v := range voters {
		byID[v.Node] = &voters[i]
		peers = append(peers, Peer{Node: v.Node, Address: v.Address})
	}

	var mu sync.Mutex // guards voters
	var wg sync.WaitGroup
	for _, p := range peers {
		voter := byID[p.Node]
		if voter == nil || p.Address == "" {
			continue
		}
		wg.Go(func() {
			seen, err := transport.Peek(ctx, o.Dial, p.Address, o.Now)
			if err == nil && seen.Root == root && seen.Node == p.Node {
				mu.Lock()
				defer mu.Unlock()
				voter.Answered = true
				voter.Address = p.Address
			}
		})
	}
	wg.Wait()
}

// refuseSplit returns an error if the running voters form a majority together with self.
func refuseSplit(trust *identity.Trust, self fleet.NodeID, others []RecoverableVoter) error {
	var running []string
	for _, v := range others {
		if v.Answered {
			running = append(running, v.Name)
		}
	}
	majority := len(trust.Voters)/2 + 1
	runningWithSelf := len(running) + 1
	if len(running) == 0 || runningWithSelf < majority {
		return nil
	}

	slices.Sort(running)
	names := strings.Join(running, ", ")
	if !trust.HasVoter(self) {
		return fleet.Errorf(fleet.Conflict, "the fleet still has reachable voters: %s (%d of %d)",
			names, len(running), len(trust.Voters)).
			WithHint("if they have no quorum, run fleet quorum recover on one of them; a restore could split the fleet in two (use --force to restore anyway)")
	}
	return fleet.Errorf(fleet.Conflict, "the fleet still has a quorum: this host and %s form a majority of the %d voters",
		names, len(trust.Voters)).
		WithHint("start fleet on this host instead; recovery would split the fleet in two (use --force to recover anyway)")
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
