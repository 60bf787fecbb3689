package associationapi

// This file groups the runs that hosts have started into executions, as SSM has them. Each host has its
// own offset from the times of a schedule, so a run is attributed to the time for which it was due.
//
// A host that should have taken part, but has no such run, counts as unknown. An execution therefore
// never succeeds because a failing host is offline, or is no longer a target. Everything that a host
// reports is untrusted, and decides only that host's result.

import (
	"cmp"
	"maps"
	"slices"
	"strconv"
	"time"

	"fleet/node/feature/inventorydb"
	"fleet/node/fleet"
	"fleet/node/lib/shorten"
	"fleet/node/peer/rpc"
	"fleet/node/spec/association"
	"fleet/raftfsm/state"
)

const (
	maxHistoryRuns  = fleet.KeptHostRuns + maxRuns // read from one host
	maxExecutions   = 1000
	maxResultReason = 200 // keeps the results of the largest fleet within one response

	// maxClockLead is how far in the future a run can seem to start, by a host's clock.
	maxClockLead = 10 * time.Minute
)

// history collects the runs of one association.
type history struct {
	fleetID  fleet.ID
	name     string
	versions map[uint32]versionContent
	now      time.Time

	hosts      []historyHost
	executions map[executionKey]*execution

	// failures is from the hosts' inventory, and so includes hosts that have forgotten their runs.
	failures map[fleet.NodeID][]inventorydb.FailurePeriod
}

// versionContent is what the history needs to know about one version.
type versionContent struct {
	timetable *association.Timetable // nil unless hosts run it on a recurring schedule
	agentOnly bool                   // see onlyUpdatesSSMAgent
}

type historyHost struct {
	id      fleet.NodeID
	began   time.Time // it had no runs to start before this
	problem string    // why its runs are unknown, or ""
}

// An executionKey has either a time of the schedule, or a host and the start of its run.
type executionKey struct {
	at   int64
	host fleet.NodeID
}

func (k executionKey) scheduled() bool { return k.host == "" }

type execution struct {
	executionKey

	version     uint32 // the newest that a host ran
	first, last fleet.Instant
	failed      bool
	runs        []fleet.HostExecutionResult // at most one for each host
}

func newHistory(id fleet.ID, name string, versions map[uint32]versionContent, now time.Time) *history {
	return &history{fleetID: id, name: name, versions: versions, now: now, executions: map[executionKey]*execution{}}
}

// contentsByVersion describes the stored versions of an association. One that this voter cannot
// read is described as having no schedule, so its runs are still listed.
func contentsByVersion(v state.View, d *fleet.Definition) map[uint32]versionContent {
	all := map[uint32]versionContent{}
	for _, version := range versionsSinceCreation(d) {
		var content versionContent
		if a, err := association.Parse(v.DefinedContent(version.Content)); err == nil {
			content.agentOnly = onlyUpdatesSSMAgent(a)
			if !association.RunByVoters(a) {
				content.timetable, _ = association.TimetableOf(association.ScheduleOf(a), association.ScheduleOrigin)
			}
		}
		all[version.N] = content
	}
	return all
}

// add records a host and the runs in its answer.
func (h *history) add(n *fleet.Node, answer *rpc.RunsResponse, problem string) {
	began := time.Unix(0, n.Enrolled)
	if h.plausible(answer.Began) {
		began = time.Unix(0, answer.Began.Nanos())
	}
	h.hosts = append(h.hosts, historyHost{id: n.ID, began: began, problem: problem})

	// The oldest comes first, so that a later run cannot take its place in an execution.
	runs := answer.Runs[:min(len(answer.Runs), maxHistoryRuns)]
	for _, run := range slices.Backward(runs) {
		_, knownVersion := h.versions[run.Version]
		if !run.Rollout && knownVersion && h.plausible(run.Started) {
			h.executionFor(n.ID, &run).add(h.resultOf(n.ID, &run))
		}
	}
}

func (h *history) plausible(t fleet.Instant) bool {
	return t > 0 && t <= fleet.InstantOf(h.now.Add(maxClockLead).UnixNano())
}

// executionFor returns the execution to which a run belongs, which may be new.
func (h *history) executionFor(host fleet.NodeID, run *fleet.AssociationRun) *execution {
	key := executionKey{at: run.Started.Nanos(), host: host}
	if timetable := h.versions[run.Version].timetable; timetable != nil {
		due := timetable.Occasion(host, h.name, time.Unix(0, run.Started.Nanos()))
		shared := executionKey{at: due.UnixNano()}
		if !due.IsZero() && !h.executions[shared].endsWith(host) {
			key = shared
		}
	}

	if h.executions[key] == nil {
		h.executions[key] = &execution{executionKey: key, first: run.Started}
	}
	return h.executions[key]
}

// endsWith reports whether the run that was added last is that of a host. e may be nil.
func (e *execution) endsWith(host fleet.NodeID) bool {
	return e != nil && e.runs[len(e.runs)-1].InstanceId == host
}

func (e *execution) add(run fleet.HostExecutionResult) {
	e.runs = append(e.runs, run)
	e.version = max(e.version, run.Version)
	e.first = min(e.first, run.Started)
	e.last = max(e.last, run.Started)
	e.failed = e.failed || run.Status == fleet.SyncFailed
}

func (h *history) resultOf(host fleet.NodeID, run *fleet.AssociationRun) fleet.HostExecutionResult {
	result := fleet.HostExecutionResult{
		InstanceId: host,
		Version:    run.Version,
		Started:    run.Started,
		Status:     inventorydb.KnownStatus(run.Status),
		Reason:     shortReason(run.Reason),
	}
	switch {
	case run.Ended == 0:
		result.Status, result.Reason = fleet.SyncUnknown, "it is still running"
	case result.Status == fleet.SyncUnknown && h.versions[run.Version].agentOnly:
		result.Status = fleet.SyncInSync
	}
	return result
}

func shortReason(text string) string {
	return shorten.Text(inventorydb.HostText(text), maxResultReason)
}

// list returns the executions without their results, newest first. Of those that did not fail, it
// omits the ones that hosts may have forgotten, because they would seem to be unfinished.
func (h *history) list() []fleet.HostExecution {
	newestFirst := func(a, b *execution) int {
		return cmp.Or(cmp.Compare(b.first, a.first), cmp.Compare(a.host, b.host))
	}

	// Unscheduled runs are counted apart, so that many new hosts do not displace the scheduled ones.
	all := []fleet.HostExecution{}
	seen := map[bool]int{}
	for _, e := range slices.SortedFunc(maps.Values(h.executions), newestFirst) {
		seen[e.scheduled()]++
		recent := seen[e.scheduled()] <= fleet.KeptHostRuns
		if recent || (e.failed && len(all) < maxExecutions) {
			view := h.describe(e)
			view.Results = nil
			all = append(all, view)
		}
	}
	return all
}

// find returns one execution with its results.
func (h *history) find(id string) (_ fleet.HostExecution, exists bool) {
	for key, e := range h.executions {
		if h.idOf(key) == id {
			return h.describe(e), true
		}
	}
	return fleet.HostExecution{}, false
}

func (h *history) idOf(key executionKey) string {
	return fleet.DerivedID(string(h.fleetID), fleet.AssociationType, h.name, string(key.host), strconv.FormatInt(key.at, 10))
}

func (h *history) describe(e *execution) fleet.HostExecution {
	view := fleet.HostExecution{
		ExecutionId:  h.idOf(e.executionKey),
		Scheduled:    e.scheduled(),
		Version:      e.version,
		FirstStarted: e.first,
		LastStarted:  e.last,
		Results:      slices.Concat(e.runs, h.absentHosts(e)),
	}
	view.Results = append(view.Results, h.forgottenFailures(e, view.Results)...)
	for _, result := range view.Results {
		view.Hosts.Add(&fleet.AssociationHost{Status: result.Status})
	}
	return view
}

// absentHosts returns a result for each host that an execution was meant for, but that has no run in it.
func (h *history) absentHosts(e *execution) (absent []fleet.HostExecutionResult) {
	if !e.scheduled() {
		return nil
	}
	ran := make(map[fleet.NodeID]bool, len(e.runs))
	for _, run := range e.runs {
		ran[run.InstanceId] = true
	}

	timetable := h.versions[e.version].timetable
	justBefore := time.Unix(0, e.at-1)
	for _, host := range h.hosts {
		if ran[host.id] {
			continue
		}
		due := timetable.Next(host.id, h.name, justBefore)
		if due.Before(host.began) {
			continue // it got the association later
		}

		reason := cmp.Or(shortReason(host.problem), "the host has no record of a run at this time")
		if due.After(h.now) {
			reason = "the host is due at " + due.UTC().Format(time.RFC3339)
		}
		absent = append(absent, fleet.HostExecutionResult{InstanceId: host.id, Status: fleet.SyncUnknown, Reason: reason})
	}
	return absent
}

// forgottenFailures returns a result for each host that has none in known, but may have failed in an execution.
func (h *history) forgottenFailures(e *execution, known []fleet.HostExecutionResult) (forgotten []fleet.HostExecutionResult) {
	if !e.scheduled() || len(h.failures) == 0 {
		return nil
	}
	hasResult := make(map[fleet.NodeID]bool, len(known))
	for _, result := range known {
		hasResult[result.InstanceId] = true
	}

	timetable := h.versions[e.version].timetable
	for host, periods := range h.failures {
		if hasResult[host] {
			continue
		}

		// A failure is reported after its run, at some time before the next one.
		due := timetable.Next(host, h.name, time.Unix(0, e.at-1))
		next := timetable.Next(host, h.name, due)
		overlaps := func(p inventorydb.FailurePeriod) bool {
			_, isOwnVersion := h.versions[p.Version] // otherwise a deleted association had the same name
			return isOwnVersion && !due.After(p.Until) && (next.IsZero() || next.After(p.From))
		}
		if slices.ContainsFunc(periods, overlaps) {
			const reason = "the host reported a failure around this time, and its runs are no longer available"
			forgotten = append(forgotten, fleet.HostExecutionResult{InstanceId: host, Status: fleet.SyncUnknown, Reason: reason})
		}
	}
	return forgotten
}
