package executionapi

import (
	"context"

	"fleet/node/api/apicall"
	"fleet/node/api/paging"
	"fleet/node/api/scope"
	"fleet/node/command/engine"
	"fleet/node/document"
	"fleet/node/fleet"
	"fleet/node/spec/definition"
	"fleet/node/spec/runbook"
	"fleet/raftfsm"
	"fleet/raftfsm/state"
)

const runbooksPage = 50

// DescribeRunbooks lists the visible runbooks, each with its last run.
func (h *Handlers) DescribeRunbooks(_ context.Context, c *apicall.Call, store *state.Store,
	req *fleet.DescribeRunbooksRequest) (*fleet.DescribeRunbooksResult, error) {
	all, err := c.Scope.Definitions(fleet.RunbookType, req.Name)
	if err != nil {
		return nil, err
	}

	page, next, err := paging.Of(all, func(d *fleet.Definition) string { return d.Name }, req.NextToken, runbooksPage)
	result := &fleet.DescribeRunbooksResult{Runbooks: []fleet.RunbookView{}, NextToken: next}
	if err != nil {
		return result, err
	}

	for _, d := range page {
		result.Runbooks = append(result.Runbooks, h.runbookView(c.Scope, store.View, d))
	}
	return result, nil
}

func (h *Handlers) runbookView(sc *scope.Scope, v state.View, d *fleet.Definition) fleet.RunbookView {
	version := d.Select("") // the default version
	view := fleet.RunbookView{
		Name:      d.Name,
		Version:   version.N,
		Modified:  fleet.InstantOf(version.Stamp),
		Owner:     state.OwnerName(version),
		Delegated: raftfsm.Delegates(v, d.Name, version.N),
		Paused:    v.Paused(d.Type, d.Name),
		Host:      version.Attributes[runbook.HostAttribute],
	}

	// The attribute is a host's ID. If possible, show the name of that host, or of its replacement.
	if id := v.Successor(fleet.NodeID(view.Host)); v.Node(id) != nil && sc.Sees(id) {
		view.Host = v.Node(id).Name
	}
	if err := h.addRunbookContent(sc, v, &view, version); err != nil {
		view.Problem = err.Error()
	}

	if last := lastVisibleRun(sc, v, d); last != nil {
		view.Last = new(View(sc, last))
		view.Last.Steps = []fleet.StepView{} // a listing has only the summary
	}
	return view
}

// lastVisibleRun returns the newest run of a runbook that the caller may read, or nil. A run that
// was started by another run of the same runbook is only a part of that one, and does not count.
func lastVisibleRun(sc *scope.Scope, v state.View, d *fleet.Definition) *state.Execution {
	var last *state.Execution
	for _, e := range v.ExecutionsOf(d.Type, d.Name) {
		parent := v.Execution(e.Parent())
		ownChild := parent != nil && parent.Type == d.Type && parent.Name == d.Name
		if ownChild || !sc.SeesExecution(e) {
			continue
		}
		if last == nil || e.Created > last.Created {
			last = e
		}
	}
	return last
}

// addRunbookContent fills in the fields that come from the parsed runbook. It returns the first
// reason why the runbook cannot run.
func (h *Handlers) addRunbookContent(sc *scope.Scope, v state.View, view *fleet.RunbookView,
	version *fleet.DefinitionVersion) error {
	book, err := engine.Runbook(v, version)
	if err != nil {
		return err
	}
	view.Description = book.Description
	view.Steps = len(book.Steps)
	view.Triggers = len(book.Triggers)

	// A run normally has the permissions of the operator who starts it. It has those of the runbook's
	// owner if a trigger starts it, or if the runbook is delegated: owned by a service account.
	now := h.FleetTime().UnixNano()
	runsAsOwner := view.Delegated || view.Triggers > 0
	if runsAsOwner {
		if err := engine.RunbookProblem(v, view.Name, version, now); err != nil {
			return err
		}
	}
	if view.Triggers > 0 {
		// Point out the triggers whose events the owner may not read.
		if owner, err := v.ActiveOwner(version, now); err == nil {
			view.Notes = scope.New(sc.Store, owner).UnreadableTriggers(book.Triggers)
		}
	}

	// A delegated runbook is pinned to exact versions of what it refers to. Those can outlive the
	// version labels in its text, which missingReference would report as missing.
	if view.Delegated {
		return nil
	}
	return missingReference(v, book)
}

// missingReference reports the first document or child runbook that no longer exists.
func missingReference(v state.View, book *runbook.Runbook) error {
	for _, ref := range book.References() {
		name, selector := fleet.CutSelector(document.NameOf(ref.Name))
		if ref.Type != fleet.RunbookType && definition.BuiltIn(name) {
			continue
		}
		if _, err := v.FindVersion(ref.Type, name, selector); err != nil {
			return err
		}
	}
	return nil
}
