package compliance

// The leader keeps evaluating all compliance rules. For each rule and host, it compares the result,
// called a finding, with the one in the replicated state, and commits only the differences. Those
// become lines in the audit trail. See transitions.go for how findings are stored.
//
// This file decides when to evaluate. One evaluation is in monitor_round.go.

import (
	"context"
	"iter"
	"log/slog"
	"sync/atomic"
	"time"

	"fleet/node/api/client"
	"fleet/node/fleet"
	"fleet/node/lib/sleep"
	"fleet/node/spec/findingspec"
	"fleet/node/spec/warning"
	"fleet/raftfsm/entry"
)

const (
	// maxInterval is the longest time between evaluations. It is needed because a host that goes
	// offline sends no report to trigger one.
	maxInterval = 5 * time.Minute

	// restFactor limits the load on the leader: after an evaluation, it pauses for at least this
	// multiple of the time that the evaluation took.
	restFactor = 10

	// restPerHost lengthens that pause in a large fleet, to 200 seconds for 10,000 hosts. Some host
	// always has a new report there, so evaluations would otherwise use a tenth of a core forever.
	restPerHost = 20 * time.Millisecond

	// warnAfterFailures is the number of consecutive failed evaluations that raises a warning.
	warnAfterFailures = 3

	// noDigest differs from the digest of every finding.
	noDigest = "-"
)

// Reports is the leader's inventory index; see package inventorydb.
type Reports interface {
	Watch() <-chan struct{}
	Reported(node fleet.NodeID) int64
	HasPatchScans(ctx context.Context) (bool, error)
	HasHardeningScans(ctx context.Context) (bool, error)
}

// View is a consistent view of the committed state; see state.View.
type View interface {
	Definitions(typ, prefix, after string, limit int) []*fleet.Definition
	Nodes() []*fleet.Node
	Node(id fleet.NodeID) *fleet.Node
	NodeName(id fleet.NodeID) string
	Removal(id fleet.NodeID) *fleet.Removal
	ConditionValues(prefix string) iter.Seq2[string, string]
}

// Store reports changes of the committed state; see state.Store.
type Store interface {
	WatchDefinitions() <-chan struct{}
	WatchNodes() <-chan struct{}
	Abandoned() <-chan struct{}
}

// Monitor is the part of the leader that evaluates compliance and commits changes of findings.
type Monitor struct {
	API     *client.Client
	Reports Reports
	Store   func() Store
	View    func() View
	Commit  func(context.Context, []entry.Note) error // audit.Notes.SetConditions
	Now     func() time.Time
	Log     *slog.Logger

	// Settle is how long a new leader waits for the hosts' heartbeats. A third of it is the
	// shortest pause between evaluations.
	Settle time.Duration

	last    atomic.Pointer[findingspec.Evaluation]
	warning atomic.Pointer[fleet.Warning]
}

// Last returns the last evaluation. It is nil if that failed, or if this voter does not lead.
func (m *Monitor) Last() *findingspec.Evaluation { return m.last.Load() }

// Warnings reports that findings are out of date or incomplete.
func (m *Monitor) Warnings() []fleet.Warning {
	if w := m.warning.Load(); w != nil {
		return []fleet.Warning{*w}
	}
	return nil
}

// Run does nothing: only the leader evaluates.
func (m *Monitor) Run(ctx context.Context) error {
	<-ctx.Done()
	return nil
}

// Lead evaluates after each change of reports, definitions or hosts, until ctx is done.
func (m *Monitor) Lead(ctx context.Context) {
	defer m.last.Store(nil)
	defer m.warning.Store(nil)

	minRest := m.Settle / 3
	debounce := m.Settle / 9 // the wait after a change, so that a burst of reports causes one evaluation

	pause := m.Settle
	failures := 0
	for sleep.For(ctx, pause) {
		store := m.Store()
		began := time.Now()

		// Watch first, so that a change during the evaluation triggers another one.
		reports := m.Reports.Watch()
		definitions := store.WatchDefinitions()
		nodes := store.WatchNodes()

		err := m.evaluate(ctx)
		rest := restAfter(time.Since(began), minRest, len(m.View().Nodes()))
		if err != nil && ctx.Err() == nil {
			failures++
			m.recordFailure(err, failures)

			// Back off with each failure, and retry without waiting for a change.
			backoff := min(time.Duration(failures)*m.Settle, maxInterval)
			pause = max(rest, backoff)
			continue
		}
		failures = 0

		ended := time.Now()
		select {
		case <-ctx.Done():
		case <-reports:
		case <-definitions:
		case <-nodes:
		case <-store.Abandoned():
		case <-time.After(maxInterval):
		}
		pause = max(debounce, rest-time.Since(ended)) // the wait for a change counts as rest
	}
}

// restAfter returns the shortest pause after an evaluation that took some time.
func restAfter(took, minRest time.Duration, hosts int) time.Duration {
	return max(minRest, restFactor*took, time.Duration(hosts)*restPerHost)
}

// recordFailure discards the last evaluation, and raises a warning once enough have failed in a row.
func (m *Monitor) recordFailure(err error, consecutive int) {
	m.last.Store(nil)
	if consecutive == warnAfterFailures {
		m.Log.Warn("cannot evaluate compliance", "err", err)
		m.warning.Store(new(warning.FindingsIncomplete.With(err)))
	}
}
