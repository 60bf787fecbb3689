package quorum

import (
	"context"
	"errors"
	"fmt"
	"os"
	"path/filepath"
	"slices"
	"sync"
	"time"

	"github.com/hashicorp/raft"

	"fleet/node/fleet"
	"fleet/node/lib/private"
)

// This file detects a store that was rolled back to an older copy, which passes all integrity
// checks. Its voter would forget votes and acknowledgments, so a minority that lacks committed
// entries could elect a leader. At startup, a quorum member therefore blocks all Raft RPCs and
// asks its peers to check its progress:
//
//   - It is admitted once every peer has responded, or once askPatience has
//     passed and enough voters have responded to form a majority with it.
//   - If any peer reports that acknowledged data is missing, the store is
//     permanently marked as unusable ("fenced").
//
// The check has no false positives. A host acknowledges entries and votes in its store's
// current term, so a store is stale if it has an older term, or the same term without the
// entry or vote. A store with a later term is newer. (A new leader truncates entries only in
// its own term.) Peers learn a host's progress from its Raft RPCs, and from the Marks entries
// that leaders periodically log; see marks.go and gatedtransport.go.
//
// A host responds to checks before it is admitted itself, so a whole fleet, or a bare
// majority, can start at once. The trade-off is that a rollback goes undetected if the only
// peer that knew has also failed, and did not log it. That means losing two of three stores at
// once, which no quorum survives.
const (
	askEvery    = 250 * time.Millisecond // the pause between rounds of the check
	askTime     = 2 * time.Second        // the timeout of one round
	askPatience = 3 * time.Second        // how long to wait for all peers before a majority is enough
)

// Standing is a store's Raft progress at the time that it was opened.
type Standing struct {
	Term  uint64 // current term
	Index uint64 // last index in the log or snapshot
	Vote  uint64 // last term in which the host voted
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
	if got.missing != "" {
		q.admission.setPendingReason(got.missing)
		if emptyStore {
			// Keep waiting. Either a voter's store was wiped, or this host was removed and is being added
			// again, and the peer has not seen the removal yet.
			return false
		}
		q.fence(got.missing)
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
	missing string // the first report of missing data, in ID order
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
		if errs[i] != nil {
			got.failure = fmt.Errorf("%s: %w", id, errs[i])
			continue
		}
		if verdicts[i].Missing != "" && got.missing == "" {
			got.missing = fmt.Sprintf("according to %s, %s", id, verdicts[i].Missing)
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
func (q *Quorum) fence(evidence string) {
	err := errCorruptStore(q.cfg.Dir, "this voter's data was rolled back to an older copy: %s", evidence)
	if q.cfg.onDisk() {
		path := filepath.Join(q.cfg.Dir, fencedFile)
		writeErr := writeSynced(path, []byte(evidence+"\n"))
		syncErr := private.SyncDir(q.cfg.Dir)
		if markErr := errors.Join(writeErr, syncErr); markErr != nil && !errors.Is(markErr, os.ErrExist) {
			err = errors.Join(err, markErr)
		}
	}
	q.stopWithFatalError(err)
}
