// Package scheduler runs maintenance windows, rollouts and runbooks. A run of any of them is an
// execution, and each change to an execution is a record in the log. The leader notices what is due,
// computes ("derives") the next record, and has another voter derive and sign the same bytes.
//
// All progress is in the log, so a new leader continues where the last one stopped. A
// window that is not due costs no log entry and no message.
package scheduler

import (
	"cmp"
	"context"
	"io"
	"log/slog"
	"maps"
	"slices"
	"sync"
	"time"

	"golang.org/x/sync/semaphore"

	"fleet/node/command/engine"
	"fleet/node/command/runcmd"
	"fleet/node/fleet"
	"fleet/node/identity"
	"fleet/node/lib/sleep"
	"fleet/node/peer/presence"
	"fleet/node/peer/rpc"
	"fleet/node/spec/patchspec"
	"fleet/raftfsm"
	"fleet/raftfsm/entry"
	"fleet/raftfsm/state"
)

// Host is the quorum member that the scheduler runs on.
type Host interface {
	FSM() *raftfsm.FSM
	Propose(ctx context.Context, body entry.Body) (raftfsm.Answer, error)
	Now() time.Time   // the wall clock
	Stamp() time.Time // fleet time

	QuorumKey() identity.PrivateKey
	QuorumRPC() *rpc.Client
	OtherVoters() []fleet.NodeID
	Eligible(ctx context.Context) ([]fleet.NodeID, error)

	Presence(ctx context.Context) map[fleet.NodeID]presence.Seen
	LostAfter() time.Duration // time without a heartbeat after which a host is offline
	Detail(ctx context.Context, c *fleet.Command, row *fleet.Invocation) (*runcmd.Detail, error)
	Blob(ctx context.Context, host fleet.NodeID, d fleet.Digest) (io.ReadCloser, error)
	Log(component string) *slog.Logger
}

const (
	// The leader checks the wall clock at least this often, because it can jump.
	idleCheck = 10 * time.Second
	busyCheck = time.Second // while an execution is open

	minPause = 5 * time.Millisecond
	maxPause = busyCheck / 10
	maxRetry = 10 * time.Second

	maxClockStep = 5 * time.Second // a larger difference from the monotonic clock means that the wall clock was set
)

// errSettling delays a step that would skip hosts.
var errSettling = fleet.Errorf(fleet.Unavailable, "the leader was waiting for offline hosts after an election or a clock change")

// Scheduler signs execution records on a quorum member, and proposes them on the leader.
type Scheduler struct {
	// Set these before Run. Each voter reads its own inventory.
	Versions    Versions
	Platform    func(context.Context, fleet.NodeID) string
	PatchStates func(context.Context, *fleet.Operator, []*fleet.Node) (map[fleet.NodeID]patchspec.InstanceState, error)

	host    Host
	observe Observer
	checked checkedWindows

	// Each proposal holds one unit of proposing. HandOver holds them all, to keep the records from changing.
	proposing *semaphore.Weighted

	mu        sync.Mutex // guards obstacles
	obstacles map[job]obstacle
}

// A job is an open execution, the next scheduled run of a window, the next rollout of an
// association, the next child run of an execution, or the run of an event. Only one field is set.
type job struct {
	execution, window, association, parent string
	event                                  *rpc.EventKey
}

// An obstacle is why a job has been failing.
type obstacle struct {
	since, retry time.Time // monotonic
	err          error
}

// isPersistent reports whether an obstacle has persisted longer than an election or a lost message
// would explain.
func (o obstacle) isPersistent() bool { return o.err != nil && time.Since(o.since) >= maxRetry }

// outlastsPatience reports whether the job should stop waiting for output or inventory.
func (o obstacle) outlastsPatience() bool {
	return o.err != nil && time.Since(o.since) >= outputPatience
}

// New returns the scheduler of a host.
func New(host Host, observe Observer) *Scheduler {
	return &Scheduler{host: host, observe: observe, proposing: semaphore.NewWeighted(allProposals), obstacles: map[job]obstacle{}}
}

// Run does nothing: a follower only answers the leader.
func (s *Scheduler) Run(ctx context.Context) error {
	<-ctx.Done()
	return nil
}

// Lead starts and advances executions until ctx is done.
func (s *Scheduler) Lead(ctx context.Context) {
	defer s.forget(func(job) bool { return true })

	var due dueTimes
	var outdated outdatedAssociations
	hosts := &hostView{host: s.host, ctx: ctx}
	for {
		began := time.Now()
		store := s.host.FSM().Store().Snapshot()

		jobs, wait := due.jobs(store, s.host.Now())
		watchCommands := len(jobs) > 0 // the rollouts below have not started, so they have no commands

		rollouts, untilRollout := outdated.jobs(store, s.host.Now())
		jobs = append(jobs, rollouts...)
		wait = min(wait, untilRollout)
		if len(jobs) > 0 {
			wait = min(wait, busyCheck)
		}

		s.attemptAll(ctx, withoutPaused(store, jobs), hosts)

		// Pause for about as long as the pass took, so that frequent changes do not keep a core busy.
		pause := min(max(minPause, time.Since(began)), maxPause)
		if !sleep.For(ctx, pause) {
			return
		}
		s.awaitChange(ctx, store, watchCommands, wait-time.Since(began))
	}
}

// withoutPaused drops the jobs that wait while automation is paused, as it is after a backup was
// restored. Only the executions that operators have started since the restore continue.
func withoutPaused(store *state.Store, jobs []job) []job {
	if store.PausedSince() == 0 {
		return jobs
	}
	return slices.DeleteFunc(jobs, func(j job) bool {
		e := store.Execution(cmp.Or(j.execution, j.parent))
		return e == nil || store.HoldsExecution(e)
	})
}

// attemptAll makes one pass over the jobs, and forgets the obstacles of all others.
func (s *Scheduler) attemptAll(ctx context.Context, jobs []job, hosts *hostView) {
	hosts.reset()
	listed := map[job]bool{}
	for _, j := range jobs {
		listed[j] = true
		s.attempt(ctx, j, hosts)
	}
	s.forget(func(j job) bool { return !listed[j] })
}

// forget deletes the obstacles of the selected jobs.
func (s *Scheduler) forget(which func(job) bool) {
	s.mu.Lock()
	defer s.mu.Unlock()
	maps.DeleteFunc(s.obstacles, func(j job, _ obstacle) bool { return which(j) })
}

// attempt proposes the next record of a job. After a failure it backs off for as long as the
// job has already been failing.
func (s *Scheduler) attempt(ctx context.Context, j job, hosts *hostView) {
	s.mu.Lock()
	o := s.obstacles[j]
	s.mu.Unlock()
	if ctx.Err() != nil || time.Now().Before(o.retry) {
		return
	}

	err := s.propose(ctx, j, hosts, o)
	s.mu.Lock()
	defer s.mu.Unlock()
	if err == nil {
		delete(s.obstacles, j)
		return
	}

	if o.err == nil {
		o.since = time.Now()
	}
	s.host.Log("scheduler").Debug("cannot advance execution",
		"execution", j.execution, "window", j.window, "association", j.association, "err", err)
	backoff := min(time.Since(o.since), maxRetry)
	s.obstacles[j] = obstacle{since: o.since, retry: time.Now().Add(backoff), err: err}
}

// propose derives the next record of a job, if it has one, has it signed, and commits it.
func (s *Scheduler) propose(ctx context.Context, j job, hosts *hostView, o obstacle) error {
	if err := s.proposing.Acquire(ctx, 1); err != nil {
		return err
	}
	defer s.proposing.Release(1)

	req := &rpc.DeriveRequest{
		Execution:   j.execution,
		Window:      j.window,
		Association: j.association,
		Parent:      j.parent,
		Event:       j.event,
		Index:       s.host.FSM().Applied(),
	}
	store := s.host.FSM().Store().Snapshot()
	req.Time = s.host.Now().UnixNano()
	req.Stamp = s.host.Stamp().UnixNano()
	if o.isPersistent() {
		text := o.err.Error()
		req.Obstacle = text[:min(len(text), rpc.MaxObstacle)]
	}

	row := store.Execution(j.execution)
	continuesRollout := row != nil && row.Type == fleet.AssociationType
	findings := &hostFindings{
		hosts:    hosts,
		req:      req,
		obstacle: o,
		rollout:  j.association != "" || continuesRollout,
		skipped:  map[fleet.NodeID]bool{},
	}
	if continuesRollout {
		findings.previous = store.Rollouts(row.Name).Last
	} else if j.association != "" {
		findings.previous = store.Rollouts(j.association).Last
	}
	e, err := s.derive(ctx, store, req, engine.Input{
		Like:    s.leaderLike(ctx, store.View, req, hosts, o),
		Offline: findings.isSkipped,
		Output: func(key uint32, c *fleet.Command, row *fleet.Invocation) ([]byte, error) {
			return findings.output(ctx, key, c, row)
		},
	})
	if err != nil {
		return err
	}
	if e == nil {
		return nil // the job has no next step yet
	}

	// The record would skip hosts as offline. That cannot be undone, so they must have had time to report.
	if findings.anyOffline && !hosts.settled() {
		return errSettling
	}

	if err := s.collectSignatures(ctx, store.Trust(), e, req); err != nil {
		return err
	}
	return s.commit(ctx, e)
}

// commit proposes a signed record.
func (s *Scheduler) commit(ctx context.Context, e *entry.Derive) error {
	e.Stamp = s.host.Stamp().UnixNano()

	// Try it first, so that a record that would be rejected costs no log entry.
	if err := s.host.FSM().Try(e).Err; err != nil {
		return err
	}

	answer, err := s.host.Propose(ctx, e)
	s.logStartOrEnd(answer)
	return cmp.Or(err, answer.Err)
}

// logStartOrEnd logs the first and the last record of an execution. It does nothing if the answer
// has no execution, as after a failed proposal.
func (s *Scheduler) logStartOrEnd(answer raftfsm.Answer) {
	row, ok := answer.Value.(*state.Execution)
	if !ok {
		return
	}
	if row.Sequence == 1 || !row.Open() {
		s.host.Log("scheduler").Info("execution recorded",
			"execution", row.ID, "kind", row.Type, "name", row.Name, "status", row.Status, "reason", row.Reason)
	}
}

// derive computes the entry that req asks for. The caller passes an Input with the leader's
// view of the hosts, and derive fills in the other fields.
func (s *Scheduler) derive(ctx context.Context, store *state.Store, req *rpc.DeriveRequest,
	in engine.Input) (_ *entry.Derive, err error) {
	in.Execution = req.Execution
	in.Window = req.Window
	in.Association = req.Association
	in.Parent = req.Parent
	in.Repeat = req.Repeat
	in.Time = req.Time
	in.Stamp = req.Stamp
	in.Index = req.Index
	in.Obstacle = req.Obstacle
	in.Platform = func(id fleet.NodeID) string { return s.Platform(ctx, id) }
	in.PatchStates = func(owner *fleet.Operator, hosts []*fleet.Node) (map[fleet.NodeID]patchspec.InstanceState, error) {
		return s.PatchStates(ctx, owner, hosts)
	}

	in.Eligible, err = s.host.Eligible(ctx)
	if err != nil {
		return nil, err
	}
	if req.Event != nil {
		in.Trigger, err = s.observe(ctx, store, *req.Event)
		if err != nil {
			return nil, err
		}
	}
	return engine.Next(store.View, in)
}
