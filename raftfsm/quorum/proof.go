package quorum

import (
	"errors"
	"io"
	"sync"
	"time"

	"github.com/hashicorp/raft"

	"fleet/node/fleet"
)

// A leader confirms its leadership with heartbeat responses from a majority (Raft's
// VerifyLeader). A follower that responded will not vote for another candidate for one
// heartbeat timeout, so only recent responses are proof. Raft does not check their age. It
// counts any response that arrives after the call, even one delayed by the network or a
// process pause while a new leader was elected and committed entries. Therefore:
//
//   - A heartbeat response that took longer than the lease is dropped.
//   - Reads go through the log while leadership is in doubt: after any other response
//     that took longer than Timing.maxProofAge, after a process pause, and during a
//     leadership transfer, when followers do vote for another.
//
// That age must be shorter than the heartbeat timeout on every voter.

// errLate marks a heartbeat response that is too old to confirm leadership.
var errLate = errors.New("the heartbeat response arrived too late to confirm leadership")

// provingTransport measures response times, so that stale responses cannot confirm leadership.
type provingTransport struct {
	*raft.NetworkTransport
	doubt *doubt
	lease time.Duration
}

// AppendEntries sends entries or a heartbeat, and checks the age of the response.
func (t provingTransport) AppendEntries(id raft.ServerID, target raft.ServerAddress,
	req *raft.AppendEntriesRequest, resp *raft.AppendEntriesResponse) error {
	sent := time.Now()
	if err := retryStaleConn(func() error { return t.NetworkTransport.AppendEntries(id, target, req, resp) }); err != nil {
		return err
	}
	return t.checkAge(elapsed(sent, time.Now()), req, resp)
}

// checkAge keeps a late response from confirming leadership.
func (t provingTransport) checkAge(age time.Duration, req *raft.AppendEntriesRequest, resp *raft.AppendEntriesResponse) error {
	if age <= t.doubt.limit || resp.Term > req.Term { // always pass on a newer term, however late
		return nil
	}
	if isHeartbeat(req) && age > t.lease {
		return errLate
	}

	// The response acknowledges entries or renews the lease, so it cannot be dropped.
	t.doubt.raise(time.Now(), t.lease)
	return nil
}

// isHeartbeat reports whether req is a heartbeat rather than log replication.
func isHeartbeat(req *raft.AppendEntriesRequest) bool {
	return req.PrevLogEntry == 0 && req.LeaderCommitIndex == 0 && len(req.Entries) == 0
}

// InstallSnapshot always puts leadership in doubt, because it can take arbitrarily long and
// VerifyLeader counts its response.
func (t provingTransport) InstallSnapshot(id raft.ServerID, target raft.ServerAddress,
	req *raft.InstallSnapshotRequest, resp *raft.InstallSnapshotResponse, data io.Reader) error {
	err := t.NetworkTransport.InstallSnapshot(id, target, req, resp, data)
	t.doubt.raise(time.Now(), t.doubt.limit)
	return err
}

// Raft pools up to keptConns connections per peer and detects a dead one only on use. After a
// peer restarts, several elections in a row would miss its vote, and entries would be delayed
// by Timing.Commit. Every RPC except InstallSnapshot is safe to repeat, so these methods
// retry.

// RequestVote asks a peer for its vote.
func (t provingTransport) RequestVote(id raft.ServerID, target raft.ServerAddress,
	req *raft.RequestVoteRequest, resp *raft.RequestVoteResponse) error {
	return retryStaleConn(func() error { return t.NetworkTransport.RequestVote(id, target, req, resp) })
}

// RequestPreVote asks a peer whether it would vote for this host.
func (t provingTransport) RequestPreVote(id raft.ServerID, target raft.ServerAddress,
	req *raft.RequestPreVoteRequest, resp *raft.RequestPreVoteResponse) error {
	return retryStaleConn(func() error { return t.NetworkTransport.RequestPreVote(id, target, req, resp) })
}

// TimeoutNow asks a peer to start an election immediately.
func (t provingTransport) TimeoutNow(id raft.ServerID, target raft.ServerAddress,
	req *raft.TimeoutNowRequest, resp *raft.TimeoutNowResponse) error {
	return retryStaleConn(func() error { return t.NetworkTransport.TimeoutNow(id, target, req, resp) })
}

// keptConns is the number of idle connections that Raft pools per peer.
const keptConns = 3

// retryStaleConn retries call while it fails on pooled connections that the peer has closed.
func retryStaleConn(call func() error) (err error) {
	for range keptConns + 1 {
		if err = call(); !fleet.HungUp(err) {
			return err
		}
	}
	return err
}

// elapsed returns the larger of the monotonic and wall-clock durations. The monotonic clock
// stops while the machine is suspended, and the wall clock can be set back.
func elapsed(from, to time.Time) time.Duration {
	return max(to.Sub(from), to.Round(0).Sub(from.Round(0)))
}

// doubt tracks the periods in which VerifyLeader may count stale responses.
type doubt struct {
	limit time.Duration // maximum age of a valid response; a longer gap between ticks is a process pause
	hold  time.Duration // how long after a pause stale responses may still arrive

	mu    sync.Mutex // guards the fields below
	last  time.Time  // time of the last tick
	until time.Time  // when VerifyLeader can be trusted again
}

// raise puts leadership in doubt for at least the given duration.
func (d *doubt) raise(now time.Time, lasts time.Duration) {
	d.mu.Lock()
	defer d.mu.Unlock()
	d.raiseLocked(now, lasts)
}

func (d *doubt) raiseLocked(now time.Time, lasts time.Duration) {
	if until := now.Add(lasts); until.After(d.until) {
		d.until = until
	}
}

// tick records that the process is running. It must be called several times per d.limit.
func (d *doubt) tick(now time.Time) {
	d.mu.Lock()
	defer d.mu.Unlock()
	d.detectPauseLocked(now)
	d.last = now
}

// exists reports whether leadership is in doubt. It also detects a pause that ended since the
// last tick.
func (d *doubt) exists(now time.Time) bool {
	d.mu.Lock()
	defer d.mu.Unlock()
	d.detectPauseLocked(now)
	return now.Before(d.until)
}

func (d *doubt) detectPauseLocked(now time.Time) {
	if !d.last.IsZero() && elapsed(d.last, now) > d.limit {
		d.raiseLocked(now, d.hold)
	}
}

// watchPauses calls doubt.tick periodically to detect process pauses.
func (q *Quorum) watchPauses() {
	ticker := time.NewTicker(q.doubt.limit / 4)
	defer ticker.Stop()
	for {
		select {
		case <-ticker.C:
			q.doubt.tick(time.Now())
		case <-q.ctx.Done():
			return
		case <-q.dead:
			return
		}
	}
}
