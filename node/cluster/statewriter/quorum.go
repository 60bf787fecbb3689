package statewriter

// This file changes the set of voters, the hosts that commit the fleet's log.
//
// That set is recorded twice. trust.json, which is signed with the fleet's root key, lists the
// voters whose signatures hosts accept. Raft's configuration lists the servers that replicate the
// log. The two cannot change atomically, so trust.json changes first and Raft follows:
//
//  1. The client fetches the public keys of each future voter (Candidate). It signs certificates
//     for them, and a new trust.json.
//  2. The leader installs the certificates, and adds each candidate to Raft as a non-voter (admit).
//     A host that stays in this state is called eligible.
//  3. When the candidates have the log, the leader commits trust.json (promote).
//  4. The leader adds and removes Raft's voters one at a time (syncVoters). If that is interrupted,
//     Reconcile finishes it.

import (
	"bytes"
	"context"
	"encoding/json"
	"fmt"
	"slices"
	"strings"
	"time"

	"fleet/node/fleet"
	"fleet/node/identity"
	"fleet/node/lib/wire"
	"fleet/node/peer/rpc"
	"fleet/node/spec/warning"
	"fleet/raftfsm/entry"
	"fleet/raftfsm/state"
)

// Candidate fetches a host's request to become a voter. The host generates quorum and issuing
// keys if it has none. With newIssuer, it generates a new issuing key in addition to the
// current one. The result also has the warnings about making that host a voter.
func (c *Control) Candidate(ctx context.Context, node fleet.NodeID, newIssuer bool) (*fleet.GetCandidateResult, error) {
	const allowStale = false
	store, err := c.Read(ctx, allowStale)
	if err != nil {
		return nil, err
	}
	n := store.Node(node)
	if n == nil {
		return nil, fleet.Errorf(fleet.NotFound, "host %s not found", node)
	}

	resp, err := rpc.MethodCandidate.Call(ctx, c.cfg.RPC, rpc.Agent(node), &rpc.CandidateRequest{NewIssuer: newIssuer})
	if fleet.KindOf(err) == fleet.Conflict { // the host answered
		return nil, err
	}
	if err != nil {
		return nil, fleet.Errorf(fleet.Unavailable, "cannot fetch the keys that %s (%s) needs as a voter: %w", n.Name, n.Address, err).
			WithHint("check that fleet is running on %s and that the voters can reach %s", n.Name, n.Address)
	}

	level := max(resp.Level, entry.BaseLevel)
	if need := store.Features(); level < need {
		return nil, fleet.Errorf(fleet.Conflict,
			"%s runs a release that supports feature level %d, but the fleet is at level %d: it could not read the log",
			n.Name, level, need).
			WithHint("upgrade fleet on %s, then try again", n.Name)
	}

	warnings := c.CandidateWarnings(ctx, node)
	if resp.System != "" && resp.System != "linux" {
		warnings = append(warnings, warning.VoterNotLinux.With(n.Name))
	}
	return &fleet.GetCandidateResult{Candidate: resp.Candidate, Warnings: warnings}, nil
}

// changeQuorum runs on the leader. It installs root-signed certificates on the candidates and,
// if the request has a new trust.json, updates Raft's voters to match.
//
// Each step is idempotent, so a failed request can be retried. The voters do not change until
// the new trust.json is committed, which requires every candidate to have its certificates and
// the log, and enough of the future voters to be reachable.
func (c *Control) changeQuorum(ctx context.Context, body []byte) ([]byte, error) {
	done, err := c.lockMembership(ctx)
	if err != nil {
		return nil, err
	}
	defer done()

	var req fleet.ChangeQuorumRequest
	if err := wire.StrictJSON(body, &req); err != nil {
		return nil, fleet.Errorf(fleet.Invalid, "%w", err)
	}
	store := c.cfg.FSM.Store()
	next, err := c.nextTrust(store, req.Trust, req.After)
	if err != nil {
		return nil, err
	}
	if next.Succession != nil { // older voters would reject the entry
		if err := c.requireLevel(ctx, entry.RecoveryLevel); err != nil {
			return nil, err
		}
	}
	if err := c.checkRemovals(next, req.Remove); err != nil {
		return nil, err
	}

	changesTrust := len(req.Trust) > 0
	if changesTrust {
		// Transfer leadership first, so that an outgoing leader writes none of the change to the log.
		if err := c.handOver(ctx, next); err != nil {
			return nil, err
		}
		if err := c.requireOpenPorts(ctx, next); err != nil {
			return nil, err
		}
		if err := c.checkMajority(ctx, next, req.Candidates, req.Force); err != nil {
			return nil, err
		}
	}

	for _, cand := range req.Candidates {
		if err := c.admit(ctx, store, cand); err != nil {
			return nil, err
		}
	}
	if changesTrust {
		if err := c.promote(ctx, store, next); err != nil {
			return nil, err
		}
	}

	for _, id := range req.Remove {
		if err := c.cfg.Quorum.RemoveServer(ctx, id); err != nil {
			return nil, fmt.Errorf("remove %s from the quorum: %w", c.cfg.FSM.Store().NodeName(id), err)
		}
	}
	return c.changeQuorumResult()
}

// changeQuorumResult encodes the current quorum as the response to ChangeQuorum.
func (c *Control) changeQuorumResult() ([]byte, error) {
	servers, err := c.cfg.Quorum.Servers()
	if err != nil {
		return nil, err
	}

	result := fleet.ChangeQuorumResult{TrustVersion: c.cfg.FSM.Store().Trust().Version}
	for _, s := range servers {
		if s.Voter {
			result.Voters = append(result.Voters, s.ID)
		} else {
			result.Eligible = append(result.Eligible, s.ID)
		}
	}
	slices.Sort(result.Voters)
	slices.Sort(result.Eligible)
	return json.Marshal(result)
}

// lockMembership acquires the lock for quorum changes; done releases it. It waits instead of
// failing at once, because the holder is often the same request, whose caller lost its
// connection, or Reconcile on a leader that was elected during that request.
func (c *Control) lockMembership(ctx context.Context) (done func(), _ error) {
	ctx, cancel := context.WithTimeout(ctx, membershipWait)
	defer cancel()
	select {
	case c.membership <- struct{}{}:
		return func() { <-c.membership }, nil
	case <-ctx.Done():
		return nil, fleet.Errorf(fleet.Conflict, "another quorum change is in progress").
			WithHint("wait for it to finish; check with: fleet quorum ls")
	}
}

// nextTrust parses the request's trust.json, which must be newer than the committed one or, on
// a retry, identical. If raw is empty, it returns the committed one. after is the version that
// raw is based on, or 0 if unknown.
func (c *Control) nextTrust(store *state.Store, raw []byte, after uint32) (*identity.Trust, error) {
	current := store.Trust()
	if current == nil {
		return nil, fleet.Errorf(fleet.Unavailable, "the fleet is not initialized yet")
	}
	if len(raw) == 0 || bytes.Equal(raw, current.Raw()) {
		return current, nil
	}

	next, err := identity.ParseTrust(raw, store.Fleet().Root)
	if err != nil {
		return nil, err
	}
	if err := current.CheckRoot(next.Succession); err != nil {
		return nil, err
	}

	if next.Version <= current.Version {
		return nil, fleet.Errorf(fleet.Conflict,
			"the signed trust.json has version %d, but the fleet has version %d", next.Version, current.Version).
			WithHint("another change was committed first: run the command again")
	}
	if after != 0 && after != current.Version {
		return nil, fleet.Errorf(fleet.Conflict,
			"the signed trust.json is based on version %d, but the fleet now has version %d", after, current.Version).
			WithHint("another change was committed first: check fleet quorum ls, then run the command again")
	}
	if next.Epoch != current.Epoch {
		return nil, fleet.Errorf(fleet.Conflict,
			"the signed trust.json has epoch %d, but the fleet has epoch %d: only a forced recovery changes the epoch",
			next.Epoch, current.Epoch)
	}
	return next, nil
}

// checkRemovals rejects the removal of a current or future voter.
func (c *Control) checkRemovals(next *identity.Trust, remove []fleet.NodeID) error {
	voters, err := c.currentVoters()
	if err != nil {
		return err
	}
	for _, id := range remove {
		if next.HasVoter(id) || slices.Contains(voters, id) {
			return fleet.Errorf(fleet.Invalid, "%s is a voter: removing it requires a trust.json that does not list it",
				c.cfg.FSM.Store().NodeName(id))
		}
	}
	return nil
}

// handOver transfers leadership if this host is not a voter in next, because its signature
// would no longer count and a leader cannot remove itself. After a successful transfer, it returns
// a NotLeader error, so that route sends the request to the new leader. It returns nil if this host
// is still the leader.
func (c *Control) handOver(ctx context.Context, next *identity.Trust) error {
	if next.HasVoter(c.cfg.Self) {
		return nil
	}

	// The successor must be a voter both now and after the change.
	voters, err := c.currentVoters()
	if err != nil {
		return err
	}
	var successors []fleet.NodeID
	for _, v := range next.Voters {
		if slices.Contains(voters, v.Node) {
			successors = append(successors, v.Node)
		}
	}

	reachable := c.Reachability(ctx, successors)
	for _, id := range successors {
		if !reachable[id] {
			continue
		}
		if err := c.cfg.Quorum.TransferTo(ctx, id); err != nil {
			c.cfg.Logger.Warn("leadership transfer failed", "peer", id, "err", err)
			continue
		}
		c.cfg.Logger.Info("transferred leadership because this host is leaving the quorum", "peer", id)
		return fleet.Errorf(fleet.NotLeader, "%s is no longer the leader", c.cfg.FSM.Store().NodeName(c.cfg.Self))
	}
	return nil // no future voter can take over yet; syncVoters transfers leadership later
}

// Reachability reports which of the hosts respond.
func (c *Control) Reachability(ctx context.Context, ids []fleet.NodeID) map[fleet.NodeID]bool {
	all := map[fleet.NodeID]bool{}
	for i, resp := range askOthers(ctx, c, ids, rpc.MethodApplied) {
		all[ids[i]] = resp != nil || ids[i] == c.cfg.Self
	}
	return all
}

// checkMajority rejects a change that would leave no reachable majority of voters at any step.
// Candidates count as reachable, because installing their certificates verifies that.
func (c *Control) checkMajority(ctx context.Context, next *identity.Trust, candidates []fleet.NewVoter, force bool) error {
	current, err := c.currentVoters()
	if err != nil {
		return err
	}
	reachable := c.Reachability(ctx, current)
	for _, cand := range candidates {
		reachable[cand.InstanceId] = true
	}

	_, err = orderVoterChanges(current, next, reachable)
	if err != nil && force {
		c.cfg.Logger.Warn("forcing a quorum change that may leave no quorum", "err", err)
		return nil
	}
	return err
}

// currentVoters returns the voters in Raft's configuration, which can lag behind trust.json.
func (c *Control) currentVoters() ([]fleet.NodeID, error) {
	servers, err := c.cfg.Quorum.Servers()
	if err != nil {
		return nil, err
	}

	var ids []fleet.NodeID
	for _, s := range servers {
		if s.Voter {
			ids = append(ids, s.ID)
		}
	}
	return ids, nil
}

// change adds or removes one voter.
type change struct {
	node fleet.NodeID
	add  bool
}

// orderVoterChanges orders a voter change: additions first, then removals, starting with unreachable
// voters because they only make a majority harder to reach. If a step would leave no reachable
// majority, it returns an error along with the steps.
func orderVoterChanges(current []fleet.NodeID, next *identity.Trust, reachable map[fleet.NodeID]bool) (all []change, err error) {
	for _, v := range next.Voters {
		if !slices.Contains(current, v.Node) {
			all = append(all, change{node: v.Node, add: true})
		}
	}

	leaving := slices.DeleteFunc(slices.Clone(current), next.HasVoter)
	for _, id := range leaving {
		if !reachable[id] {
			all = append(all, change{node: id})
		}
	}
	for _, id := range leaving {
		if reachable[id] {
			all = append(all, change{node: id})
		}
	}
	return all, checkSteps(current, all, reachable)
}

// checkSteps returns an error for the first step that would leave no reachable majority.
func checkSteps(current []fleet.NodeID, all []change, reachable map[fleet.NodeID]bool) error {
	voting := slices.Clone(current)
	for _, step := range all {
		if step.add {
			voting = append(voting, step.node)
		} else {
			voting = slices.DeleteFunc(voting, func(id fleet.NodeID) bool { return id == step.node })
		}

		var unreachable []string
		for _, id := range voting {
			if !reachable[id] {
				unreachable = append(unreachable, string(id))
			}
		}
		answering := len(voting) - len(unreachable)
		majority := len(voting)/2 + 1
		if answering < majority {
			return fleet.Errorf(fleet.Conflict, "only %d of %d voters would be reachable, leaving no quorum; no response from %s",
				answering, len(voting), strings.Join(unreachable, ", ")).
				WithHint("start fleet on those hosts, or replace them first; --force continues anyway, but if they stay offline, " +
					"you will need fleet quorum recover, which may lose committed changes")
		}
	}
	return nil
}

// admit installs a candidate's certificates and adds it to Raft as a non-voter.
func (c *Control) admit(ctx context.Context, store *state.Store, cand fleet.NewVoter) error {
	n := store.Node(cand.InstanceId)
	if n == nil {
		return fleet.Errorf(fleet.NotFound, "host %s not found", cand.InstanceId)
	}

	_, err := rpc.MethodInstallQuorum.Call(ctx, c.cfg.RPC, rpc.Agent(n.ID), &rpc.InstallQuorumRequest{
		QuorumCert: cand.QuorumCertificate,
		IssuerCert: cand.IssuerCertificate,
		Trust:      store.Trust().Raw(),
	})
	if err != nil {
		return fleet.Errorf(fleet.KindOf(err), "%s (%s) did not accept its quorum certificate: %w", n.Name, n.Address, err)
	}
	if err := c.cfg.Quorum.AddNonvoter(ctx, n.ID); err != nil {
		return fmt.Errorf("replicate the log to %s: %w", n.Name, err)
	}
	c.cfg.Logger.Info("installed quorum certificates on a host", "peer", n.ID)

	// A new member gets its state from the leader alone, so it must confirm that state with the voters.
	// That is unnecessary if one voter's signature is enough (K is 1), or if the host already votes.
	if trust := store.Trust(); trust.K == 1 || trust.HasVoter(n.ID) {
		return nil
	}
	return c.commitMarks(ctx, store)
}

// commitMarks commits a Marks entry, at which a new quorum member compares its state with the voters'.
func (c *Control) commitMarks(ctx context.Context, store *state.Store) error {
	marks, err := c.cfg.Quorum.Marks()
	if err != nil {
		return err
	}
	if err := c.requireLevel(ctx, entry.KindMarks.Level()); err != nil {
		return err
	}

	// Do not advance fleet time, because this change may replace a voter whose clock is wrong.
	body := &entry.Marks{Stamp: store.LastStamp(), Marks: marks}
	log, err := entry.Encode(body)
	if err != nil {
		return err
	}
	_, err = c.commit(ctx, body, log)
	return err
}

// promote commits the new trust.json and updates Raft's voters to match.
func (c *Control) promote(ctx context.Context, store *state.Store, next *identity.Trust) error {
	servers, err := c.cfg.Quorum.Servers()
	if err != nil {
		return err
	}
	voting := map[fleet.NodeID]bool{}
	for _, s := range servers {
		voting[s.ID] = s.Voter
	}

	for _, v := range next.Voters {
		votes, known := voting[v.Node]
		if !known {
			return fleet.Errorf(fleet.Invalid, "the signed trust.json lists %s, which is not a voter or a candidate",
				c.cfg.FSM.Store().NodeName(v.Node))
		}
		if votes {
			continue // an offline voter must not block its own replacement
		}
		if err := c.awaitCandidate(ctx, v.Node); err != nil {
			return err
		}
	}

	// On a retry, trust.json may already be committed.
	if next.Version != store.Trust().Version {
		if err := c.copyLeavingVoterFiles(ctx, store.Trust(), next); err != nil {
			return err
		}
		// Once this is committed, Reconcile finishes the change even if the caller disconnects or this
		// leader fails.
		if _, err := c.propose(ctx, &entry.Trust{Stamp: c.cfg.Now().UnixNano(), Trust: next.Raw()}); err != nil {
			return err
		}
	}
	return c.syncVoters(ctx, next)
}

// syncVoters makes Raft's voters match trust.json. A leader that is not listed keeps leading
// until another voter can take over.
func (c *Control) syncVoters(ctx context.Context, trust *identity.Trust) error {
	current, err := c.currentVoters()
	if err != nil {
		return err
	}

	// Usually nothing has changed, and no host needs to be contacted: reachability affects only
	// the order of the steps and the error, and neither matters here.
	if todo, _ := orderVoterChanges(current, trust, nil); len(todo) == 0 {
		return nil
	}

	involved := slices.Clone(current)
	for _, v := range trust.Voters {
		if !slices.Contains(involved, v.Node) {
			involved = append(involved, v.Node)
		}
	}

	// trust.json is already committed, so the change continues despite any risk.
	todo, risk := orderVoterChanges(current, trust, c.Reachability(ctx, involved))
	if risk != nil {
		c.cfg.Logger.Warn("changing the quorum while voters are unreachable", "err", risk)
	}

	for _, step := range todo {
		if err := c.applyStep(ctx, trust, step); err != nil {
			return err
		}
	}
	return nil
}

// applyStep adds or removes one of Raft's voters.
func (c *Control) applyStep(ctx context.Context, trust *identity.Trust, step change) error {
	name := c.cfg.FSM.Store().NodeName(step.node)
	switch {
	case step.add:
		if err := c.cfg.Quorum.CaughtUp(ctx, step.node); err != nil {
			return fleet.Errorf(fleet.Unavailable, "%s has not caught up with the log: %w", name, err)
		}
		if err := c.cfg.Quorum.AddVoter(ctx, step.node); err != nil {
			return fmt.Errorf("make %s a voter: %w", name, err)
		}
		c.cfg.Logger.Info("host became a voter", "peer", step.node)

	case step.node == c.cfg.Self:
		// A leader cannot remove itself. handOver returns nil only if no voter took over.
		c.cfg.Farewell(ctx)
		if err := c.handOver(ctx, trust); err != nil {
			return err // the next leader continues in Reconcile
		}
		return fleet.Errorf(fleet.Unavailable,
			"no other voter is reachable to take over as leader from %s, which is leaving the quorum", name)

	default:
		if err := c.cfg.Quorum.RemoveServer(ctx, step.node); err != nil {
			return fmt.Errorf("demote voter %s: %w", name, err)
		}
		c.cfg.Logger.Info("host is no longer a voter", "peer", step.node)
	}
	return nil
}

// Reconcile runs on the leader until ctx is done, and keeps Raft's voters in sync with
// trust.json. It finishes changes that were interrupted after their trust.json was committed.
func (c *Control) Reconcile(ctx context.Context) {
	for {
		// Watch first, so that a change during the attempt causes another one.
		store := c.cfg.FSM.Store()
		changed := store.WatchTrust()
		abandoned := store.Abandoned() // closed when a restore replaces the store
		err := c.reconcile(ctx)
		if ctx.Err() != nil {
			return
		}

		var retry <-chan time.Time
		if err != nil {
			c.cfg.Logger.Warn("cannot update the Raft voters to match trust.json; retrying", "err", err)
			retry = time.After(reconcileRetry)
		}

		select {
		case <-ctx.Done():
			return
		case <-retry:
		case <-changed:
		case <-abandoned:
		}
	}
}

func (c *Control) reconcile(ctx context.Context) error {
	done, err := c.lockMembership(ctx)
	if err != nil {
		return err
	}
	defer done()

	ctx, cancel := context.WithTimeout(ctx, reconcileTry)
	defer cancel()
	return c.syncVoters(ctx, c.cfg.FSM.Store().Trust())
}

const (
	// reconcileTry is the timeout for one attempt, so that an unreachable host does not block
	// other quorum changes.
	reconcileTry = 10 * time.Second

	// reconcileRetry is the delay after a failed attempt.
	reconcileRetry = 5 * time.Second

	// membershipWait is how long a quorum change waits for another. It is shorter than the
	// client's timeout, so that the client receives the reason.
	membershipWait = time.Minute
)

// CertificateWarning is how long before a quorum certificate expires the warning starts.
// Only releases before 0.5.0 enforce the date, but any client may still run one.
const CertificateWarning = 60 * 24 * time.Hour

// CertificateExpiryWarning returns the warning for an expiring or expired quorum certificate.
func CertificateExpiryWarning(name string, left time.Duration) fleet.Warning {
	if left < 0 {
		return warning.QuorumCertificateExpired.With(name)
	}
	return warning.QuorumCertificateExpiring.With(name, int(left.Hours()/24))
}
