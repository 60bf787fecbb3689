package api

import (
	"cmp"
	"context"
	"fmt"
	"iter"
	"slices"
	"strconv"
	"strings"
	"sync"

	"fleet/node/api/paging"
	"fleet/node/api/scope"
	"fleet/node/command/runcmd"
	"fleet/node/command/ssmview"
	"fleet/node/fleet"
	"fleet/node/identity"
	"fleet/node/ssm"
	"fleet/raftfsm/entry"
	"fleet/raftfsm/state"
)

const (
	commandsPage   = 50
	commandsBatch  = 100 // rows read from the state at a time
	detailsAtATime = 8
)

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

func listCommands(ctx context.Context, c *call, store *state.Store, req *ssm.ListCommandsRequest) (*ssm.ListCommandsResult, error) {
	size, err := paging.Size(req.MaxResults, 1, commandsPage)
	if err != nil {
		return nil, err
	}
	keep, err := ssmview.CommandFilter(req.Filters, true, store.CommandPeople)
	if err != nil {
		return nil, err
	}
	var node fleet.NodeID
	if req.InstanceId != "" {
		if node, err = c.scope.ParseInstance(req.InstanceId); err != nil {
			return nil, err
		}
	}

	after, err := paging.Key(req.NextToken)
	if err != nil {
		return nil, err
	}
	commands := commandsAfter(store, fleet.CommandID(after))
	if req.CommandId != "" {
		p, err := c.scope.FindCommand(req.CommandId)
		if err != nil {
			return nil, err
		}
		commands = slices.Values([]*fleet.Command{p.Command})
	}

	// c.reduced may have to read an archive, so apply the filters that need no counts first.
	needsCounts := func(f ssm.CommandFilter) bool { return f.Key == "Status" || f.Key == "ExecutionStage" }
	matches, err := ssmview.CommandFilter(slices.DeleteFunc(req.Filters, needsCounts), false, store.CommandPeople)
	if err != nil {
		return nil, err
	}

	result := &ssm.ListCommandsResult{Commands: []ssm.Command{}}
	listed := 0
	for stored := range commands {
		if _, targeted := state.TargetIndex(stored, node); node != "" && !targeted {
			continue
		}
		if !matches(stored, "") {
			continue
		}
		p := c.scope.PortionOf(stored)
		if p == nil {
			continue
		}
		if node != "" && !p.Has(node) {
			continue
		}

		cmd, archiveErr := c.reduced(ctx, p)
		status, _ := cmd.Status()
		if archiveErr != nil {
			if req.CommandId != "" || ctx.Err() != nil {
				return nil, archiveErr
			}
			// One unreadable archive does not fail a list. That command has no status.
			status = ""
		}
		if !keep(cmd, status) {
			continue
		}

		if n := len(result.Commands); n == size || listed > maxListedTargets {
			result.NextToken = paging.Token(result.Commands[n-1].CommandId)
			break
		}

		view := ssmview.Command(cmd)
		view.Person = string(store.CommandPerson(cmd))
		if archiveErr != nil {
			view.Status, view.StatusDetails = "", ""
		}
		if req.CommandId != "" && showsCancellation(p, cmd) {
			view.CancelledBy = cancelledBy(store, cmd.ID)
		}
		result.Commands = append(result.Commands, view)
		for _, t := range view.Targets {
			listed += len(t.Values)
		}
	}
	return result, nil
}

// showsCancellation reports whether the caller may learn who canceled a command. A caller who sees
// only some targets may if one of those was canceled. reduced has the counts of those targets.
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
		if r.Kind != entry.KindCancelCommand || !strings.HasPrefix(r.Object, string(id)+"/") {
			continue
		}
		if p, err := identity.ParseProof(r.Proof); err == nil && !slices.Contains(all, string(p.Operator)) {
			all = append(all, string(p.Operator))
		}
	}
	return all
}

// position is a pagination cursor for invocations: the last command and target returned.
type position struct {
	command fleet.CommandID
	index   uint32
	node    fleet.NodeID // used for limited callers, because index would reveal hidden targets
}

func (p position) token(byNode bool) string {
	if byNode {
		return paging.Token(fmt.Sprintf("%s/%s", p.command, p.node))
	}
	return paging.Token(fmt.Sprintf("%s/%d", p.command, p.index))
}

// next returns the index of the first target after the position.
func (p position) next(cmd *fleet.Command) uint32 {
	if p.node == "" {
		return p.index + 1
	}
	i, found := state.TargetIndex(cmd, p.node)
	if found {
		i++
	}
	return i
}

func parsePosition(token string, byNode bool) (*position, error) {
	key, err := paging.Key(token)
	if err != nil || key == "" {
		return nil, err
	}

	command, index, ok := strings.Cut(key, "/")
	if node, err := fleet.ParseNodeID(index); err == nil {
		return &position{command: fleet.CommandID(command), node: node}, nil
	}
	n, err := strconv.ParseUint(index, 10, 32)
	if !ok || err != nil || byNode {
		return nil, fleet.CodeErrorf(fleet.Invalid, ssm.InvalidNextToken, "invalid NextToken")
	}
	return &position{command: fleet.CommandID(command), index: uint32(n)}, nil
}

func listCommandInvocations(ctx context.Context, c *call, store *state.Store,
	req *ssm.ListCommandInvocationsRequest) (*ssm.ListCommandInvocationsResult, error) {
	size, err := paging.Size(req.MaxResults, 1, commandsPage)
	if err != nil {
		return nil, err
	}
	keep, err := ssmview.CommandFilter(req.Filters, false, store.CommandPeople)
	if err != nil {
		return nil, err
	}
	byNode := !c.scope.All
	from, err := parsePosition(req.NextToken, byNode)
	if err != nil {
		return nil, err
	}

	// Check the counts first, to avoid reading archives that cannot match.
	mayMatch := func(cmd *fleet.Command) bool {
		for s, n := range cmd.Counts {
			if n > 0 && keep(cmd, fleet.InvocationState(s).Status()) {
				return true
			}
		}
		return false
	}
	rows, err := c.invocations(ctx, store, req.CommandId, req.InstanceId, from, mayMatch)
	if err != nil {
		return nil, err
	}

	var kept []row
	result := &ssm.ListCommandInvocationsResult{CommandInvocations: []ssm.CommandInvocation{}}
	for r := range rows {
		if r.archiveErr != nil && req.CommandId != "" {
			return nil, r.archiveErr
		}
		if !keep(r.cmd, r.status()) {
			continue
		}
		if len(kept) == size {
			last := kept[size-1]
			end := position{command: last.cmd.ID, index: last.inv.Index, node: last.node()}
			result.NextToken = end.token(byNode)
			break
		}
		kept = append(kept, r)
	}

	var details []fetched
	if req.Details {
		details = c.details(ctx, kept)
	}
	for i, r := range kept {
		view := c.invocationView(store, r)
		if details != nil {
			c.addPlugins(ctx, &view, r, details[i])
		}
		result.CommandInvocations = append(result.CommandInvocations, view)
	}
	return result, nil
}

// row is one target of one command.
type row struct {
	cmd        *fleet.Command
	inv        *fleet.Invocation
	archiveErr error // set if the archived result cannot be read; inv then has only its Index
}

// status returns the SSM status, or "" if it is unknown.
func (r row) status() string {
	if r.archiveErr != nil {
		return ""
	}
	return r.inv.State.Status()
}

// invocation returns one target's invocation, from the state or the archive, or nil if there is none.
func (c *call) invocation(ctx context.Context, store *state.Store, cmd *fleet.Command, index uint32) (*fleet.Invocation, error) {
	if cmd.History == nil {
		return store.Invocation(cmd.ID, index), nil
	}
	rows, err := c.cfg.Control.History(ctx, cmd)
	if err != nil {
		return nil, err
	}
	return &rows[index], nil
}

func (r row) node() fleet.NodeID { return r.cmd.Targets[r.inv.Index] }

// commandsFrom iterates over commands, newest first, starting at a cursor, which may be nil.
func commandsFrom(store *state.Store, from *position) iter.Seq[*fleet.Command] {
	if from == nil {
		return commandsAfter(store, "")
	}
	return func(yield func(*fleet.Command) bool) {
		// The cursor's command may have targets left.
		if cmd := store.Command(from.command); cmd != nil && !yield(cmd) {
			return
		}
		commandsAfter(store, from.command)(yield)
	}
}

// invocations iterates over invocations, newest command first, starting after from. command
// and instance are optional filters. It skips commands for which mayMatch returns false.
func (c *call) invocations(ctx context.Context, store *state.Store, command, instance string, from *position,
	mayMatch func(*fleet.Command) bool) (iter.Seq[row], error) {
	var node fleet.NodeID
	var err error
	if instance != "" {
		if node, err = c.scope.ParseInstance(instance); err != nil {
			return nil, err
		}
	}

	commands := commandsFrom(store, from)
	if command != "" {
		p, err := c.scope.FindCommand(command)
		if err != nil {
			return nil, err
		}
		commands = slices.Values([]*fleet.Command{p.Command})
	}

	return func(yield func(row) bool) {
		for cmd := range commands {
			if !mayMatch(cmd) {
				continue
			}
			p := c.scope.PortionOf(cmd)
			if p == nil {
				continue
			}

			first, end := uint32(0), uint32(len(cmd.Targets))
			if from != nil && cmd.ID == from.command {
				first = from.next(cmd)
			}
			if node != "" {
				i, ok := state.TargetIndex(cmd, node)
				if !ok || i < first {
					continue
				}
				first, end = i, i+1
			}

			for i := first; i < end; i++ {
				if p.HidesTargets() && !p.Has(cmd.Targets[i]) {
					continue
				}
				inv, archiveErr := c.invocation(ctx, store, cmd, i)
				if archiveErr != nil {
					inv = &fleet.Invocation{Index: i}
				}
				if inv != nil && !yield(row{cmd, inv, archiveErr}) {
					return
				}
			}
		}
	}, nil
}

func (c *call) invocationView(store *state.Store, r row) ssm.CommandInvocation {
	v := ssmview.Invocation(r.cmd, r.inv, nameOf(store, r.node()))
	if r.archiveErr != nil {
		v.Status, v.StatusDetails = "", ""
		v.TraceOutput = outputError(r.archiveErr)
		return v
	}

	// Only the leader's record explains a host that was held back.
	if reason := statusReason(c.scope, store, r); reason != r.inv.Reason {
		v.TraceOutput = reason
	}
	return v
}

// fetched is the result of fetching one invocation's details.
type fetched struct {
	detail *runcmd.Detail
	err    error
}

// details fetches the details of all rows with bounded concurrency.
func (c *call) details(ctx context.Context, rows []row) []fetched {
	all := make([]fetched, len(rows))
	slots := make(chan struct{}, detailsAtATime)
	var wg sync.WaitGroup
	for i, r := range rows {
		if r.inv.Detail.IsZero() {
			continue
		}
		slots <- struct{}{}
		wg.Go(func() {
			defer func() { <-slots }()
			all[i].detail, all[i].err = c.cfg.Control.Detail(ctx, r.cmd, r.inv)
		})
	}
	wg.Wait()
	return all
}

// addPlugins adds the status and output of each step to v. SSM calls steps plugins.
func (c *call) addPlugins(ctx context.Context, v *ssm.CommandInvocation, r row, f fetched) {
	if f.err != nil {
		v.TraceOutput = strings.TrimSpace(v.TraceOutput + "\n" + outputError(f.err))
		return
	}
	if f.detail == nil {
		return
	}

	for i := range f.detail.Steps {
		step := &f.detail.Steps[i]
		// Read one more than the limit, so that joinOutput sees that stdout was cut.
		stdout, _, stdoutErr := c.streamText(ctx, r.node(), &step.Stdout, ssm.MaxPluginOutput+1)
		stderr, _, stderrErr := c.streamText(ctx, r.node(), &step.Stderr, ssm.MaxPluginOutput)
		output := joinOutput(stdout, stderr)
		if err := cmp.Or(stdoutErr, stderrErr); err != nil {
			output = outputError(err)
		}

		v.CommandPlugins = append(v.CommandPlugins, ssm.CommandPlugin{
			Name:                   step.Name,
			Status:                 step.State.Status(),
			StatusDetails:          step.State.Details(),
			ResponseCode:           int(step.Code),
			ResponseStartDateTime:  ssm.TimeOf(step.Started),
			ResponseFinishDateTime: ssm.TimeOf(step.Ended),
			Output:                 output,
		})
	}
}

func getCommandInvocation(ctx context.Context, c *call, store *state.Store,
	req *ssm.GetCommandInvocationRequest) (*ssm.GetCommandInvocationResult, error) {
	r, err := c.findInvocation(ctx, store, req.CommandId, req.InstanceId)
	if err != nil {
		return nil, err
	}
	result := ssmview.InvocationResult(r.cmd, r.inv)
	result.PluginName = req.PluginName

	detail, err := c.cfg.Control.Detail(ctx, r.cmd, r.inv)
	if err != nil {
		return nil, err
	}
	if detail == nil || len(detail.Steps) == 0 {
		if r.inv.State.Final() {
			result.StandardErrorContent = r.inv.Reason // no step ran, so there is no stderr
		}
		return result, nil
	}

	step, err := findStep(detail, req.PluginName)
	if err != nil {
		return nil, err
	}
	result.PluginName = step.Name
	result.ResponseCode = int(step.Code)
	result.Status = step.State.Status()
	result.StatusDetails = step.State.Details()
	result.ExecutionStartDateTime = ssm.ISO(step.Started)
	result.ExecutionEndDateTime = ssm.ISO(step.Ended)
	result.ExecutionElapsedTime = ssmview.Elapsed(step.Started, step.Ended)

	if result.StandardOutputContent, err = c.cutText(ctx, r.node(), &step.Stdout, ssm.MaxStandardOutput); err != nil {
		return nil, err
	}
	if result.StandardErrorContent, err = c.cutText(ctx, r.node(), &step.Stderr, ssm.MaxStandardError); err != nil {
		return nil, err
	}

	failedToStart := step.State == fleet.Failed && step.Code == -1
	if failedToStart && result.StandardErrorContent == "" {
		result.StandardErrorContent = step.Reason
	}
	return result, nil
}

// findInvocation looks up one invocation. Every not-found case returns SSM's
// InvocationDoesNotExist, which clients retry.
func (c *call) findInvocation(ctx context.Context, store *state.Store, command, instance string) (row, error) {
	id, err := fleet.ParseCommandID(command)
	if err != nil {
		return row{}, fleet.CodeErrorf(fleet.Invalid, ssm.InvalidCommandId, "%v", err)
	}
	node, err := fleet.ParseNodeID(instance)
	if err != nil {
		return row{}, fleet.CodeErrorf(fleet.Invalid, ssm.InvalidInstanceId, "%v", err)
	}

	if p := c.scope.PortionOf(store.Command(id)); p != nil && p.Has(node) {
		i, _ := state.TargetIndex(p.Command, node)
		inv, err := c.invocation(ctx, store, p.Command, i)
		if err != nil {
			return row{}, err
		}
		if inv != nil {
			return row{cmd: p.Command, inv: inv}, nil
		}
	}
	return row{}, fleet.CodeErrorf(fleet.NotFound, ssm.InvocationDoesNotExist, "command %s was not sent to %s", id, node)
}

// rows returns the invocations of the visible targets.
func (c *call) rows(ctx context.Context, store *state.Store, p *scope.Portion) ([]fleet.Invocation, error) {
	if p.Command.History == nil {
		return p.VisibleRows(store.Invocations(p.Command.ID)), nil
	}
	archived, err := c.cfg.Control.History(ctx, p.Command)
	if err != nil {
		return nil, err
	}
	return p.VisibleRows(archived), nil
}

// reduced returns the command as the caller sees it. If its archived invocations cannot
// be read, it returns the command without counts, and the error.
func (c *call) reduced(ctx context.Context, p *scope.Portion) (_ *fleet.Command, err error) {
	if p.Whole {
		return p.Command, nil
	}
	var rows []fleet.Invocation
	if p.HidesTargets() {
		rows, err = c.rows(ctx, c.scope.Store, p)
	}
	return c.scope.Reduced(p, rows), err
}

// openCommands counts the commands that have not ended on a visible target.
func (c *call) openCommands(ctx context.Context) (n int) {
	for _, cmd := range c.scope.Store.OpenCommands() {
		p := c.scope.PortionOf(cmd)
		if p == nil {
			continue
		}
		shown, _ := c.reduced(ctx, p) // only ended commands are archived, so it cannot fail
		if shown.Open() {
			n++
		}
	}
	return n
}
