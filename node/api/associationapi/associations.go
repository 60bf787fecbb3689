package associationapi

// An association is a configuration that hosts keep applying. A new version is pending until its
// rollout starts, and becomes the active version if that succeeds. The status of each host is
// computed per request, from its reports and heartbeats. The type evidence holds that data.

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"slices"
	"strings"

	"fleet/node/api/apicall"
	"fleet/node/api/executionapi"
	"fleet/node/api/paging"
	"fleet/node/api/scope"
	"fleet/node/command/engine"
	"fleet/node/feature/inventorydb"
	"fleet/node/fleet"
	"fleet/node/peer/rpc"
	"fleet/node/spec/association"
	"fleet/node/spec/policy"
	"fleet/raftfsm/state"
)

const (
	// AssociationsPage is the number of associations on a full page.
	AssociationsPage = 50

	// DefaultHostsPage is the default of Handlers.HostsPage: about 12,000 rows without text.
	DefaultHostsPage = 6 << 20

	// Limits on what a host returns. The RPC limits the size of the output.
	maxRuns       = 50
	maxRunChanges = 200
)

// DescribeAssociations lists the visible associations, with their hosts counted by status.
func (h *Handlers) DescribeAssociations(ctx context.Context, c *apicall.Call, _ *state.Store,
	req *fleet.DescribeAssociationsRequest) (*fleet.DescribeAssociationsResult, error) {
	all, err := c.Scope.Definitions(fleet.AssociationType, req.Name)
	if err != nil {
		return nil, err
	}

	page, next, err := paging.Of(all, func(d *fleet.Definition) string { return d.Name }, req.NextToken, AssociationsPage)
	result := &fleet.DescribeAssociationsResult{Associations: []fleet.AssociationView{}, NextToken: next}
	if err != nil {
		return result, err
	}
	if len(page) == 0 {
		return result, nil
	}

	e, err := h.loadEvidence(ctx, c.Scope, c.Scope.Nodes())
	if err != nil {
		return nil, err
	}
	for _, d := range page {
		view := e.view(d)
		count := func(host *inventorydb.AssociationState) { view.Hosts.Add(&host.AssociationHost) }
		if err := e.assess(ctx, d, count); err != nil {
			return nil, err
		}
		result.Associations = append(result.Associations, view)
	}
	return result, nil
}

// view describes an association, without its hosts.
func (e *evidence) view(d *fleet.Definition) fleet.AssociationView {
	v := e.scope.Store.View
	version := d.Newest()
	view := fleet.AssociationView{
		Name:     d.Name,
		Version:  version.N,
		Owner:    state.OwnerName(version),
		Modified: fleet.InstantOf(version.Stamp),
		Paused:   v.Paused(d.Type, d.Name),
		Pending:  engine.NeedsRollout(v, d.Name),
	}
	if a, err := association.Parse(v.DefinedContent(version.Content)); err == nil {
		view.Description = a.Description
		view.Document = scope.AssociationDocument(a)
		view.Severity = association.Severity(a)
		view.Schedule = a.Schedule
		view.ScheduleTimezone = a.ScheduleTimezone
		view.ScheduleOffset = a.ScheduleOffset
		view.Mode = a.Mode
		view.IsRunbook = a.Runbook != ""
		view.RunByVoters = association.RunByVoters(a)
		if !view.Pending && engine.IsDeferred(v, d.Name, a) {
			view.Deferred = association.NextRunText(a, e.liveness.Now)
		}
	}

	if rollout := rolloutToShow(v, d.Name); rollout != nil {
		view.Rollout = new(executionapi.View(e.scope, rollout))
	}
	addRolloutTimes(&view, v, d)

	// Hosts apply the active version, so its problem takes precedence over that of the newest one.
	problem := e.newestProblem(d, view.Pending)
	if active := e.active[d.Name]; active != nil {
		view.ActiveVersion = active.Version
		problem = cmp.Or(active.Err, problem)
	}
	if problem != nil {
		view.Problem = problem.Error()
		view.Remedy = policy.TemplateRemedy(problem)
		view.AutomationPaused = errors.Is(problem, engine.ErrPaused)
	}
	if errors.Is(problem, engine.ErrWaiting) {
		view.ProblemCode = fleet.NoCanary
	}
	return view
}

// rolloutToShow returns an association's running rollout, or else its last one. It returns nil if
// there is none, or if the rollout has ended and its version no longer exists.
func rolloutToShow(v state.View, name string) *state.Execution {
	rollouts := v.Rollouts(name)
	rollout := cmp.Or(rollouts.Open, rollouts.Last)
	if rollout == nil {
		return nil
	}
	if !rollout.Open() && v.SourceOf(&rollout.Execution) == nil {
		return nil
	}
	return rollout
}

// addRolloutTimes sets the times of an association's last rollout and of its last successful one.
func addRolloutTimes(view *fleet.AssociationView, v state.View, d *fleet.Definition) {
	versions := versionsSinceCreation(d)
	for _, rollout := range v.ExecutionsOf(d.Type, d.Name) {
		ofRemoved := len(versions) < len(d.Versions) && rollout.Source < versions[0].Index
		if ofRemoved || len(rollout.Steps) == 0 {
			continue
		}

		started := fleet.InstantOf(rollout.Started)
		view.LastRollout = max(view.LastRollout, started)
		if rollout.Status == fleet.ExecutionSuccess {
			view.LastSuccessfulRollout = max(view.LastSuccessfulRollout, started)
		}
	}
}

// versionsSinceCreation omits the versions of a removed association of the same name.
func versionsSinceCreation(d *fleet.Definition) []fleet.DefinitionVersion {
	for i := range slices.Backward(d.Versions) {
		if d.Versions[i].Removed {
			return d.Versions[i+1:]
		}
	}
	return d.Versions
}

// newestProblem returns why the newest version of an association cannot run or, if it is pending,
// why its rollout cannot start.
func (e *evidence) newestProblem(d *fleet.Definition, pending bool) error {
	v := e.scope.Store.View
	stamp := e.fleetTime().UnixNano()
	if err := engine.AssociationProblem(v, d.Newest(), stamp); err != nil {
		return err
	}
	if v.PausedSince() != 0 {
		return engine.ErrPaused
	}
	if !pending {
		return nil
	}

	return engine.StartProblem(v, engine.Input{
		Association: d.Name,
		Time:        e.liveness.Now.UnixNano(),
		Stamp:       stamp,
		Eligible:    e.eligible,
		Offline:     func(id fleet.NodeID) bool { return e.unavailableReason(id) != "" },
	})
}

// DescribeAssociationHosts lists the status of the visible associations on each visible host.
func (h *Handlers) DescribeAssociationHosts(ctx context.Context, c *apicall.Call, _ *state.Store,
	req *fleet.DescribeAssociationHostsRequest) (*fleet.DescribeAssociationHostsResult, error) {
	all, err := c.Scope.Definitions(fleet.AssociationType, req.Name)
	if err != nil {
		return nil, err
	}
	after, err := paging.Key(req.NextToken)
	if err != nil {
		return nil, err
	}

	nodes := c.Scope.Nodes()
	if req.InstanceId != "" {
		n, err := c.Scope.EnrolledHost(req.InstanceId)
		if err != nil {
			return nil, err
		}
		nodes = []*fleet.Node{n}
	}

	page := newHostPage(after, h.HostsPage)
	if len(all) == 0 {
		return &page.result, nil
	}
	e, err := h.loadEvidence(ctx, c.Scope, nodes)
	if err != nil {
		return nil, err
	}

	for _, d := range all {
		if d.Name < page.afterName || page.full() {
			continue
		}
		if err := e.assess(ctx, d, page.add); err != nil {
			return nil, err
		}
	}
	return &page.result, nil
}

// hostPage collects one page of DescribeAssociationHosts. A page is limited in bytes. Its token is
// the association and host of its last row.
type hostPage struct {
	afterName, afterID string // the last row of the previous page
	room               int    // in bytes
	result             fleet.DescribeAssociationHostsResult
}

func newHostPage(after string, size int) *hostPage {
	p := &hostPage{room: size}
	p.afterName, p.afterID, _ = strings.Cut(after, " ")
	p.result.Hosts = []fleet.AssociationHost{} // never null in JSON
	return p
}

func (p *hostPage) full() bool { return p.room < 0 }

// add appends a row, unless it belongs to another page.
func (p *hostPage) add(row *inventorydb.AssociationState) {
	onEarlierPage := row.Name == p.afterName && string(row.InstanceId) <= p.afterID
	if p.full() || onEarlierPage {
		return
	}

	p.result.Hosts = append(p.result.Hosts, row.AssociationHost)
	p.room -= maxRowSize(&row.AssociationHost)
	if p.full() {
		p.result.NextToken = paging.Token(row.Name + " " + string(row.InstanceId))
	}
}

// maxRowSize bounds the size of a row in JSON, where a byte of text can take six.
func maxRowSize(host *fleet.AssociationHost) int {
	const fixedSize = 400 // the keys, and the values of bounded length
	return fixedSize + len(host.Name) + len(host.Host) + 6*(len(host.Reason)+len(host.Changes))
}

// DescribeAssociationRuns asks a host for its recent runs of an association.
func (h *Handlers) DescribeAssociationRuns(ctx context.Context, c *apicall.Call, _ *state.Store,
	req *fleet.DescribeAssociationRunsRequest) (*fleet.DescribeAssociationRunsResult, error) {
	if req.Name == "" || req.InstanceId == "" {
		return nil, fleet.Errorf(fleet.Invalid, "Name and InstanceId are required")
	}
	d, err := findAssociation(c.Scope, req.Name)
	if err != nil {
		return nil, err
	}

	n, err := c.Scope.EnrolledHost(req.InstanceId)
	if err != nil {
		return nil, err
	}
	if !c.Scope.SeesRuns(req.Name, d.Newest().N, n.ID) {
		return nil, c.Scope.Outside(fmt.Sprintf("the output of association %q on host %q", req.Name, n.Name), policy.ReadCommands)
	}

	liveness, err := h.Cluster.Fetch(ctx)
	if err != nil {
		return nil, err
	}
	e := &evidence{liveness: liveness} // unavailableReason needs no other field

	// These errors are of kind Conflict, because clients would retry Unavailable on other voters,
	// which would not help.
	if why := e.unavailableReason(n.ID); why != "" {
		return nil, fleet.Errorf(fleet.Conflict, "cannot read the runs on %s: %s", n.Name, why)
	}
	resp, err := h.Runs(ctx, n.ID, &rpc.RunsRequest{Name: req.Name})
	if err != nil {
		return nil, fleet.Errorf(fleet.Conflict, "cannot read the runs on %s: %s", n.Name, inventorydb.HostText(err.Error()))
	}

	result := &fleet.DescribeAssociationRunsResult{Runs: []fleet.AssociationRun{}, Next: fleet.InstantOf(max(resp.Next, 0))}
	for _, run := range resp.Runs[:min(len(resp.Runs), maxRuns)] {
		sanitizeRun(&run)
		if !c.Scope.ReadsRunOutput(req.Name, run.Version, n.ID) {
			hideOutput(&run)
		}
		result.Runs = append(result.Runs, run)
	}
	return result, nil
}

// hideOutput removes from a run what it printed, and the texts that can quote that.
func hideOutput(run *fleet.AssociationRun) {
	run.OutputHidden = true
	run.Output = fleet.WhyOutputIsHidden
	run.Reason = scope.HideRunReason(run.Status, run.Reason)
	if len(run.Changes) > 0 {
		run.Changes = []string{fleet.HiddenOutput}
	}
}

// findAssociation returns a visible association. name must not be empty, which would match all.
func findAssociation(sc *scope.Scope, name string) (*fleet.Definition, error) {
	found, err := sc.Definitions(fleet.AssociationType, name)
	if err != nil {
		return nil, err
	}
	if len(found) == 0 {
		return nil, fleet.Errorf(fleet.NotFound, "association %.140q not found", name).
			WithHint("list associations with: fleet state ls")
	}
	return found[0], nil
}

// sanitizeRun cleans and bounds a run that a host reported, which is untrusted input.
func sanitizeRun(run *fleet.AssociationRun) {
	run.CommandId = fleet.CommandID(inventorydb.HostText(string(run.CommandId)))
	run.Status = inventorydb.KnownStatus(run.Status)
	run.Reason = inventorydb.HostText(run.Reason)
	run.Changes = run.Changes[:min(len(run.Changes), maxRunChanges)]
	for i, change := range run.Changes {
		run.Changes[i] = inventorydb.HostText(change)
	}
}
