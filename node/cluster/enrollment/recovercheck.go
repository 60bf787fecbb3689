package enrollment

import (
	"context"
	"slices"
	"strings"
	"sync"
	"time"

	"fleet/node/fleet"
	"fleet/node/identity"
	"fleet/node/transport"
	"fleet/raftfsm"
)

// A recovery makes one host the only voter without the others' agreement. That would split the fleet
// if they still had a quorum, or if another host had been recovered already. This file checks for both.
//
// trust.json lists the voters. Its version grows with every change, and its epoch with every recovery
// or restore. This host's copy may be outdated, so it is compared with the copies on running hosts,
// and with the version that the root key file has recorded (TrustShown).

// answerTime is the timeout for checking whether the other voters are running.
const answerTime = 5 * time.Second

// checkRecoverable checks that it is safe to recover from this host, and changes nothing on it. It returns
// the trust.json to build on, and the description to confirm.
func (o *RecoverOptions) checkRecoverable(ctx context.Context, dir *Dir, info *Fleet, state *raftfsm.FSM,
	quorumKey fleet.PublicKey) (*identity.Trust, *Recoverable, error) {
	own, err := newestTrust(dir, info, state)
	if err != nil {
		return nil, nil, err
	}
	if err := o.checkCurrentVoter(dir, info, own, quorumKey); err != nil {
		return nil, nil, err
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

	// A new voter got its state from the leader alone. List what it cannot verify, for the user to review.
	unproven := unprovenInLog(dir, state, currentTrust(elsewhere, o.File))

	// Build on the newest file. An older one would bring back the issuing keys of compromised
	// voters, and lack those of new voters.
	trust := raiseToKeyFileVersion(elsewhere, o.File)
	trust.Version = max(trust.Version, own.Version)

	// A reset expects the clock to be behind the log, and has its own checks.
	if err := checkClock(state.Store().LastStamp(), o.Now()); err != nil && !o.Force && !o.ResetTime {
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

// checkCurrentVoter checks that this host is a voter in its own trust.json and, without Force, that
// the root key file has not recorded a later one.
func (o *RecoverOptions) checkCurrentVoter(dir *Dir, info *Fleet, own *identity.Trust, quorumKey fleet.PublicKey) error {
	// A voter whose quorum key was damaged has a new one from newVoterKey, which trust.json cannot list yet.
	replacesLostKey := o.Force && own.HasVoter(info.Node) && !dir.HasQuorumIdentity()
	if !own.IsVoter(info.Node, quorumKey) && !replacesLostKey {
		return fleet.Errorf(fleet.Conflict, "this host is not a voter in trust.json version %d", own.Version).
			WithHint("run this on a voter")
	}

	if own.Version < o.File.TrustShown && !o.Force {
		return fleet.Errorf(fleet.Conflict,
			"this host is out of date: it has trust.json version %d, but the root key file has recorded version %d",
			own.Version, o.File.TrustShown).
			WithHint("another host was recovered, or the quorum changed without this host: start fleet here and check fleet status; " +
				"if no other voter is left, use --force to recover from this one")
	}
	return nil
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
	return others, o.refuseSplit(trust, info.Node, others)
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
func (o *RecoverOptions) refuseSplit(trust *identity.Trust, self fleet.NodeID, others []RecoverableVoter) error {
	var running []string
	for _, v := range others {
		if v.Answered {
			running = append(running, v.Name)
		}
	}
	majority := len(trust.Voters)/2 + 1
	runningWithSelf := len(running) + 1
	// Any voter that runs on would keep telling hosts the old time.
	harmless := runningWithSelf < majority && !o.ResetTime
	if len(running) == 0 || harmless {
		return nil
	}

	slices.Sort(running)
	names := strings.Join(running, ", ")
	if o.fromBackup || !trust.HasVoter(self) { // starting this host would not add a vote
		return fleet.Errorf(fleet.Conflict, "the fleet still has reachable voters: %s (%d of %d)",
			names, len(running), len(trust.Voters)).
			WithHint("the voters may have changed since, so check fleet status; if they have no quorum, run fleet quorum recover on one of them; a restore could split the fleet in two (use --force to restore anyway)")
	}
	if o.ResetTime {
		return fleet.Errorf(fleet.Conflict, "other voters are still running: %s", names).
			WithHint("stop fleet on all voters first: systemctl stop fleet")
	}
	return fleet.Errorf(fleet.Conflict, "the fleet still has a quorum: this host and %s form a majority of the %d voters",
		names, len(trust.Voters)).
		WithHint("start fleet on this host instead; recovery would split the fleet in two (use --force to recover anyway)")
}
