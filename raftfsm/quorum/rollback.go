package quorum

import (
	"context"
	"errors"
	"fmt"
	"io"
	"maps"
	"os"
	"path/filepath"
	"slices"
	"sync"
	"time"

	"github.com/hashicorp/raft"

	"fleet/node/fleet"
	"fleet/node/lib/private"
	"fleet/raftfsm/entry"
)

// This file detects a store that was rolled back to an older copy, which passes all integrity
// checks. Its voter would forget votes and acknowledgments, so a minority that lacks committed
// entries could elect a leader. At startup, a quorum member therefore blocks all Raft RPCs and
// asks its peers to check its progress:
//
//   - It is admitted once every peer has responded, or once askPatience has
//     passed and enough voters have responded to form a majority with it.
//   - If any peer reports that acknowledged data is missing, the store is
//     permanently fenced.
//
// The check has no false positives. A host acknowledges entries and votes in its store's
// current term, so a store is stale if it has an older term, or the same term without the
// entry or vote. A store with a later term is newer. (A new leader truncates entries only in
// its own term.) Peers learn a host's progress from its Raft RPCs, and from the Marks entries
// that leaders periodically log.
//
// A host responds to checks before it is admitted itself, so a whole fleet, or a bare
// majority, can start at once. The trade-off is that a rollback goes undetected if the only
// peer that knew has also failed, and did not log it. That means losing two of three stores at
// once, which no quorum survives.
const (
	askEvery    = 250 * time.Millisecond
	askTime     = 2 * time.Second
	askPatience = 3 * time.Second // how long to wait for all peers before a majority is enough
)

// Standing is a store's Raft progress at the time that it was opened.
type Standing struct {
	Term  uint64 // current term
	Index uint64 // last index in the log or snapshot
	Vote  uint64 // last term in which the host voted
}

// mark is a peer's known progress, which is the minimum that its store must hold.
type mark struct {
	term       uint64 // highest term that the peer was seen in
	ackTerm    uint64 // term in which the peer stored the entry at index ack
	ack        uint64
	voteTerm   uint64 // last term in which the peer voted for this host
	rolledBack bool   // the peer's response to this leader showed that it lost acknowledged entries
}

func (m *mark) recordTerm(term uint64) { m.term = max(m.term, term) }

// recordAck records that the peer held the log up to index in a term. Index 0 proves only the term.
func (m *mark) recordAck(term, index uint64) {
	m.recordTerm(term)
	if index != 0 && m.behind(term, index) {
		m.ackTerm = term
		m.ack = index
	}
}

// behind reports whether the peer's last acknowledgment precedes the given one.
func (m *mark) behind(term, index uint64) bool {
	if m.ackTerm != term {
		return m.ackTerm < term
	}
	return m.ack < index
}

func (m *mark) recordVote(term uint64) {
	m.recordTerm(term)
	m.voteTerm = max(m.voteTerm, term)
}

// describeShortfall describes how s falls short of the mark, or returns "".
func (m *mark) describeShortfall(s Standing) string {
	switch {
	case s.Term < m.term:
		return fmt.Sprintf("it had reached Raft term %d, but its store is at term %d", m.term, s.Term)
	case s.Term == m.ackTerm && s.Index < m.ack:
		return fmt.Sprintf("it had acknowledged log entry %d in term %d, but its store ends at entry %d", m.ack, m.ackTerm, s.Index)
	case s.Term == m.voteTerm && s.Vote < m.voteTerm:
		return fmt.Sprintf("it had voted in term %d, but its store has no record of the vote", m.voteTerm)
	}
	return ""
}

// marks tracks the known progress of each peer.
type marks struct {
	mu   sync.Mutex // guards rows
	rows map[fleet.NodeID]*mark
}

// update calls change with a peer's mark, under the lock. It creates the mark if necessary.
func (m *marks) update(id fleet.NodeID, change func(*mark)) {
	m.mu.Lock()
	defer m.mu.Unlock()
	if m.rows == nil {
		m.rows = map[fleet.NodeID]*mark{}
	}
	if m.rows[id] == nil {
		m.rows[id] = &mark{}
	}
	change(m.rows[id])
}

// of returns a copy of a peer's mark, which is zero if nothing is known.
func (m *marks) of(id fleet.NodeID) mark {
	m.mu.Lock()
	defer m.mu.Unlock()
	if row := m.rows[id]; row != nil {
		return *row
	}
	return mark{}
}

// keep deletes the marks of all hosts except ids.
func (m *marks) keep(ids []fleet.NodeID) {
	m.mu.Lock()
	defer m.mu.Unlock()
	maps.DeleteFunc(m.rows, func(id fleet.NodeID, _ *mark) bool { return !slices.Contains(ids, id) })
}

// readStanding reads the stores' progress. Call it before Raft starts using them.
func readStanding(logs raft.LogStore, stable raft.StableStore, snaps raft.SnapshotStore) (s Standing, err error) {
	s.Term, err = stable.GetUint64([]byte("CurrentTerm"))
	if err != nil && !isNotFound(err) {
		return s, err
	}
	s.Vote, err = stable.GetUint64(keyVoteTerm)
	if err != nil && !isNotFound(err) {
		return s, err
	}

	last, err := logs.LastIndex()
	if err != nil {
		return s, err
	}
	covered, err := newestSnapshot(snaps)
	if err != nil {
		return s, err
	}
	s.Index = max(last, covered)
	return s, nil
}

// readMarksFromLog returns the marks from the newest Marks entry in the log.
func readMarksFromLog(logs raft.LogStore) (map[fleet.NodeID]*mark, error) {
	newest, err := newestMarks(logs)
	if err != nil {
		return nil, err
	}

	rows := map[fleet.NodeID]*mark{}
	for _, m := range newest {
		row := &mark{}
		row.recordAck(m.Term, m.Index)
		rows[m.Node] = row
	}
	return rows, nil
}

// newestMarks searches the log backward for a Marks entry. It returns nil if there is none.
func newestMarks(logs raft.LogStore) ([]fleet.VoterMark, error) {
	first, err := logs.FirstIndex()
	if err != nil {
		return nil, err
	}
	last, err := logs.LastIndex()
	if err != nil {
		return nil, err
	}

	for i := last; i >= max(first, 1); i-- {
		var l raft.Log
		if err := logs.GetLog(i, &l); err != nil {
			if isNotFound(err) {
				break // superseded by a snapshot from the leader
			}
			return nil, err
		}

		// Check the kind, which is the second byte, to avoid decoding the whole log.
		isMarks := l.Type == raft.LogCommand && len(l.Data) > 2 && l.Data[1] == byte(entry.KindMarks)
		if !isMarks {
			continue
		}
		if body, err := entry.Decode(l.Data); err == nil {
			return body.(*entry.Marks).Marks, nil
		}
	}
	return nil, nil
}

// Verdict is a peer's response to a rollback check.
type Verdict struct {
	Missing  string // what the caller's store has lost, or ""
	Nonvoter bool   // the peer is not a voter in its own Raft configuration
}

// Vouch checks the progress of a quorum member that has just started. Non-voters always pass,
// because commits do not depend on them.
func (q *Quorum) Vouch(id fleet.NodeID, s Standing) (Verdict, error) {
	voters, _, err := q.voters()
	if err != nil {
		return Verdict{}, err
	}
	verdict := Verdict{Nonvoter: !slices.Contains(voters, q.cfg.Self)}

	// Forget former voters, which may rejoin with a new, empty store.
	q.marks.keep(voters)
	if !slices.Contains(voters, id) {
		return verdict, nil
	}

	m := q.marks.of(id)
	if q.cfg.Mark != nil {
		// Add the progress that leaders have logged. Ignore a mark of a future term: it is left over from
		// before a restore by release 0.3.0 or earlier.
		if known := q.cfg.Mark(id); known.Term <= q.raft.CurrentTerm() {
			m.recordAck(known.Term, known.Index)
		}
	}

	verdict.Missing = m.describeShortfall(s)
	if verdict.Missing != "" {
		q.log.Warn("a voter restarted with data older than it had acknowledged", "peer", id, "missing", verdict.Missing)
	}
	return verdict, nil
}

// RolledBack returns the voters whose responses to this leader showed that they lost
// acknowledged entries. They do not count toward the quorum.
func (q *Quorum) RolledBack() []fleet.NodeID {
	q.marks.mu.Lock()
	defer q.marks.mu.Unlock()
	var ids []fleet.NodeID
	for id, m := range q.marks.rows {
		if m.rolledBack {
			ids = append(ids, id)
		}
	}
	slices.Sort(ids)
	return ids
}

// Marks returns the log progress of all voters, including this host, which must be the leader.
func (q *Quorum) Marks() ([]fleet.VoterMark, error) {
	voters, _, err := q.voters()
	if err != nil {
		return nil, err
	}

	var all []fleet.VoterMark
	for _, id := range voters {
		m := q.marks.of(id)
		row := fleet.VoterMark{Node: id, Term: m.ackTerm, Index: m.ack}
		if id == q.cfg.Self {
			row.Term = q.raft.CurrentTerm()
			row.Index = q.raft.LastIndex()
		}
		if row.Index == 0 { // nothing is known to be stored
			row.Term = 0
		}
		all = append(all, row)
	}
	return all, nil
}

// Voters returns the voters in this host's latest Raft configuration.
func (q *Quorum) Voters() ([]fleet.NodeID, error) {
	voters, _, err := q.voters()
	return voters, err
}

// voters returns the voters and non-voters in this host's latest Raft configuration.
func (q *Quorum) voters() (voters, others []fleet.NodeID, err error) {
	servers, err := q.Servers()
	if err != nil {
		return nil, nil, err
	}

	for _, s := range servers {
		if s.Voter {
			voters = append(voters, s.ID)
		} else {
			others = append(others, s.ID)
		}
	}
	return voters, others, nil
}

// errNotAdmitted fails all incoming and outgoing Raft RPCs until this host passes the rollback check.
var errNotAdmitted = errors.New("this host is waiting for the other voters to confirm that its data was not rolled back")

// admission tracks whether this host has passed the rollback check and may participate in Raft.
type admission struct {
	open chan struct{} // closed once the check passes

	mu    sync.Mutex // guards the fields below
	since time.Time  // when the check started
	why   string     // why the check has not passed yet
}

func (a *admission) opened() bool {
	select {
	case <-a.open:
		return true
	default:
		return false
	}
}

// setPendingReason records why the check has not passed yet.
func (a *admission) setPendingReason(why string) {
	a.mu.Lock()
	defer a.mu.Unlock()
	a.why = why
}

// PendingAdmission returns why this host has not passed the rollback check yet, and when the
// check started. It returns "" once the check has passed.
func (q *Quorum) PendingAdmission() (string, time.Time) {
	if q.admission.opened() {
		return "", time.Time{}
	}
	q.admission.mu.Lock()
	defer q.admission.mu.Unlock()
	return q.admission.why, q.admission.since
}

// seekAdmission repeats the rollback check until this host is admitted or fenced.
func (q *Quorum) seekAdmission(s Standing) {
	began := time.Now()
	q.admission.mu.Lock()
	q.admission.since = began
	q.admission.mu.Unlock()

	for {
		if done := q.tryAdmission(s, began); done {
			return
		}

		select {
		case <-time.After(askEvery):
		case <-q.ctx.Done():
			return
		case <-q.dead:
			return
		}
	}
}

// tryAdmission asks the peers once, and admits or fences this host if their responses are
// conclusive. It returns false if they must be asked again.
func (q *Quorum) tryAdmission(s Standing, began time.Time) (done bool) {
	voters, nonvoters, err := q.voters()
	if err != nil {
		return true // Raft has shut down
	}
	others := q.peersToAsk(voters, nonvoters)
	emptyStore := s.Index == 0

	got := q.askOthers(others, voters, s)
	if got.behind != "" {
		q.admission.setPendingReason(got.behind)
		if emptyStore {
			// Keep waiting. Either a voter's store was wiped, or this host was removed and is being added
			// again, and the peer has not seen the removal yet.
			return false
		}
		q.fence(got.behind)
		return true
	}
	if got.failure != nil {
		q.admission.setPendingReason(fmt.Sprintf("%d of %d other quorum members responded: %v", got.members, len(others), got.failure))
	}

	need := len(voters) / 2 // a majority, counting this host
	if emptyStore && len(others) > 0 {
		need = max(need, 1) // at least the leader that is adding this host must be reachable
	}
	majoritySuffices := got.voters >= need && time.Since(began) >= askPatience
	if got.members == len(others) || majoritySuffices {
		close(q.admission.open)
		return true
	}
	return false
}

// peersToAsk returns the other quorum members, sorted. It includes the voters in trust.json,
// because the Raft configuration may have been rolled back too.
func (q *Quorum) peersToAsk(voters, nonvoters []fleet.NodeID) []fleet.NodeID {
	peers := slices.Concat(nonvoters, voters)
	if q.cfg.Voters != nil {
		peers = append(peers, q.cfg.Voters()...)
	}

	slices.Sort(peers)
	peers = slices.Compact(peers)
	return slices.DeleteFunc(peers, func(id fleet.NodeID) bool { return id == q.cfg.Self })
}

// responses summarizes one round of the rollback check.
type responses struct {
	members int    // how many peers responded
	voters  int    // how many of those are voters
	behind  string // the first report of missing data, in ID order
	failure error  // from a peer that did not respond
}

// askOthers queries all peers once. voters are those of this host's Raft configuration.
func (q *Quorum) askOthers(others, voters []fleet.NodeID, s Standing) (got responses) {
	ctx, cancel := context.WithTimeout(q.ctx, askTime)
	defer cancel()

	verdicts := make([]Verdict, len(others))
	errs := make([]error, len(others))
	var wg sync.WaitGroup
	for i, id := range others {
		wg.Go(func() { verdicts[i], errs[i] = q.cfg.Ask(ctx, id, s) })
	}
	wg.Wait()

	for i, id := range others {
		switch {
		case errs[i] != nil:
			got.failure = fmt.Errorf("%s: %w", id, errs[i])
			continue
		case verdicts[i].Missing != "" && got.behind == "":
			got.behind = fmt.Sprintf("according to %s, %s", id, verdicts[i].Missing)
		}
		got.members++

		// Either host may have missed the peer's promotion, and this one cannot catch up until it
		// is admitted. So the peer counts if either configuration lists it as a voter.
		if slices.Contains(voters, id) || !verdicts[i].Nonvoter {
			got.voters++
		}
	}
	return got
}

// fencedFile marks a quorum directory as rolled back, and contains the evidence.
const fencedFile = "older-copy"

// fence stops this Raft node and permanently marks its store, so that Open rejects it even if
// no peer is reachable.
func (q *Quorum) fence(behind string) {
	err := errCorruptStore(q.cfg.Dir, "this voter's data was rolled back to an older copy: %s", behind)
	if q.cfg.onDisk() {
		path := filepath.Join(q.cfg.Dir, fencedFile)
		writeErr := writeSynced(path, []byte(behind+"\n"))
		syncErr := private.SyncDir(q.cfg.Dir)
		if markErr := errors.Join(writeErr, syncErr); markErr != nil && !errors.Is(markErr, os.ErrExist) {
			err = errors.Join(err, markErr)
		}
	}
	q.stopWithFatalError(err)
}

// gatedTransport blocks Raft RPCs in both directions until this host is admitted, and records
// the peers' progress from the RPCs.
type gatedTransport struct {
	provingTransport
	q   *Quorum
	rpc chan raft.RPC
}

// Consumer returns the channel of incoming RPCs.
func (t gatedTransport) Consumer() <-chan raft.RPC { return t.rpc }

// forward passes incoming RPCs to Raft, or rejects them if this host is not admitted yet.
func (t gatedTransport) forward() {
	for {
		select {
		case r := <-t.provingTransport.Consumer():
			if !t.q.admission.opened() {
				r.Respond(nil, errNotAdmitted)
				continue
			}
			t.recordSender(r.Command)
			select {
			case t.rpc <- r:
			case <-t.q.ctx.Done():
				r.Respond(nil, raft.ErrRaftShutdown)
			case <-t.q.dead:
				r.Respond(nil, raft.ErrRaftShutdown)
			}
		case <-t.q.ctx.Done():
			return
		case <-t.q.dead:
			return
		}
	}
}

// SetHeartbeatHandler sets the fast-path heartbeat handler, which bypasses Raft's main loop.
func (t gatedTransport) SetHeartbeatHandler(answer func(raft.RPC)) {
	t.provingTransport.SetHeartbeatHandler(func(r raft.RPC) {
		if !t.q.admission.opened() {
			r.Respond(nil, errNotAdmitted)
			return
		}
		answer(r)
	})
}

// recordSender records the sender's progress from a request. A leader persists entries before sending
// them, and a candidate persists its term. A pre-vote proves nothing, because its term is
// tentative.
func (t gatedTransport) recordSender(request any) {
	switch r := request.(type) {
	case *raft.AppendEntriesRequest:
		t.q.marks.update(fleet.NodeID(r.ID), func(m *mark) { m.recordAck(r.Term, r.PrevLogEntry+uint64(len(r.Entries))) })
	case *raft.InstallSnapshotRequest:
		t.q.marks.update(fleet.NodeID(r.ID), func(m *mark) { m.recordAck(r.Term, r.LastLogIndex) })
	case *raft.RequestVoteRequest:
		t.q.marks.update(fleet.NodeID(r.ID), func(m *mark) { m.recordTerm(r.Term) }) // the candidate's own vote may not be persisted yet
	}
}

// RequestVote asks for a vote.
func (t gatedTransport) RequestVote(id raft.ServerID, target raft.ServerAddress,
	req *raft.RequestVoteRequest, resp *raft.RequestVoteResponse) error {
	if !t.q.admission.opened() {
		return errNotAdmitted
	}
	if err := t.provingTransport.RequestVote(id, target, req, resp); err != nil {
		return err
	}

	t.q.marks.update(fleet.NodeID(id), func(m *mark) {
		m.recordTerm(resp.Term)
		if resp.Granted {
			m.recordVote(req.Term)
		}
	})
	return nil
}

// RequestPreVote asks whether a vote would be given.
func (t gatedTransport) RequestPreVote(id raft.ServerID, target raft.ServerAddress,
	req *raft.RequestPreVoteRequest, resp *raft.RequestPreVoteResponse) error {
	if !t.q.admission.opened() {
		return errNotAdmitted
	}
	return t.provingTransport.RequestPreVote(id, target, req, resp)
}

// errRolledBack replaces the response of a voter that lost acknowledged entries, so that Raft
// does not count it.
var errRolledBack = errors.New("the store of this voter is older than what it acknowledged")

// AppendEntries sends entries and heartbeats.
func (t gatedTransport) AppendEntries(id raft.ServerID, target raft.ServerAddress,
	req *raft.AppendEntriesRequest, resp *raft.AppendEntriesResponse) error {
	// A sole voter elects itself before it is admitted. If its peers saw that new term, they would take
	// the progress that it read at startup for a rollback.
	if !t.q.admission.opened() {
		return errNotAdmitted
	}
	if err := t.provingTransport.AppendEntries(id, target, req, resp); err != nil {
		return err
	}

	if isHeartbeat(req) {
		return nil // heartbeat responses can arrive out of order with replication responses
	}

	peer := fleet.NodeID(id)
	var lostEntries bool
	t.q.marks.update(peer, func(m *mark) { lostEntries = m.recordAppend(req, resp) })

	// The follower has new entries, so it may now be told that they are committed; see commits.go.
	if resp.Success && len(req.Entries) > 0 {
		t.q.signalCommit()
	}
	if !lostEntries {
		return nil
	}

	if voters, _, err := t.q.voters(); err == nil && !slices.Contains(voters, peer) {
		t.q.marks.keep(voters) // the host is no longer a voter, and is rejoining with a new store
		return nil
	}
	t.q.log.Warn("a voter has lost log entries that it had acknowledged", "peer", string(id))
	return errRolledBack
}

// recordAppend records a peer's response to AppendEntries. It reports whether the peer's log ends
// before an entry that it acknowledged in this very term.
func (m *mark) recordAppend(req *raft.AppendEntriesRequest, resp *raft.AppendEntriesResponse) (lostEntries bool) {
	sameTerm := resp.Term == req.Term
	switch {
	case sameTerm && resp.Success:
		m.recordAck(req.Term, req.PrevLogEntry+uint64(len(req.Entries)))
	case sameTerm && m.ackTerm == req.Term && resp.LastLog < m.ack:
		m.rolledBack = true
		return true
	default:
		m.recordTerm(resp.Term)
	}
	return false
}

// InstallSnapshot sends a snapshot.
func (t gatedTransport) InstallSnapshot(id raft.ServerID, target raft.ServerAddress,
	req *raft.InstallSnapshotRequest, resp *raft.InstallSnapshotResponse, data io.Reader) error {
	if !t.q.admission.opened() {
		return errNotAdmitted
	}
	if err := t.provingTransport.InstallSnapshot(id, target, req, resp, data); err != nil {
		return err
	}

	if resp.Success && resp.Term == req.Term {
		t.q.marks.update(fleet.NodeID(id), func(m *mark) { m.recordAck(req.Term, req.LastLogIndex) })
	}
	return nil
}
