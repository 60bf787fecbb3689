package engine

// The SSM operations with which a runbook reads commands and other runs. They show only what the run's
// owner may read. For a command, that can be some of its invocations (its results, one for each host).

import (
	"slices"
	"strconv"
	"strings"

	"fleet/node/command/ssmview"
	"fleet/node/fleet"
	"fleet/node/spec/policy"
	"fleet/node/spec/runbook"
	"fleet/node/ssm"
	"fleet/raftfsm"
	"fleet/raftfsm/entry"
	"fleet/raftfsm/state"
)

// A readCommand is a command with the invocations that a read asks for and may see.
type readCommand struct {
	*fleet.Command
	whole bool // no invocation is hidden from the owner
	rows  []fleet.Invocation
}

// knownHost returns an enrolled or removed host. An unknown host has no labels.
func (r *runbookRun) knownHost(id fleet.NodeID) *fleet.Node {
	if n := r.Node(id); n != nil {
		return n
	}
	if removal := r.Removal(id); removal != nil {
		return &removal.Node
	}
	return &fleet.Node{ID: id}
}

// readableCommand returns the invocations on one host, or on all if host is empty. A hidden
// command is not found.
func (r *runbookRun) readableCommand(command, host string) (*readCommand, error) {
	id, err := fleet.ParseCommandID(strings.TrimSpace(command))
	if err != nil {
		return nil, fleet.Errorf(fleet.Invalid, "CommandId must be the ID of a command, not %.80q", command)
	}

	c := &readCommand{Command: r.Command(id)}
	notFound := fleet.Errorf(fleet.NotFound, "command %s does not exist, or operator %q may not read it", id, r.owner.Name)
	if c.Command == nil {
		return nil, notFound
	}

	c.whole = r.readsAll() || r.SentBy(c.Command, r.owner)
	need := policy.Request{Operation: policy.ReadCommands, Document: c.DocumentName, Account: policy.Account(c.RunAs)}
	readable := r.readableHostFilter(need)
	sees := func(id fleet.NodeID) bool { return c.whole || readable(r.knownHost(id)) }
	if !c.whole && !slices.ContainsFunc(c.Targets, sees) {
		return nil, notFound
	}
	if c.History != nil {
		return nil, fleet.Errorf(fleet.Unavailable, "command %s has been archived, so a runbook cannot verify its results", id)
	}

	if host == "" {
		c.rows = slices.DeleteFunc(r.Invocations(id), func(row fleet.Invocation) bool { return !sees(c.Targets[row.Index]) })
		return c, nil
	}

	target, err := r.resolveInstanceID(host)
	if err != nil {
		return nil, err
	}
	if i, ok := state.TargetIndex(c.Command, target); ok && sees(target) {
		c.rows = []fleet.Invocation{*r.Invocation(id, i)}
	}
	return c, nil
}

// resolveInstanceID returns the ID for a host's name or ID. It does not look up an ID, because a
// removed host still has its results.
func (r *runbookRun) resolveInstanceID(host string) (fleet.NodeID, error) {
	if id, err := fleet.ParseNodeID(strings.TrimSpace(host)); err == nil {
		return id, nil
	}
	n, err := r.readableHost("InstanceId", host)
	if err != nil {
		return "", err
	}
	return n.ID, nil
}

// failUnsigned turns each success that its host has not signed into a failure. The leader writes the
// results to the log, and could otherwise steer a runbook with forged ones.
func (r *runbookRun) failUnsigned(c *readCommand) {
	for i := range c.rows {
		row := &c.rows[i]
		if row.State == fleet.Success && !signedByHost(r.View, c.Command, row) {
			row.State = fleet.Failed
			row.Code = -1
			row.Reason = "the result lacks the host's signature"
		}
	}
}

func (r *runbookRun) listCommands(req *ssm.ListCommandsRequest) (any, error) {
	const allowStageFilter = true
	keep, err := ssmview.CommandFilter(req.Filters, allowStageFilter, nil)
	if err != nil {
		return nil, err
	}

	result := ssm.ListCommandsResult{Commands: []ssm.Command{}}
	c, err := r.readableCommand(req.CommandId, req.InstanceId)
	if err != nil {
		return nil, err
	}
	if req.InstanceId != "" {
		if len(c.rows) == 0 {
			return result, nil
		}
		// InstanceId only selects the command. The counts cover all readable hosts.
		c, err = r.readableCommand(req.CommandId, "")
		if err != nil {
			return nil, err
		}
	}

	// A step may poll this many times while it waits. A running command cannot have the status Success,
	// so the signatures are verified only once it has ended.
	running := slices.ContainsFunc(c.rows, func(row fleet.Invocation) bool { return !row.State.Final() })
	if !running {
		r.failUnsigned(c)
	}

	targets := make([]fleet.NodeID, len(c.rows))
	for i := range c.rows {
		targets[i] = c.Targets[c.rows[i].Index]
	}
	shown := ssmview.Recounted(c.Command, targets, c.rows)
	if !c.whole {
		shown.Selectors = nil // they can name hidden hosts
	}

	viewOf := ssmview.Command
	if r.Features() >= entry.Level9 {
		viewOf = ssmview.RedactedCommand
	}
	if view := viewOf(shown); keep(shown, view.Status) {
		result.Commands = append(result.Commands, view)
	}
	return result, nil
}

func (r *runbookRun) listInvocations(req *ssm.ListCommandInvocationsRequest) (any, error) {
	if req.Details {
		return nil, errNoOutput("Details")
	}
	const allowStageFilter = false
	keep, err := ssmview.CommandFilter(req.Filters, allowStageFilter, nil)
	if err != nil {
		return nil, err
	}

	c, err := r.readableCommand(req.CommandId, req.InstanceId)
	if err != nil {
		return nil, err
	}
	if len(c.rows) > runbook.MaxListed {
		return nil, errTooMany("invocations", "specify InstanceId, or use ListCommands")
	}

	r.failUnsigned(c)
	list := []ssm.CommandInvocation{}
	for i := range c.rows {
		if row := &c.rows[i]; keep(c.Command, row.State.Status()) {
			list = append(list, ssmview.Invocation(c.Command, row, r.knownHost(c.Targets[row.Index]).Name))
		}
	}
	return ssm.ListCommandInvocationsResult{CommandInvocations: list}, nil
}

func errNoOutput(field string) error {
	return fleet.Errorf(fleet.Invalid, "%s is not supported, because reads return no output: use the outputs of the %s step",
		field, runbook.ActionCommand)
}

// invocationOutcome is an invocation result without the output fields, which would otherwise
// suggest that the command printed nothing. Its own fields stay empty, and hide the embedded ones in JSON.
type invocationOutcome struct {
	*ssm.GetCommandInvocationResult
	StandardOutputContent string `json:"StandardOutputContent,omitempty"`
	StandardErrorContent  string `json:"StandardErrorContent,omitempty"`
}

func (r *runbookRun) getInvocation(req *ssm.GetCommandInvocationRequest) (any, error) {
	switch {
	case req.PluginName != "":
		return nil, errNoOutput("PluginName")
	case req.InstanceId == "":
		return nil, fleet.Errorf(fleet.Invalid, "InstanceId is required")
	}

	c, err := r.readableCommand(req.CommandId, req.InstanceId)
	if err != nil {
		return nil, err
	}
	if len(c.rows) == 0 {
		return nil, fleet.Errorf(fleet.NotFound, "command %s was not sent to %.80s", c.ID, req.InstanceId)
	}

	r.failUnsigned(c)
	return invocationOutcome{GetCommandInvocationResult: ssmview.InvocationResult(c.Command, &c.rows[0])}, nil
}

type automationRequest struct {
	AutomationExecutionId string `json:"AutomationExecutionId"`
}

// automationStatus is the part of SSM's AutomationExecution that contains no host's text.
type automationStatus struct {
	AutomationExecutionId       string                `json:"AutomationExecutionId"`
	AutomationExecutionStatus   fleet.ExecutionStatus `json:"AutomationExecutionStatus"`
	DocumentName                string                `json:"DocumentName"`
	DocumentVersion             string                `json:"DocumentVersion"`
	ExecutionStartTime          string                `json:"ExecutionStartTime,omitempty"`
	ExecutionEndTime            string                `json:"ExecutionEndTime,omitempty"`
	ParentAutomationExecutionId string                `json:"ParentAutomationExecutionId,omitempty"`
}

func (r *runbookRun) getAutomation(req *automationRequest) (any, error) {
	e := r.Execution(strings.TrimSpace(req.AutomationExecutionId))
	if e == nil || e.Type != fleet.RunbookType || !raftfsm.ReadsExecution(r.View, r.owner, &e.Execution) {
		return nil, fleet.Errorf(fleet.NotFound, "AutomationExecutionId: run %.80q does not exist, or operator %q may not read it",
			req.AutomationExecutionId, r.owner.Name)
	}

	return map[string]automationStatus{"AutomationExecution": {
		AutomationExecutionId:       e.ID,
		AutomationExecutionStatus:   e.Status,
		DocumentName:                e.Name,
		DocumentVersion:             strconv.FormatUint(uint64(e.Version), 10),
		ExecutionStartTime:          ssm.ISO(e.Started),
		ExecutionEndTime:            ssm.ISO(e.Ended),
		ParentAutomationExecutionId: e.Parent(),
	}}, nil
}
