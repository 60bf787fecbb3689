package inventorydb

import (
	"cmp"
	"maps"
	"slices"
	"strings"
	"time"

	"github.com/ncruces/go-sqlite3"

	"fleet/node/fleet"
	"fleet/node/spec/inventoryspec"
	"fleet/node/storedreason"
	"fleet/raftfsm/state"
)

// A host that is absent from a query's result has passed the check only if it reported the
// data that the query reads. This file finds the hosts for which that data is missing or
// unusable, and reports them as unknown.
//
// For the present, the table "part" has the outcome of each collector on each host. For a past day,
// the table "seen" has what was missing then (pastevidence.go). Older releases did not keep that
// table, so the days before its first one, which is called tracked below, can only be estimated.
//
// In a queryRun, at is the queried day, or nil for the present, and asked has the inventory types
// that the query reads.

// partState is the outcome of one collector. The zero value means "not reported".
type partState struct {
	Captured int64  `json:"c,omitempty"`
	Problem  string `json:"p,omitempty"`

	code fleet.ReasonCode // of a Problem that this voter has found
}

// doubt sets the problem, unless why is empty.
func (p *partState) doubt(code fleet.ReasonCode, why string) {
	if why != "" {
		p.Problem, p.code = why, code
	}
}

// hostState is a host's last report on or before the queried day.
type hostState struct {
	made    int64                // when the host signed the report, in Unix nanoseconds
	current bool                 // the report is recent enough to answer the query
	parts   map[string]partState // by type; nil if the host had never reported
}

// addHostCoverage adds to a result which hosts it covers and which of them are unknown.
func (q *queryRun) addHostCoverage(r *fleet.QueryInventoryResult, now time.Time) error {
	nodes := q.nodes()
	slices.SortStableFunc(nodes, func(a, b *fleet.Node) int { return strings.Compare(a.Name, b.Name) })
	r.Hosts = len(nodes)
	r.Unknown = []fleet.UnknownFacts{}

	// These steps add the types that the query depends on indirectly to q.asked.
	if q.asked[patchType] {
		q.asked[summaryType] = true
	}
	q.assessExposure(r)
	if err := q.assessHardening(nodes); err != nil {
		return err
	}

	if err := q.requireFiles(nodes); err != nil {
		return err
	}
	if q.request.ListNodes {
		if err := q.requireValues(); err != nil {
			return err
		}
	}

	types := slices.Sorted(maps.Keys(q.asked))
	needsReports := len(types) > 0 || q.readsReportView() // if not, no host can be unknown
	tracked, err := q.assessPastDay(r, needsReports)
	if err != nil {
		return err
	}

	hosts, err := q.hostStates(types, now, tracked)
	if err != nil {
		return err
	}
	scans, err := q.scans(now)
	if err != nil {
		return err
	}

	for _, n := range nodes {
		host := hosts[n.ID]
		verdict, captured := q.assessHost(n, host, types, scans)
		switch {
		case !needsReports:
		case !host.current || verdict.Problem != "":
			r.Unknown = append(r.Unknown, verdict)
		case r.Captured == 0 || fleet.InstantOf(captured) < r.Captured:
			r.Captured = fleet.InstantOf(captured)
		}
		if q.request.ListNodes {
			r.Nodes = append(r.Nodes, fleet.QueriedNode{InstanceId: n.ID, Name: n.Name, Captured: fleet.InstantOf(captured)})
		}
	}
	return nil
}

// readsReportView reports whether the query read the view "report", which joins on part.host.
func (q *queryRun) readsReportView() bool { return q.reads["part.host"] > 0 }

// assessHost checks a host's data of the queried types. verdict.Problem is "" if it finds no problem.
// captured is when the oldest of that data was collected, in Unix nanoseconds.
func (q *queryRun) assessHost(
	n *fleet.Node, host hostState, types []string, scans map[fleet.NodeID]partState,
) (verdict fleet.UnknownFacts, captured int64) {
	state := host.combine(types)
	if q.readsReportView() && q.at != nil {
		state.Problem, state.code = "the report table has no history", ""
	}
	verdict = fleet.UnknownFacts{InstanceId: n.ID, Name: n.Name, Reported: fleet.InstantOf(host.made)}
	verdict.Problem, verdict.ProblemCode = state.Problem, state.code

	if q.asked[summaryType] {
		scan, ok := scans[n.ID]
		if !ok {
			scan.Problem = "never scanned: run fleet patch scan"
		}
		if q.at == nil && q.request.TooOld != nil && q.request.TooOld(n.ID) {
			scan.Problem, scan.code = fleet.ReasonHostTooOld, fleet.HostTooOld
		}

		// The data is as old as the older of the report and the scan, and has no time without a scan.
		if state.Captured == 0 || scan.Captured < state.Captured {
			state.Captured = scan.Captured
		}
		q.applyPatchProblems(&verdict, host, scan)
	}

	if host.current {
		q.applyDoubts(&verdict)
	}
	return verdict, state.Captured
}

// assessPastDay sets r.NoData and warns about the limits of the history, if the query is about
// a past day. It then returns the first day in the table "seen".
func (q *queryRun) assessPastDay(r *fleet.QueryInventoryResult, needsReports bool) (day, error) {
	if q.at == nil {
		return 0, nil
	}
	first, tracked, err := q.historyStart()
	if err != nil {
		return 0, err
	}

	beforeHistory := needsReports && *q.at < first
	r.NoData = q.hostsOfDay == 0 || beforeHistory
	if r.NoData {
		return tracked, nil
	}

	if needsReports && *q.at < tracked {
		r.Warnings = append(r.Warnings, "an older release recorded this day: hosts that were offline or had a failed collector count with their previous data")
	}
	if q.asked[inventoryspec.AssociationType] {
		r.Warnings = append(r.Warnings, pastAssociations)
	}
	return tracked, nil
}

// applyPatchProblems marks a host as unknown if its patch scan is unusable, or if patching left
// it out of service. The latter replaces any other problem.
func (q *queryRun) applyPatchProblems(u *fleet.UnknownFacts, h hostState, scan partState) {
	hasReported := h.parts != nil
	if hasReported && u.Problem == "" {
		u.Problem, u.ProblemCode = scan.Problem, scan.code
		u.Current = h.current
	}
	if why, code := outOfService(q.request.Store, u.InstanceId, h.current); why != "" && q.at == nil {
		u.Problem, u.ProblemCode = why, code
		u.Current = false
	}
}

// applyDoubts marks a host with a current report as unknown if its associations could not be
// assessed, or if there is a doubt about it.
func (q *queryRun) applyDoubts(u *fleet.UnknownFacts) {
	readsAssociations := q.asked[inventoryspec.AssociationType]
	associationProblem := q.unassessed[u.InstanceId]
	if readsAssociations && associationProblem != "" && u.Problem == "" {
		u.Problem = associationProblem
		u.Current = true
	}

	// A doubt about exposure or hardening also replaces the general problem of an unsupported collector.
	replaceable := u.Problem == "" || storedreason.IsUnsupported(u.Problem)
	if why := q.doubts[u.InstanceId]; why != "" && replaceable {
		u.Problem = why
		u.Current = true
	}
}

// combine returns the oldest capture time and the first problem among the types.
func (h hostState) combine(types []string) partState {
	all := partState{Captured: h.made}
	if h.parts == nil {
		return all // the host has never reported, so it is unknown anyway
	}

	for _, typ := range types {
		p, ok := h.parts[typ]
		if !ok {
			p.Problem, p.code = whyNotReported(typ)
		}
		all.Captured = min(all.Captured, p.Captured)
		if all.Problem == "" {
			all.Problem, all.code = p.Problem, p.code
		}
	}
	return all
}

// whyNotReported explains why a host's report lacks a type.
func whyNotReported(typ string) (string, fleet.ReasonCode) {
	switch {
	case typ == inventoryspec.WindowsUpdateType:
		return inventoryspec.ErrUnsupported.Error() + ": " + typ + " requires Windows and a current agent", ""
	case slices.Contains(newTypes, typ):
		return "the agent is older than 0.4.0" + fleet.ReasonUpgradeAgent, fleet.AgentLacksTable
	case strings.HasPrefix(typ, customPrefix):
		return "the host does not report " + typ, ""
	}
	return "the agent does not report " + typ + fleet.ReasonUpgradeAgent, fleet.AgentLacksTable
}

// hostStates returns the hosts that had reported by the queried day.
func (q *queryRun) hostStates(types []string, now time.Time, tracked day) (map[fleet.NodeID]hostState, error) {
	if q.at != nil {
		return q.pastStates(types, tracked)
	}

	quoted := []string{"NULL"} // with an empty list, SQLite scans all of part for each host
	for _, typ := range types {
		quoted = append(quoted, sqlite3.Quote(typ))
	}

	// The result has a row for each host and type. A host that has none of the types still has one row.
	query := `
		SELECT node_id, made, type, captured, problem
		FROM "all hosts" n
		JOIN host ON id = n.host
		LEFT JOIN part ON part.host = id AND type IN (` + strings.Join(quoted, ", ") + `)`

	hosts := map[fleet.NodeID]hostState{}
	err := q.db.run(query, func(s *sqlite3.Stmt) error {
		id, made := fleet.NodeID(s.ColumnText(0)), s.ColumnInt64(1)
		if _, ok := hosts[id]; !ok {
			fresh := isFresh(q.request.Store, made, now)
			hosts[id] = hostState{made: made, current: fresh && q.request.Online(id), parts: map[string]partState{}}
		}
		typ := s.ColumnText(2)
		hosts[id].parts[typ] = partState{Captured: s.ColumnInt64(3), Problem: s.ColumnText(4)}
		return nil
	})
	return hosts, err
}

// scans returns the end time of each host's patch scan and, if the scan is failed or stale,
// the reason. The result is empty unless the query reads patch data.
func (q *queryRun) scans(now time.Time) (map[fleet.NodeID]partState, error) {
	scans := map[fleet.NodeID]partState{}
	if !q.asked[summaryType] {
		return scans, nil
	}

	// This expression gives the reason why a scan is unusable, or NULL. An older agent, which sends no
	// ScanFormat, mentions a failed refresh only in its notes.
	const whyUnusable = `coalesce("Unknown", Stale, CASE
		WHEN Product IS NULL THEN 'the scan failed' || coalesce(': ' || Problem, '')
		WHEN ScanFormat IS NULL AND instr(Notes, 'the lists of the mirrors are not all fresh') THEN Notes
	END)`
	query := `
		SELECT node, OperationEndTime, ` + whyUnusable + `, ExecutionId,
			MissingCount + FailedCount, Snapshot, SnapshotTime, SnapshotRequested, Product
		FROM has_patch_summary h
		JOIN row_patch_summary USING ("row id")
		JOIN host ON id = "host id"
		WHERE ` + q.dayCondition() + ` AND ` + q.onlyHostsCondition()

	schedules, err := q.doubtfulScanSchedules()
	if err != nil {
		return nil, err
	}

	snapshots := newCurrentSnapshots(q.request.Store)
	err = q.db.run(query, func(s *sqlite3.Stmt) error {
		var (
			id                = fleet.NodeID(s.ColumnText(0))
			endSeconds        = s.ColumnInt64(1)
			problem           = s.ColumnText(2)
			command           = fleet.CommandID(s.ColumnText(3))
			compliant         = s.ColumnInt64(4) == 0
			usedSnapshot      = snapshotID{name: s.ColumnText(5), created: s.ColumnInt64(6)}
			requestedSnapshot = s.ColumnText(7)
			product           = s.ColumnText(8)
		)
		scan := partState{Captured: endSeconds * int64(time.Second), Problem: problem}

		// The fleet's state can show that a scan is out of date, but only for the present.
		if scan.Problem == "" && q.at == nil && compliant {
			scan.doubt(fleet.PatchRunMissed, cmp.Or(
				whyScanSuperseded(q.request.Store, id, command, scan.Captured),
				schedules.whyMissed(id, time.Unix(endSeconds, 0), now),
			))
		}
		if scan.Problem == "" && q.at == nil {
			if usedSnapshot.name == "" {
				scan.doubt(fleet.SnapshotChanged, snapshots.whyOlderThanDefault(id, product, endSeconds))
			} else {
				scan.doubt(fleet.SnapshotChanged, snapshots.whyStale(id, usedSnapshot, requestedSnapshot))
			}
		}
		scans[id] = scan
		return nil
	})
	return scans, err
}

// isFresh reports whether a report is recent enough to describe its host. After a reset of fleet time,
// one from the future is not: its host may have stopped long ago.
func isFresh(store *state.Store, made int64, now time.Time) bool {
	age := now.Sub(time.Unix(0, made))
	if len(store.TimeResets()) > 0 {
		age = age.Abs()
	}
	return age <= maxReportAge
}
