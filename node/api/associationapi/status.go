package associationapi

// This file computes the status of an association on each host. An association is a desired state:
// a document or runbook that is applied to all hosts that match its targets.
//
// A version of an association becomes active when its rollout passes. Hosts then apply it on their
// own, and report the result in their inventory. Such a report may be old, or about another
// revision: another version, or the same one with other parameter values or documents. It counts
// only if it is current and about the active revision. A success also requires that revision's
// inputs to be current (inputs.go). Otherwise the status is unknown.

import (
	"cmp"
	"context"
	"fmt"
	"slices"
	"time"

	"fleet/node/api/clusterview"
	"fleet/node/api/scope"
	"fleet/node/command/engine"
	"fleet/node/feature/coverage"
	"fleet/node/feature/inventorydb"
	"fleet/node/fleet"
	"fleet/node/spec/association"
	"fleet/raftfsm/state"
)

// evidence holds the host data from which one request computes association statuses.
type evidence struct {
	scope       *scope.Scope
	inventoryDB *inventorydb.DB
	fleetTime   func() time.Time

	nodes    []*fleet.Node // the hosts to assess, sorted by ID
	liveness *clusterview.View
	eligible []fleet.NodeID            // hosts that store the Raft log but do not vote
	active   map[string]*engine.Active // by association name
	gaps     map[fleet.NodeID]string   // why a host's reports may not be current, or ""
}

func (h *Handlers) loadEvidence(ctx context.Context, sc *scope.Scope, nodes []*fleet.Node) (_ *evidence, err error) {
	if h.InventoryDB == nil {
		return nil, fleet.Errorf(fleet.Unavailable, "this host does not store inventory")
	}

	e := &evidence{
		scope:       sc,
		inventoryDB: h.InventoryDB,
		fleetTime:   h.FleetTime,
		nodes:       nodes,
		active:      map[string]*engine.Active{},
	}
	if e.liveness, err = h.Cluster.Fetch(ctx); err != nil {
		return nil, err
	}
	if e.eligible, err = h.StateWriter.Eligible(ctx); err != nil {
		return nil, err
	}

	catalog, err := h.Catalog(ctx)
	if err != nil {
		return nil, err
	}
	for _, a := range catalog.Active {
		e.active[a.Name] = a
	}

	e.gaps, err = h.InventoryDB.AssociationGaps(ctx)
	return e, err
}

// unavailableReason returns why a host cannot run or report associations, or "".
func (e *evidence) unavailableReason(id fleet.NodeID) string {
	switch {
	case e.liveness.Ping(id) != fleet.PingOnline:
		return "the host is offline"
	case !e.liveness.Seen[id].Associations:
		return fleet.ReasonHostTooOld
	}
	return ""
}

// assess calls each for every host that an association targets, in ID order. If no version is
// active, it uses the targets of the newest one.
func (e *evidence) assess(ctx context.Context, d *fleet.Definition, each func(*inventorydb.AssociationState)) error {
	reports, err := e.reports(ctx, d.Name)
	if err != nil {
		return err
	}

	want := e.expectation(d)
	exclusionReason := e.exclusionReasons(d)
	staleInputs := e.staleReason(d.Name)
	staleReads := e.staleReadReasons(d.Name)
	failedHosts := e.strandedHosts(d)

	for _, n := range e.nodes {
		// A host that matches the targets but is outside the owner's roles is listed with that reason.
		report, reported := reports[n.ID]
		stranded := reported && isStranded(report)
		exclusion := ""
		if !want.selects(n) && !stranded {
			exclusion = exclusionReason(n)
			if exclusion == "" {
				continue // not a target
			}
		}
		unavailable := e.unavailableReason(n.ID)

		// The first case that applies decides. A report counts only if no other case does.
		row := unknownState(d.Name, n, want.severity, report)
		row.Outdated = reported && want.active != nil && report.Revision != want.active.Revision
		switch {
		case stranded:
			markStranded(&row.AssociationHost, report)
		case exclusion != "":
			row.Reason = exclusion
		case unavailable == "" && slices.Contains(failedHosts, n.ID):
			row.Status = fleet.SyncFailed
			row.Reason = "the last rollout failed on this host, and there is no active version to go back to"
		case want.obstacle != "":
			// The lack of an active version is an obstacle too, so want.active is not nil below.
			row.Reason = want.obstacle
		case unavailable != "":
			row.Reason = unavailable
		case e.gaps[n.ID] != "":
			row.Reason = e.gaps[n.ID]
		case !reported && want.active.Association.Runbook != "":
			row.Reason = "the last rollout has no run of the runbook for this host"
		case !reported:
			row.Reason = "the host has not reported it yet"
		default:
			row.Status, row.Reason = statusFromReport(report, want.active, cmp.Or(staleInputs, staleReads(report.Parameters)))
			row.Tolerated = report.Tolerated && row.Status == fleet.SyncFailed
		}
		each(&row)
	}
	return ctx.Err()
}

// unknownState returns a host's state with the details of its last report, but an unknown status.
// r is zero if the host has not reported.
func unknownState(name string, n *fleet.Node, severity string, r inventorydb.AssociationReport) inventorydb.AssociationState {
	return inventorydb.AssociationState{
		Revision:   r.Revision,
		Parameters: r.Parameters,
		Severity:   severity,
		AssociationHost: fleet.AssociationHost{
			Name:           name,
			InstanceId:     n.ID,
			Host:           n.Name,
			Status:         fleet.SyncUnknown,
			Reported:       r.Status,
			Version:        r.Version,
			Since:          r.Since,
			Changes:        r.Changes,
			Captured:       r.Captured,
			LastCorrected:  r.LastCorrected,
			Corrections:    r.Corrections,
			RecurringDrift: r.Corrections >= fleet.RecurringDrift,
		},
	}
}

// statusFromReport returns what a host's report proves about the active revision. stale describes
// the inputs of the reported run that have changed since, or is "".
func statusFromReport(r inventorydb.AssociationReport, active *engine.Active, stale string) (status fleet.SyncStatus, reason string) {
	succeeded := r.Status == fleet.SyncInSync || r.Status == fleet.SyncCorrected
	onlyRedescribed := r.Version < active.Version && r.Revision == active.Revision // such an edit keeps the revision
	switch {
	case r.Version != active.Version && !onlyRedescribed:
		return fleet.SyncUnknown, fmt.Sprintf("the host reports version %d, but version %d is active", r.Version, active.Version)
	case r.Revision != active.Revision:
		return fleet.SyncUnknown, "the host reports other parameter values or documents than the active ones"
	case r.Status == fleet.SyncUnknown && onlyUpdatesSSMAgent(active.Association):
		return fleet.SyncInSync, "there is no SSM Agent to update; upgrade fleet with: fleet upgrade"
	case r.Status == fleet.SyncUnknown:
		return fleet.SyncUnknown, cmp.Or(r.Reason, "the host reports no result")
	case succeeded && stale != "":
		return fleet.SyncUnknown, stale
	}
	return r.Status, r.Reason
}

// strandedHosts returns the hosts that failed in the last rollout, if no version is active. They
// stay as it left them, perhaps drained, and do not report on the association.
func (e *evidence) strandedHosts(d *fleet.Definition) []fleet.NodeID {
	rollouts := e.scope.Store.Rollouts(d.Name)
	if e.active[d.Name] != nil || rollouts.Open != nil || rollouts.Last == nil {
		return nil
	}

	last := rollouts.Last
	ofNewestVersion := last.Source == d.Newest().Index
	if last.Status != fleet.ExecutionFailed || !ofNewestVersion {
		return nil
	}
	return last.Hosts.Failed
}

// exclusionReasons returns a function that explains why an association skips a host that matches
// its targets: it runs with its owner's permissions, and their roles may not cover that host. The
// function returns "" for any other host.
func (e *evidence) exclusionReasons(d *fleet.Definition) func(*fleet.Node) string {
	v := e.scope.Store.View
	version := d.Newest()
	if active := e.active[d.Name]; active != nil {
		version = cmp.Or(d.Version(active.Version), version)
	}

	// Only an owner who is limited by roles can exclude hosts. For any other, parts stays empty.
	var parts engine.Parts
	if owner := v.Owner(state.OwnerName(version), version.Stamp); owner != nil && owner.Limited() {
		// The error is why the version cannot run, which is reported separately.
		parts, _, _ = engine.Outlook(v, d, version, engine.Input{Eligible: e.eligible})
	}

	return func(n *fleet.Node) string {
		switch parts.Reach(n) {
		case engine.Unmatched, engine.Covered:
			return ""
		default:
			return "the association leaves it out: " + coverage.OutsideRoles(state.OwnerName(version))
		}
	}
}

// AssessAll calls each for every association and host that the caller may read.
func (h *Handlers) AssessAll(ctx context.Context, sc *scope.Scope, each func(*inventorydb.AssociationState)) error {
	all, err := sc.Definitions(fleet.AssociationType, "")
	if err != nil {
		return err
	}
	if len(all) == 0 {
		return nil
	}

	e, err := h.loadEvidence(ctx, sc, sc.Nodes())
	if err != nil {
		return err
	}

	for _, d := range all {
		if err := e.assess(ctx, d, each); err != nil {
			return err
		}
	}
	return nil
}

// expectation is what an association expects of all hosts alike.
type expectation struct {
	active   *engine.Active         // nil if no version is active
	selects  func(*fleet.Node) bool // reports whether a host should apply the association
	severity string
	obstacle string // why no host can have a result, or ""; always set if active is nil
}

// expectation describes the active version of an association, or else the newest one.
func (e *evidence) expectation(d *fleet.Definition) expectation {
	v := e.scope.Store.View
	version := d.Newest()

	var pauseReason string
	if v.Paused(d.Type, d.Name) {
		pauseReason = "the association is paused"
	} else if v.PausedSince() != 0 { // all automation in the fleet is paused
		pauseReason = engine.ErrPaused.Error()
	}

	if active := e.active[d.Name]; active != nil {
		return expectation{
			active:   active,
			selects:  active.Selector(v),
			severity: active.Severity,
			obstacle: cmp.Or(pauseReason, active.Problem),
		}
	}

	// No version is active, so describe what the newest one would target.
	a, err := association.Parse(v.DefinedContent(version.Content))
	if err != nil {
		anyHost := func(*fleet.Node) bool { return true } // the targets are unknown
		return expectation{selects: anyHost, severity: "UNSPECIFIED", obstacle: "this voter cannot read the association"}
	}

	why := "the last rollout did not pass"
	if v.Rollouts(d.Name).Open != nil {
		why = "the rollout is in progress"
	} else if engine.NeedsRollout(v, d.Name) {
		why = "the rollout has not started"
	}

	owner := v.Owner(state.OwnerName(version), version.Stamp)
	return expectation{
		selects:  engine.IntendedHostFilter(v, a, owner, e.eligible),
		severity: association.Severity(a),
		obstacle: cmp.Or(pauseReason, "no version is active: "+why),
	}
}
