package compliance

// The leader keeps evaluating all compliance rules. For each rule and host, it compares the result,
// called a finding, with the one in the replicated state, and commits only the differences. Those
// become lines in the audit trail. See transitions.go for how findings are stored.
//
// A Standing holds the results of one rule for all hosts. Besides the stored rules, the patch state
// and each association count as rules. To archive a finding is to end it, because its rule or host
// is gone.

import (
	"context"
	"iter"
	"log/slog"
	"maps"
	"slices"
	"sync/atomic"
	"time"

	"fleet/node/api/client"
	"fleet/node/fleet"
	"fleet/node/lib/sleep"
	"fleet/node/operator/patching"
	"fleet/node/spec/definition"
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

// currentState is passed instead of a past day, to evaluate the latest data.
const currentState = ""

// forEachStanding passes the standing of each rule to take, one at a time to bound memory. It runs no
// query in a fleet without rules, associations, advisories and scans.
//
// hadPatches is set if patch findings are recorded. The patch rule is then evaluated even without
// scans, because the findings of a rule that is left out are archived.
func (m *Monitor) forEachStanding(ctx context.Context, v View, hadPatches bool, take func(*Standing) error) error {
	scanned, err := m.Reports.HasPatchScans(ctx)
	if err != nil {
		return err
	}
	if scanned || hadPatches {
		const keepRows = false // findings need only the summary of a scan
		s, err := evaluatePatches(ctx, m.API, currentState, m.Now(), patching.MaxAge{}, keepRows)
		if err != nil {
			return err
		}
		if err := take(s); err != nil {
			return err
		}
	}

	if hasDefinitions(v, fleet.AssociationType) {
		list, err := Associations(ctx, m.API, currentState)
		if err != nil {
			return err
		}
		if err := takeEach(list, take); err != nil {
			return err
		}
	}
	return m.forEachQueryStanding(ctx, v, take)
}

// forEachQueryStanding is forEachStanding for the rules that are SQL queries: the stored ones, and
// the built-in ones for advisories and hardening scans.
func (m *Monitor) forEachQueryStanding(ctx context.Context, v View, take func(*Standing) error) error {
	hasHardeningScans, err := m.Reports.HasHardeningScans(ctx)
	if err != nil {
		return err
	}
	hasRules := hasHardeningScans || hasDefinitions(v, definition.RuleType) || hasDefinitions(v, fleet.AdvisoriesType)
	if !hasRules {
		return nil
	}

	rules, err := allRules(ctx, m.API, currentState, hasHardeningScans)
	if err != nil {
		return err
	}
	for _, rule := range rules {
		list, err := Rules(ctx, m.API, currentState, []fleet.DefinitionView{rule})
		if err != nil {
			return err
		}
		if err := takeEach(list, take); err != nil {
			return err
		}
	}
	return nil
}

// hasDefinitions reports whether a definition of the type exists and has not been deleted.
func hasDefinitions(v View, typ string) bool {
	const anyPrefix, fromStart, noLimit = "", "", 0
	all := v.Definitions(typ, anyPrefix, fromStart, noLimit)
	return slices.ContainsFunc(all, func(d *fleet.Definition) bool { return !d.Newest().Removed })
}

func takeEach(list []*Standing, take func(*Standing) error) error {
	for _, s := range list {
		if err := take(s); err != nil {
			return err
		}
	}
	return nil
}

// round is one evaluation.
type round struct {
	*Monitor
	view     View
	reported map[fleet.NodeID]int64               // report time of each enrolled host, read before any query
	recorded map[string]map[fleet.NodeID]recorded // committed findings of the rules not yet compared
	room     int                                  // capacity left for new findings; negative if some were dropped
}

func (m *Monitor) newRound() *round {
	r := &round{Monitor: m, view: m.View(), reported: map[fleet.NodeID]int64{}}
	for _, n := range r.view.Nodes() {
		r.reported[n.ID] = m.Reports.Reported(n.ID)
	}
	all, count := recordedFindings(r.view)
	r.recorded = all
	r.room = maxFindings - count
	return r
}

// reserveFinding reports whether another finding fits within maxFindings, and counts it either way.
func (r *round) reserveFinding() bool {
	r.room--
	return !r.hasDroppedFindings()
}

func (r *round) hasDroppedFindings() bool { return r.room < 0 }

// evaluate runs all rules once, commits the changed findings, and updates Last and Warnings.
func (m *Monitor) evaluate(ctx context.Context) error {
	r := m.newRound()
	result := &findingspec.Evaluation{Time: m.Now()}
	hadPatches := len(r.recorded[findingspec.PatchRule]) > 0
	err := m.forEachStanding(ctx, r.view, hadPatches, func(s *Standing) error {
		count, changes := r.compare(s)
		result.Rules = append(result.Rules, count)
		return m.commit(ctx, changes)
	})
	if err != nil {
		return err
	}

	// compare deletes each rule from r.recorded, so the remaining rules no longer exist.
	var removed transitions
	for _, rule := range slices.Sorted(maps.Keys(r.recorded)) {
		const unknownTitle = ""
		removed.archive(r.view, rule, unknownTitle, r.recorded[rule])
	}
	if err := m.commit(ctx, &removed); err != nil {
		return err
	}

	m.last.Store(result)
	if r.hasDroppedFindings() {
		m.warning.Store(new(warning.TooManyFindings.With(maxFindings)))
	} else {
		m.warning.Store(nil)
	}
	return nil
}

func (m *Monitor) commit(ctx context.Context, t *transitions) error {
	for _, notes := range t.entries() {
		if err := m.Commit(ctx, notes); err != nil {
			return err
		}
	}
	return nil
}

// compare counts a rule's hosts by status and collects those whose finding has changed. A host
// with an unknown status keeps its previous finding. compare removes the rule from r.recorded,
// and deducts new findings from r.room.
func (r *round) compare(s *Standing) (findingspec.RuleCount, *transitions) {
	count := findingspec.RuleCount{Rule: s.Rule, Type: findingspec.RuleType(s.Rule), Severity: s.Severity, Failed: s.Problem != ""}
	changes := &transitions{}

	// Hosts are deleted from unseen as they turn up. The rule no longer applies to the rest, or they
	// have left the fleet, so their findings are archived at the end.
	unseen := r.recorded[s.Rule]
	delete(r.recorded, s.Rule)

	for i := range s.Hosts {
		verdict := &s.Hosts[i]
		finding := s.finding(verdict)
		old, hasRecord := unseen[verdict.ID]
		if reportTime, enrolled := r.reported[verdict.ID]; enrolled {
			delete(unseen, verdict.ID)

			// A new leader may not have the report that the recorded finding is based on yet. Its
			// older data must not undo that finding.
			if reportTime < old.reported {
				finding.Status = findingspec.Unknown
			}
		}

		switch {
		case finding.Status == findingspec.Compliant:
			count.Compliant++
		case finding.Status.Violated():
			count.NonCompliant++
		default:
			count.Unknown++

			// A host with incomplete data becomes unknown when its exploited CVEs are fixed. Forget
			// which ones it had, so that they are reported again if they return.
			if s.Rule == ExploitedRule && verdict.Status == patching.Unknown {
				changes.forgetCVEs(verdict.ID, old)
			}
			continue
		}

		if !r.needsRecord(verdict, finding, old) {
			continue
		}
		if !hasRecord && !r.reserveFinding() {
			continue // evaluate warns that findings were dropped
		}
		host := fleet.AuditHost{ID: verdict.ID, Name: verdict.Name}
		changes.add(host, finding, old.status, r.newRecord(host.ID, finding).String())
	}

	changes.archive(r.view, s.Rule, s.Title, unseen)
	return count, changes
}

// newRecord returns the form in which a host's finding is stored.
func (r *round) newRecord(host fleet.NodeID, f *findingspec.Finding) recorded {
	// Cap the report time at now. If the host's clock is ahead, its later reports could otherwise
	// be ignored as older than this one.
	reportTime := min(r.Reports.Reported(host), r.Now().UnixNano())
	return recorded{status: f.Status, severity: f.Severity, digest: digest(f), reported: reportTime}
}

// needsRecord reports whether a host's finding f must be committed in place of old, which is zero
// if the host has none.
func (r *round) needsRecord(v *Verdict, f *findingspec.Finding, old recorded) bool {
	reported, enrolled := r.reported[v.ID]
	switch {
	case !enrolled:
		return false // the query returned a name that matches no host
	case reported == 0 && v.Reason != "":
		return false // no inventory yet, so a rule that requires a package would flag the host wrongly
	case f.Status == findingspec.Compliant && !old.status.Violated():
		return false // there is no violation to resolve
	}
	return f.Status != old.status || digest(f) != old.digest
}
