package compliance

// This file is one evaluation of all compliance rules. The result for one rule and host is a finding,
// and a Standing holds one rule's results for all hosts. Only findings that differ from the replicated
// state are committed. To archive a finding is to end it, because its rule or host is gone.

import (
	"context"
	"maps"
	"slices"

	"fleet/node/fleet"
	"fleet/node/operator/patching"
	"fleet/node/spec/findingspec"
	"fleet/node/spec/warning"
)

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
		reportTime, enrolled := r.reported[verdict.ID]
		if enrolled {
			delete(unseen, verdict.ID)
		}

		// A new leader may not have the report that the recorded finding is based on yet. Its
		// older data must not undo that finding.
		if enrolled && reportTime < old.reported {
			finding.Status = findingspec.Unknown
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
