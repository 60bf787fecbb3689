package enrol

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
	"fleet/node/transport"
	"fleet/raftfsm"
	"fleet/raftfsm/entry"
	"fleet/raftfsm/quorum"
)

// RecoverOptions says how to make a fleet whose quorum is lost decide again.
type RecoverOptions struct {
	DataDir string // of a voter whose agent does not run
	Root    identity.PrivateKey
	File    *identity.RootKeyFile

	// Confirm is asked before anything changes; an error ends it.
	Confirm func(*Recoverable) error

	// Force goes on although so many other voters answer that there is a quorum.
	Force bool

	// WithoutSecrets continues although the root key cannot decrypt the secrets.
	WithoutSecrets bool

	By string // the local account that asks, for the audit trail

	Now  func() time.Time
	Dial transport.DialFunc // nil: the system's
}

// Recoverable is what a recovery begins with, for a person.
type Recoverable struct {
	Fleet    string
	Node     fleet.NodeID
	NodeName string

	Index   uint64    // of the newest entry that this host has
	Written time.Time // when it was made, by the clock of the leader of then; zero for not known
	Epoch   uint32    // that the fleet will be in

	Voters []RecoverableVoter // the others that voted

	// AutomationPaused is set if the state is from a pause. Confirm sets it to ask for one.
	AutomationPaused bool `json:",omitempty"`
}

// RecoverableVoter is another voter of a lost quorum.
type RecoverableVoter struct {
	Node     fleet.NodeID
	Name     string
	Address  string
	Answered bool // it runs: with it there may be a quorum
}

// Recovered says what was done.
type Recovered struct {
	Recoverable

	// TrustVersion is for the root-key file too (identity.RootKeyFile.NoteTrust).
	// That it cannot be written any more is no failure of what is done.
	TrustVersion uint32
}

// checkClock refuses to sign on a host whose clock is behind what was decided: what
// is signed would end too early, or count nowhere.
func checkClock(stamp int64, now time.Time) error {
	newest := time.Unix(0, stamp)
	if !now.Before(newest.Add(-maxSkew)) {
		return nil
	}
	return fleet.Errorf(fleet.Conflict, "this host's clock shows %s, but the last change was committed at %s",
		now.UTC().Format(time.RFC3339), newest.UTC().Format(time.RFC3339)).
		WithHint("set the clock (timedatectl set-time, or chronyc makestep), then run the command again; if the clock is correct, use --force")
}

// answerTime bounds the question to the other voters whether they are there.
const answerTime = 5 * time.Second

// RecoverFleet makes the host of a data directory the only voter, in a new
// epoch, with all that its log holds: also what no majority ever had. What only
// the others hold is lost. The root key signs the trust.json that says so, by
// which every host refuses whatever the others may still decide; and new
// certificates, since those may have ended.
func RecoverFleet(ctx context.Context, o RecoverOptions) (_ *Recovered, err error) {
	dir, info, err := OpenDir(o.DataDir)
	if err != nil {
		return nil, err
	}
	if o.File.Fleet != info.Fleet {
		return nil, fleet.Errorf(fleet.Invalid, "%s is the root key of fleet %s, but this host belongs to %s", o.File.Path, o.File.Name, info.Name)
	}
	keys := map[string]identity.PrivateKey{}
	for _, name := range []string{Quorum, Issuer} {
		if keys[name], err = identity.LoadKey(dir.File("keys/" + name + ".key")); err != nil {
			return nil, fleet.Errorf(fleet.Conflict, "this host is not a voter: it has no %s key", name).WithHint("run this on a voter")
		}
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
	trust, err := newestTrust(dir, info, state)
	if err != nil {
		return nil, err
	}
	if !trust.IsVoter(info.Node, keys[Quorum].Public()) {
		return nil, fleet.Errorf(fleet.Conflict, "this host is not a voter in trust.json version %d", trust.Version).WithHint("run this on a voter")
	}
	if trust.Version < o.File.TrustShown && !o.Force {
		return nil, fleet.Errorf(fleet.Conflict, "this host is out of date: it has trust.json version %d, but the root key file has recorded version %d",
			trust.Version, o.File.TrustShown).
			WithHint("another host was recovered, or the quorum changed without this host: start fleet here and check fleet status; " +
				"if no other voter is left, use --force to recover from this one")
	}
	peers, err := dir.Peers()
	if err != nil {
		return nil, err
	}
	elsewhere, err := o.askSurvivors(ctx, state.Store(), trust, peers)
	if err != nil {
		return nil, err
	}
	if elsewhere.Epoch > trust.Epoch && !o.Force {
		return nil, fleet.Errorf(fleet.Conflict, "the fleet has already been recovered or restored without this host, as epoch %d", elsewhere.Epoch).
			WithHint("start fleet here and check fleet status; if the voters of that epoch are lost too, use --force")
	}
	trust = newestOf(trust, o.File)
	trust.Epoch, trust.Version = max(trust.Epoch, elsewhere.Epoch), max(trust.Version, elsewhere.Version)
	if err := checkClock(state.Store().LastStamp(), o.Now()); err != nil && !o.Force {
		return nil, err
	}
	found := &Recoverable{
		Fleet: info.Name, Node: info.Node, NodeName: info.NodeName, Index: store.Index, Written: store.Written, Epoch: trust.Epoch + 1,
		AutomationPaused: state.Store().PausedSince() != 0,
	}
	if err := o.askOthers(ctx, info, state, trust, peers, found); err != nil {
		return nil, err
	}
	if err := o.Confirm(found); err != nil {
		return nil, err
	}
	plan, err := PlanRecovery(trust, info.Node, keys[Issuer].Public(), o.Now())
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
	key, err := o.secretKeyFor(state.Store(), next)
	if err != nil {
		return nil, err
	}
	if err := dir.claim(""); err != nil {
		return nil, err
	}
	after, trail := raftfsm.New(info.Fleet), audit.Open(dir.File(audit.Dir))
	after.KeepTrail(trail) // the snapshot of the recovery syncs it
	recovery := &entry.Recovery{Pause: found.AutomationPaused, Detail: map[string]string{"Account": o.By}}
	if err := store.Run(after, &entry.Trust{Stamp: o.Now().UnixNano(), Trust: req.Trust, Secrets: key, Recovery: recovery}, o.Now()); err != nil {
		return nil, err
	}
	if t := after.Store().Trust(); t == nil || t.Version != next.Version || t.Epoch != next.Epoch {
		return nil, fmt.Errorf("recover: the log rejected trust.json version %d", next.Version)
	}
	if err := dir.SaveTrust(next); err != nil {
		return nil, err
	}
	return &Recovered{Recoverable: *found, TrustVersion: next.Version}, nil
}

// openStopped opens the log of a voter whose agent must be stopped.
func openStopped(dir *Dir, info *Fleet) (*quorum.Recovery, error) {
	store, err := quorum.OpenRecovery(dir.File("quorum"), info.Node)
	if fleet.KindOf(err) == fleet.Conflict { // the store is locked
		return nil, fleet.Errorf(fleet.Conflict, "%w", err).WithHint("stop the agent first: systemctl stop fleet")
	}
	return store, err
}

// newestOf is trust with the version and the epoch that the root key knows of, where
// those are higher: what is signed next must come after all that was signed.
func newestOf(trust *identity.Trust, file *identity.RootKeyFile) *identity.Trust {
	next := *trust
	next.Version, next.Epoch = max(trust.Version, file.TrustShown), max(trust.Epoch, file.Epoch)
	return &next
}

// newestTrust is the trust.json of the log, or the one that the host holds if
// that is newer: it may have heard of one that its log lacks.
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

// certify signs certificates of today for the keys that the host has.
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

// askOthers finds out which other voters run. With a majority there is a quorum,
// or there will be when this host's agent runs: a recovery would then make two
// fleets of one.
func (o *RecoverOptions) askOthers(ctx context.Context, info *Fleet, state *raftfsm.FSM, trust *identity.Trust, peers []Peer,
	found *Recoverable) error {
	ctx, cancel := context.WithTimeout(ctx, answerTime)
	defer cancel()
	for _, v := range trust.Voters {
		if v.Node == info.Node {
			continue
		}
		other := RecoverableVoter{Node: v.Node, Name: string(v.Node)}
		if n := state.Store().Node(v.Node); n != nil {
			other.Name, other.Address = n.Name, n.Address
		}
		found.Voters = append(found.Voters, other)
	}
	// They may have moved since the log was written: this host wrote down where to.
	for _, v := range found.Voters {
		peers = append(peers, Peer{Node: v.Node, Address: v.Address})
	}
	var mu sync.Mutex // guards found
	var wg sync.WaitGroup
	for _, p := range peers {
		i := slices.IndexFunc(found.Voters, func(v RecoverableVoter) bool { return v.Node == p.Node && p.Address != "" })
		if i < 0 {
			continue
		}
		wg.Go(func() {
			seen, err := transport.Peek(ctx, o.Dial, p.Address, o.Now)
			if err == nil && seen.Root == info.Root() && seen.Node == p.Node {
				mu.Lock()
				defer mu.Unlock()
				found.Voters[i].Answered, found.Voters[i].Address = true, p.Address
			}
		})
	}
	wg.Wait()
	var there []string
	for _, v := range found.Voters {
		if v.Answered {
			there = append(there, v.Name)
		}
	}
	slices.Sort(there)
	if len(there)+1 >= len(trust.Voters)/2+1 && len(there) > 0 && !o.Force {
		if !trust.HasVoter(info.Node) {
			return fleet.Errorf(fleet.Conflict, "the fleet still has reachable voters: %s (%d of %d)", strings.Join(there, ", "), len(there), len(trust.Voters)).
				WithHint("if they have no quorum, run fleet quorum recover on one of them; a restore could split the fleet in two (use --force to restore anyway)")
		}
		return fleet.Errorf(fleet.Conflict, "the fleet still has a quorum: this host and %s form a majority of the %d voters",
			strings.Join(there, ", "), len(trust.Voters)).
			WithHint("start fleet on this host instead; recovery would split the fleet in two (use --force to recover anyway)")
	}
	return nil
}

// RenewHere signs new certificates for the quorum keys in a data directory whose
// agent does not run, and gives when they end: for a quorum whose certificates
// have ended, so that its hosts do not speak with each other.
func RenewHere(dataDir string, root identity.PrivateKey, file *identity.RootKeyFile, now time.Time) (until time.Time, err error) {
	dir, info, err := OpenDir(dataDir)
	if err != nil {
		return until, err
	}
	if file.Fleet != info.Fleet {
		return until, fleet.Errorf(fleet.Invalid, "%s is the root key of fleet %s, but this host belongs to %s", file.Path, file.Name, info.Name)
	}
	trust, err := dir.Trust(info.Root())
	if err == nil {
		err = file.Check(trust)
	}
	if err != nil {
		return until, err
	}
	keys := map[string]identity.PrivateKey{}
	for _, name := range []string{Quorum, Issuer} {
		if keys[name], err = identity.LoadKey(dir.File("keys/" + name + ".key")); err != nil {
			return until, fleet.Errorf(fleet.Conflict, "this host is not a voter: it has no %s key", name)
		}
	}
	if !trust.IsVoter(info.Node, keys[Quorum].Public()) {
		return until, fleet.Errorf(fleet.Conflict, "this host is not a voter in trust.json version %d", trust.Version)
	}
	store, err := openStopped(dir, info) // its lock: an agent would not notice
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
