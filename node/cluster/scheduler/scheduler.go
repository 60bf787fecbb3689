// Package scheduler runs maintenance windows, rollouts and runbooks. The leader notices what is due,
// derives the next record, and has another voter derive and sign the same bytes.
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

	"fleet/node/command/derive"
	"fleet/node/command/runcmd"
	"fleet/node/fleet"
	"fleet/node/identity"
	"fleet/node/lib/sleep"
	"fleet/node/peer/presence"
	"fleet/node/peer/rpc"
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
	Version() string
	Detail(ctx context.Context, c *fleet.Command, row *fleet.Invocation) (*runcmd.Detail, error)
	Blob(ctx context.Context, host fleet.NodeID, d fleet.Digest) (io.ReadCloser, error)
	Log(component string) *slog.Logger
}

const (
	// The leader checks the wall clock at least this often, because it can jump.
	idleCheck = 10 * time.Second
	busyCheck = time.Second // while an execution is open

	minPause = 5 * time.Millisecond
	maxRetry = 10 * time.Second

	maxClockStep = 5 * time.Second // a larger difference from the monotonic clock means that the wall clock was set
)

// errSettling delays a step that would skip hosts.
var errSettling = fleet.Errorf(fleet.Unavailable, "the leader was waiting for offline hosts after an election or a clock change")

// Scheduler signs execution records on a quorum member, and proposes them on the leader.
type Scheduler struct {
	// Set these before Run. Each voter reads its own inventory.
	Versions Versions
	Platform func(context.Context, fleet.NodeID) string

	host    Host
	observe Observer
	checked checkedWindows

	mu        sync.Mutex // guards obstacles
	obstacles map[job]obstacle
}

// A job is an open execution, the next scheduled run of a window, the next rollout of an
// association, the next child run of an execution, or the run of an event.
type job struct {
	execution, window, association, parent string
	event                                  *rpc.EventKey
}

// An obstacle is why a job has been failing.
type obstacle struct {
	since, retry time.Time // monotonic
	err          error
}

// lasting reports whether an obstacle has persisted longer than an election or a lost message
// would explain.
func (o obstacle) lasting() bool { return o.err != nil && time.Since(o.since) >= maxRetry }

// New returns the scheduler of a host.
func New(host Host, observe Observer) *Scheduler {
	return &Scheduler{host: host, observe: observe, obstacles: map[job]obstacle{}}
}

// Run does nothing: a follower only answers the leader.
func (s *Scheduler) Run(ctx context.Context) error {
	<-ctx.Done()
	return nil
}

// Lead starts and advances executions until ctx is done.
func (s *Scheduler) Lead(ctx context.Context) {
	defer s.forget(func(job) bool { return true })
	due, outdated, hosts := dueTimes{}, outdatedAssociations{}, &hostView{host: s.host, ctx: ctx}
	for {
		began, store := time.Now(), s.host.FSM().Store().Snapshot()
		definitions, executions := store.WatchDefinitions(), store.WatchExecutions()
		jobs, wait := due.jobs(store, s.host.Now())
		var commands <-chan struct{}
		if len(jobs) > 0 {
			commands, wait = store.WatchCommands(), min(wait, busyCheck)
		}
		changed, untilInstall := outdated.jobs(store, s.host.Now())
		if wait = min(wait, untilInstall); len(changed) > 0 {
			jobs, wait = append(jobs, changed...), min(wait, busyCheck)
		}
		if store.PausedSince() != 0 { // only what operators have started since the restore continues
			jobs = slices.DeleteFunc(jobs, func(j job) bool {
				e := store.Execution(cmp.Or(j.execution, j.parent))
				return e == nil || store.HoldsExecution(e)
			})
		}
		listed := map[job]bool{}
		hosts.reset()
		for _, j := range jobs {
			listed[j] = true
			s.attempt(ctx, j, hosts)
		}
		s.forget(func(j job) bool { return !listed[j] })
		// Results change commands all the time; the pause bounds this loop's share of a core.
		if !sleep.For(ctx, min(max(minPause, time.Since(began)), busyCheck/10)) {
			return
		}
		timer := time.NewTimer(wait - time.Since(began))
		select {
		case <-ctx.Done():
		case <-timer.C:
		case <-definitions:
		case <-executions:
		case <-commands:
		case <-store.Abandoned():
		}
		timer.Stop()
	}
}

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
	s.host.Log("scheduler").Debug("cannot advance execution", "execution", j.execution, "window", j.window, "association", j.association, "err", err)
	s.obstacles[j] = obstacle{o.since, time.Now().Add(min(time.Since(o.since), maxRetry)), err}
}

func (s *Scheduler) propose(ctx context.Context, j job, hosts *hostView, o obstacle) error {
	req := &rpc.DeriveRequest{Execution: j.execution, Window: j.window, Association: j.association, Parent: j.parent, Event: j.event, Index: s.host.FSM().Applied()}
	store := s.host.FSM().Store().Snapshot()
	req.Time, req.Stamp = s.host.Now().UnixNano(), s.host.Stamp().UnixNano()
	if o.lasting() {
		text := o.err.Error()
		req.Obstacle = text[:min(len(text), rpc.MaxObstacle)]
	}
	offline := map[fleet.NodeID]bool{}
	doubtful := map[uint32]bool{}
	row := store.Execution(j.execution)
	rollsOut := j.association != "" || row != nil && row.Type == fleet.AssociationType
	absent := false // hosts with an outdated agent are also skipped, but waiting would not help them
	e, err := s.derive(ctx, store, req, derive.Input{
		Like: s.leaderLike(ctx, store.View, req, hosts, o),
		Offline: func(id fleet.NodeID) bool {
			if !offline[id] && (hosts.offline(id) || rollsOut && !hosts.seen(id).Associations) {
				offline[id], req.Offline, absent = true, append(req.Offline, id), absent || hosts.offline(id)
			}
			return offline[id]
		},
		Doubtful: func(key uint32, c *fleet.Command, row *fleet.Invocation) bool {
			if _, asked := doubtful[key]; !asked {
				if doubtful[key] = hosts.doubtful(c, row); doubtful[key] {
					req.Doubtful = append(req.Doubtful, key)
				}
			}
			return doubtful[key]
		},
		Output: func(key uint32, c *fleet.Command, row *fleet.Invocation) ([]byte, error) {
			output, err := stdout(ctx, s.host, c, row)
			if fleet.KindOf(err) == fleet.Unavailable && o.err != nil && time.Since(o.since) >= outputPatience {
				req.Doubtful, err = append(req.Doubtful, key), derive.ErrOutputLost
			}
			return output, err
		},
	})
	if err != nil || e == nil {
		return err
	}
	if absent && !hosts.settled() {
		return errSettling
	}
	if err := s.collect(ctx, store.Trust(), e, req); err != nil {
		return err
	}
	e.Stamp = s.host.Stamp().UnixNano()
	if err := s.host.FSM().Try(e).Err; err != nil {
		return err
	}
	answer, err := s.host.Propose(ctx, e)
	if row, ok := answer.Value.(*state.Execution); ok && (row.Sequence == 1 || !row.Open()) {
		s.host.Log("scheduler").Info("execution recorded", "execution", row.ID, "kind", row.Type, "name", row.Name, "status", row.Status, "reason", row.Reason)
	}
	return cmp.Or(err, answer.Err)
}

// derive computes the entry that req asks for. The caller passes an Input with the leader's
// view of the hosts, and derive fills in the other fields.
func (s *Scheduler) derive(ctx context.Context, store *state.Store, req *rpc.DeriveRequest, in derive.Input) (_ *entry.Derive, err error) {
	in.Execution, in.Window, in.Association, in.Parent = req.Execution, req.Window, req.Association, req.Parent
	in.Time, in.Stamp, in.Index, in.Obstacle = req.Time, req.Stamp, req.Index, req.Obstacle
	in.Platform = func(id fleet.NodeID) string { return s.Platform(ctx, id) }
	if in.Eligible, err = s.host.Eligible(ctx); err != nil {
		return nil, err
	}
	if req.Event != nil {
		if in.Trigger, err = s.observe(ctx, store, *req.Event); err != nil {
			return nil, err
		}
	}
	return derive.Next(store.View, in)
}

// hostView asks the voters which hosts are offline, once in each pass and only if a job needs it.
type hostView struct {
	host  Host
	ctx   context.Context //nolint:containedctx // it lives as long as Lead
	heard map[fleet.NodeID]presence.Seen
	at    time.Time

	since      time.Time // monotonic: when this host began to lead, or its clock was last set
	pass, wall time.Time // the start of this pass, by the monotonic and by the wall clock
}

// reset starts a pass.
func (h *hostView) reset() {
	pass, wall := time.Now(), h.host.Now().Round(0)
	if h.pass.IsZero() || (wall.Sub(h.wall)-pass.Sub(h.pass)).Abs() > maxClockStep {
		h.since = pass
	}
	h.pass, h.wall, h.at = pass, wall, time.Time{}
}

// settled reports whether hosts have had time to report. After a power failure, a network
// failure or a clock change, all of them look offline at first.
func (h *hostView) settled() bool { return h.pass.Sub(h.since) >= h.host.LostAfter() }

func (h *hostView) seen(id fleet.NodeID) presence.Seen {
	if h.at.IsZero() {
		h.heard, h.at = h.host.Presence(h.ctx), h.host.Now()
	}
	return h.heard[id]
}

func (h *hostView) offline(id fleet.NodeID) bool {
	seen := h.seen(id)
	return !seen.Online(h.at, h.host.LostAfter())
}
