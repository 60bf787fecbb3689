package commandapi

import (
	"context"
	"iter"
	"slices"
	"strings"

	"fleet/node/api/apicall"
	"fleet/node/api/paging"
	"fleet/node/api/scope"
	"fleet/node/command/ssmview"
	"fleet/node/document"
	"fleet/node/fleet"
	"fleet/node/identity"
	"fleet/node/lib/wire"
	"fleet/node/ssm"
	"fleet/raftfsm/entry"
	"fleet/raftfsm/state"
)

const (
	commandsPage   = 50
	commandsBatch  = 100 // rows read from the state at a time
	detailsAtATime = 8
)

// unknownStatus stands for a command's status before it is computed, or if it cannot be.
const unknownStatus = ""

// commandsAfter iterates over commands, newest first, starting after the given one.
func commandsAfter(store *state.Store, after fleet.CommandID) iter.Seq[*fleet.Command] {
	return func(yield func(*fleet.Command) bool) {
		for {
			batch := store.Commands(commandsBatch, after)
			for _, cmd := range batch {
				if !yield(cmd) {
					return
				}
				after = cmd.ID
			}
			if len(batch) < commandsBatch {
				return
			}
		}
	}
}

// ListCommands lists commands, newest first, each reduced to its visible targets.
//
// A caller whose roles cover only some targets must learn nothing about the others, so the counts
// and status of such a command are computed again from the visible results. If the command has
// been archived, those results are no longer in the state, and reading them can be slow or fail.
func (h *Handlers) ListCommands(ctx context.Context, c *apicall.Call, store *state.Store,
	req *ssm.ListCommandsRequest) (*ssm.ListCommandsResult, error) {
	size, err := paging.Size(req.MaxResults, 1, commandsPage)
	if err != nil {
		return nil, err
	}
	const withStages, withoutStages = true, false // whether an ExecutionStage filter is accepted
	peopleOf := c.Scope.CommandPeople(req.Filters)
	matchesAllFilters, err := ssmview.CommandFilter(req.Filters, withStages, peopleOf)
	if err != nil {
		return nil, err
	}
	var node fleet.NodeID
	if req.InstanceId != "" {
		if node, err = c.Scope.ParseInstance(req.InstanceId); err != nil {
			return nil, err
		}
	}

	commands, err := candidateCommands(c.Scope, store, req)
	if err != nil {
		return nil, err
	}

	// h.commandForCaller may have to read an archive, so apply the filters that need no counts first.
	needsCounts := func(f ssm.CommandFilter) bool { return f.Key == "Status" || f.Key == "ExecutionStage" }
	cheapFilters := slices.DeleteFunc(req.Filters, needsCounts)
	matchesCheapFilters, err := ssmview.CommandFilter(cheapFilters, withoutStages, peopleOf)
	if err != nil {
		return nil, err
	}

	result := &ssm.ListCommandsResult{Commands: []ssm.Command{}}
	listedTargets := 0
	singleCommand := req.CommandId != ""
	for p := range visibleCommands(c.Scope, commands, node, matchesCheapFilters) {
		cmd, archiveErr := h.commandForCaller(ctx, c.Scope, p)
		if archiveErr != nil && (singleCommand || ctx.Err() != nil) {
			return nil, archiveErr
		}

		// One unreadable archive does not fail a list. That command is listed without a status.
		status := unknownStatus
		if archiveErr == nil {
			status, _ = cmd.Status()
		}
		if !matchesAllFilters(cmd, status) {
			continue
		}

		// A full page ends only at the next match, so that the last page has no token.
		if n := len(result.Commands); n == size || listedTargets > maxListedTargets {
			result.NextToken = paging.Token(result.Commands[n-1].CommandId)
			break
		}

		view := viewForCaller(c, cmd, singleCommand)
		view.Person = string(store.CommandPerson(cmd))
		addReserved(&view, cmd, document.DryRunOnly, document.ReleaseDrain)
		if singleCommand {
			addReserved(&view, cmd, document.Input) // too large for a list
		}
		if archiveErr != nil {
			view.Status, view.StatusDetails = unknownStatus, unknownStatus
		}
		if singleCommand && showsCancellation(p, cmd) {
			view.CancelledBy = cancelledBy(store, cmd.ID)
		}
		result.Commands = append(result.Commands, view)
		for _, t := range view.Targets {
			listedTargets += len(t.Values)
		}
	}
	return result, nil
}

// candidateCommands yields the command that req names, or else all commands after its page token.
func candidateCommands(sc *scope.Scope, store *state.Store, req *ssm.ListCommandsRequest) (iter.Seq[*fleet.Command], error) {
	after, err := paging.Key(req.NextToken)
	if err != nil {
		return nil, err
	}
	if req.CommandId == "" {
		return commandsAfter(store, fleet.CommandID(after)), nil
	}

	p, err := sc.FindCommand(req.CommandId)
	if err != nil {
		return nil, err
	}
	return slices.Values([]*fleet.Command{p.Command}), nil
}

// visibleCommands iterates over the visible part of each command that matches. If node is set, it
// has to be one of the visible targets. matches is called without a status.
func visibleCommands(sc *scope.Scope, commands iter.Seq[*fleet.Command], node fleet.NodeID,
	matches func(cmd *fleet.Command, status string) bool) iter.Seq[*scope.Portion] {
	return func(yield func(*scope.Portion) bool) {
		for cmd := range commands {
			// PortionOf may have to test every target, so the cheaper tests come first.
			if _, targeted := state.TargetIndex(cmd, node); node != "" && !targeted {
				continue
			}
			if !matches(cmd, unknownStatus) {
				continue
			}

			p := sc.PortionOf(cmd)
			if p == nil {
				continue
			}
			if node != "" && !p.Has(node) {
				continue
			}
			if !yield(p) {
				return
			}
		}
	}
}

// showsCancellation reports whether the caller may learn who canceled a command. If some targets are
// hidden, at least one visible target must have been canceled. reduced counts only the visible targets.
func showsCancellation(p *scope.Portion, reduced *fleet.Command) bool {
	if !p.HidesTargets() {
		return true
	}
	return reduced.Count(fleet.Cancelled, fleet.CancelPending, fleet.CancelInProgress) > 0
}

// maxListedTargets ends a page of commands early, before their host IDs overflow a response.
const maxListedTargets = 200_000

// cancelledBy returns the operators who signed a cancellation of the command.
func cancelledBy(store *state.Store, id fleet.CommandID) []string {
	var all []string
	for _, r := range store.Requests() {
		// The object of a cancellation starts with the ID of its command and a slash.
		if r.Kind != entry.KindCancelCommand || !strings.HasPrefix(r.Object, string(id)+"/") {
			continue
		}
		if p, err := identity.ParseProof(r.Proof); err == nil && !slices.Contains(all, string(p.Operator)) {
			all = append(all, string(p.Operator))
		}
	}
	return all
}

// rows returns the invocations of the visible targets.
func (h *Handlers) rows(ctx context.Context, store *state.Store, p *scope.Portion) ([]fleet.Invocation, error) {
	if p.Command.History == nil {
		return p.VisibleRows(store.Invocations(p.Command.ID)), nil
	}
	archived, err := h.StateWriter.History(ctx, p.Command)
	if err != nil {
		return nil, err
	}
	return p.VisibleRows(archived), nil
}

// commandForCaller returns the command as the caller sees it. If its archived invocations cannot
// be read, it returns the command without counts, and the error.
func (h *Handlers) commandForCaller(ctx context.Context, sc *scope.Scope, p *scope.Portion) (_ *fleet.Command, err error) {
	if p.Whole {
		return p.Command, nil
	}
	var rows []fleet.Invocation
	if p.HidesTargets() {
		rows, err = h.rows(ctx, sc.Store, p)
	}
	return sc.Reduced(p, rows), err
}

// OpenCommands counts the commands that have not ended on a visible target.
func (h *Handlers) OpenCommands(ctx context.Context, sc *scope.Scope) (n int) {
	for _, cmd := range sc.Store.OpenCommands() {
		p := sc.PortionOf(cmd)
		if p == nil {
			continue
		}
		shown, _ := h.commandForCaller(ctx, sc, p) // only ended commands are archived, so it cannot fail
		if shown.Open() {
			n++
		}
	}
	return n
}

// addReserved shows reserved parameters. It is for those without which a client that repeats the command
// would do something else, such as apply what was a dry run.
func addReserved(view *ssm.Command, cmd *fleet.Command, names ...string) {
	var parameters wire.StringMap
	if wire.Unmarshal(cmd.Parameters, &parameters) != nil {
		return // it has none
	}
	for _, name := range names {
		if values, set := parameters[name]; set {
			if view.Parameters == nil {
				view.Parameters = map[string][]string{}
			}
			view.Parameters[name] = values
		}
	}
}
