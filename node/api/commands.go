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

// commandsAfter is all commands, newest first, after the one named.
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
	size, err := pageSize(req.MaxResults, 1, commandsPage)
	if err != nil {
		return nil, err
	}
	keep, err := ssmview.CommandFilter(req.Filters, true)
	if err != nil {
		return nil, err
	}
	var node fleet.NodeID
	if req.InstanceId != "" {
		if node, err = c.scope.parseInstance(req.InstanceId); err != nil {
			return nil, err
		}
	}
	after, err := pageKey(req.NextToken)
	if err != nil {
		return nil, err
	}
	commands := commandsAfter(store, fleet.CommandID(after))
	if req.CommandId != "" {
		p, err := c.scope.findCommand(req.CommandId)
		if err != nil {
			return nil, err
		}
		commands = func(yield func(*fleet.Command) bool) { yield(p.cmd) }
	}
	// Reducing a command can read an archive, so the filters that need no counts come first.
	matches, err := ssmview.CommandFilter(slices.DeleteFunc(req.Filters, func(f ssm.CommandFilter) bool { return f.Key == "Status" || f.Key == "ExecutionStage" }), false)
	if err != nil {
		return nil, err
	}
	result := &ssm.ListCommandsResult{Commands: []ssm.Command{}}
	listed := 0
	for stored := range commands {
		if _, ok := state.TargetIndex(stored, node); node != "" && !ok || !matches(stored, "") {
			continue
		}
		p := c.scope.portionOf(stored)
		if p == nil || node != "" && !p.has(node) {
			continue
		}
		cmd, lost := c.reduced(ctx, p)
		status, _ := cmd.Status()
		if lost != nil {
			if status = ""; req.CommandId != "" || ctx.Err() != nil {
				return nil, lost
			}
		}
		if !keep(cmd, status) {
			continue
		}
		if n := len(result.Commands); n == size || listed > maxListedTargets {
			result.NextToken = pageToken(result.Commands[n-1].CommandId)
			break
		}
		view := ssmview.Command(cmd)
		if lost != nil {
			view.Status, view.StatusDetails = "", ""
		}
		if req.CommandId != "" && (!p.hidesTargets() || cmd.Count(fleet.Cancelled, fleet.CancelPending, fleet.CancelInProgress) > 0) {
			view.CancelledBy = cancelledBy(store, cmd.ID)
		}
		result.Commands = append(result.Commands, view)
		for _, t := range view.Targets {
			listed += len(t.Values)
		}
	}
	return result, nil
}

// maxListedTargets ends a page of commands early, before their host IDs overflow a response.
const maxListedTargets = 200_000

// cancelledBy is who had hosts leave a command, by what they signed.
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

// findCommand parses an ID and finds its command. A hidden command is not found.
func (s *scope) findCommand(text string) (*portion, error) {
	id, err := fleet.ParseCommandID(text)
	if err != nil {
		return nil, fleet.CodeErrorf(fleet.Invalid, ssm.InvalidCommandId, "%v", err)
	}
	p := s.portionOf(s.store.Command(id))
	if p == nil {
		return nil, fleet.CodeErrorf(fleet.NotFound, ssm.InvalidCommandId, "command %s not found", id).
			WithHint("list them with: fleet command ls")
	}
	return p, nil
}

// parseInstance parses the ID of a node that is, or was, of the fleet: what ran
// on a host can be read when it is gone.
func (s *scope) parseInstance(text string) (fleet.NodeID, error) {
	id, err := fleet.ParseNodeID(text)
	if err != nil {
		return "", fleet.CodeErrorf(fleet.Invalid, ssm.InvalidInstanceId, "%v", err)
	}
	if !s.sees(id) {
		return "", s.noHost(text)
	}
	if s.store.Node(id) == nil && s.store.Removal(id) == nil {
		return "", fleet.CodeErrorf(fleet.NotFound, ssm.InvalidInstanceId, "host %s not found", id).
			WithHint("list them with: fleet node ls")
	}
	return id, nil
}

// position is where a list of invocations goes on: after this target of this
// command.
type position struct {
	command fleet.CommandID
	index   uint32
	node    fleet.NodeID // replaces index for a limited caller, to whom it would reveal hidden targets
}

func (p position) token(byNode bool) string {
	if byNode {
		return pageToken(fmt.Sprintf("%s/%s", p.command, p.node))
	}
	return pageToken(fmt.Sprintf("%s/%d", p.command, p.index))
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
	key, err := pageKey(token)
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
	size, err := pageSize(req.MaxResults, 1, commandsPage)
	if err != nil {
		return nil, err
	}
	keep, err := ssmview.CommandFilter(req.Filters, false)
	if err != nil {
		return nil, err
	}
	from, err := parsePosition(req.NextToken, !c.scope.all)
	if err != nil {
		return nil, err
	}
	// What is sealed is not read for nothing.
	may := func(cmd *fleet.Command) bool {
		for s, n := range cmd.Counts {
			if n > 0 && keep(cmd, fleet.InvocationState(s).Status()) {
				return true
			}
		}
		return false
	}
	rows, err := c.invocations(ctx, store, req.CommandId, req.InstanceId, from, may)
	if err != nil {
		return nil, err
	}
	var kept []row
	result := &ssm.ListCommandInvocationsResult{CommandInvocations: []ssm.CommandInvocation{}}
	for r := range rows {
		if r.lost != nil && req.CommandId != "" {
			return nil, r.lost
		}
		if !keep(r.cmd, r.status()) {
			continue
		}
		if len(kept) == size {
			last := kept[size-1]
			result.NextToken = position{last.cmd.ID, last.inv.Index, last.node()}.token(!c.scope.all)
			break
		}
		kept = append(kept, r)
	}
	var details []fetched
	if req.Details {
		details = c.details(ctx, kept)
	}
	for i, r := range kept {
		view := invocationView(store, r)
		if details != nil {
			c.addPlugins(ctx, &view, r, details[i])
		}
		result.CommandInvocations = append(result.CommandInvocations, view)
	}
	return result, nil
}

// row is one target of one command.
type row struct {
	cmd  *fleet.Command
	inv  *fleet.Invocation
	lost error // what became of it is sealed and cannot be read: inv has its place alone
}

// status is SSM's; empty when it is not known.
func (r row) status() string {
	if r.lost != nil {
		return ""
	}
	return r.inv.State.Status()
}

// invocation is the row of one target, sealed or not; nil if there is none.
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

// invocations goes through the targets of one command or of all, newest first,
// of one node or of all, after a position. It leaves out commands that may does
// not accept.
func (c *call) invocations(ctx context.Context, store *state.Store, command, instance string, from *position,
	may func(*fleet.Command) bool) (iter.Seq[row], error) {
	var node fleet.NodeID
	var err error
	if instance != "" {
		if node, err = c.scope.parseInstance(instance); err != nil {
			return nil, err
		}
	}
	var commands iter.Seq[*fleet.Command]
	if command != "" {
		p, err := c.scope.findCommand(command)
		if err != nil {
			return nil, err
		}
		commands = func(yield func(*fleet.Command) bool) { yield(p.cmd) }
	} else {
		commands = func(yield func(*fleet.Command) bool) {
			if from == nil {
				commandsAfter(store, "")(yield)
				return
			}
			// The command of the position may have more targets to give.
			if cmd := store.Command(from.command); cmd != nil && !yield(cmd) {
				return
			}
			commandsAfter(store, from.command)(yield)
		}
	}
	return func(yield func(row) bool) {
		for cmd := range commands {
			if !may(cmd) {
				continue
			}
			p := c.scope.portionOf(cmd)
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
				if p.hidesTargets() && !p.has(cmd.Targets[i]) {
					continue
				}
				inv, lost := c.invocation(ctx, store, cmd, i)
				if lost != nil {
					inv = &fleet.Invocation{Index: i}
				}
				if inv != nil && !yield(row{cmd, inv, lost}) {
					return
				}
			}
		}
	}, nil
}

func invocationView(store *state.Store, r row) ssm.CommandInvocation {
	v := ssmview.Invocation(r.cmd, r.inv, nameOf(store, r.node()))
	if r.lost != nil {
		v.Status, v.StatusDetails, v.TraceOutput = "", "", outputError(r.lost)
	}
	return v
}

// fetched is the details of one invocation or why there are none.
type fetched struct {
	detail *runcmd.Detail
	err    error
}

// details fetches those of all rows, a few at a time.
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
		stdout, _, err := c.streamText(ctx, r.node(), &step.Stdout, ssm.MaxPluginOutput)
		stderr, _, err2 := c.streamText(ctx, r.node(), &step.Stderr, ssm.MaxPluginOutput)
		output := joinOutput(stdout, stderr)
		if err != nil || err2 != nil {
			output = outputError(cmp.Or(err, err2))
		}
		v.CommandPlugins = append(v.CommandPlugins, ssm.CommandPlugin{
			Name: step.Name, Status: step.State.Status(), StatusDetails: step.State.Details(), ResponseCode: int(step.Code),
			ResponseStartDateTime: ssm.TimeOf(step.Started), ResponseFinishDateTime: ssm.TimeOf(step.Ended), Output: output,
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
			result.StandardErrorContent = r.inv.Reason // nothing ran that could say more
		}
		return result, nil
	}
	step, err := findStep(detail, req.PluginName)
	if err != nil {
		return nil, err
	}
	result.PluginName, result.ResponseCode = step.Name, int(step.Code)
	result.Status, result.StatusDetails = step.State.Status(), step.State.Details()
	result.ExecutionStartDateTime, result.ExecutionEndDateTime = ssm.ISO(step.Started), ssm.ISO(step.Ended)
	result.ExecutionElapsedTime = ssmview.Elapsed(step.Started, step.Ended)
	if result.StandardOutputContent, err = c.cutText(ctx, r.node(), &step.Stdout, ssm.MaxStandardOutput); err != nil {
		return nil, err
	}
	if result.StandardErrorContent, err = c.cutText(ctx, r.node(), &step.Stderr, ssm.MaxStandardError); err != nil {
		return nil, err
	}
	if step.State == fleet.Failed && step.Code == -1 && result.StandardErrorContent == "" { // the step could not start
		result.StandardErrorContent = step.Reason
	}
	return result, nil
}

// findInvocation finds one target; all ways of not finding it are SSM's
// InvocationDoesNotExist, on which clients wait and ask again.
func (c *call) findInvocation(ctx context.Context, store *state.Store, command, instance string) (row, error) {
	id, err := fleet.ParseCommandID(command)
	if err != nil {
		return row{}, fleet.CodeErrorf(fleet.Invalid, ssm.InvalidCommandId, "%v", err)
	}
	node, err := fleet.ParseNodeID(instance)
	if err != nil {
		return row{}, fleet.CodeErrorf(fleet.Invalid, ssm.InvalidInstanceId, "%v", err)
	}
	if p := c.scope.portionOf(store.Command(id)); p != nil && p.has(node) {
		i, _ := state.TargetIndex(p.cmd, node)
		inv, err := c.invocation(ctx, store, p.cmd, i)
		if err != nil {
			return row{}, err
		}
		if inv != nil {
			return row{cmd: p.cmd, inv: inv}, nil
		}
	}
	return row{}, fleet.CodeErrorf(fleet.NotFound, ssm.InvocationDoesNotExist, "command %s was not sent to %s", id, node)
}
