package run

import (
	"context"
	"regexp"
	"slices"
	"strings"

	"fleet/node/api/client"
	"fleet/node/fleet"
	"fleet/node/operator"
	"fleet/node/operator/targets"
	"fleet/node/protocol/sessionwire"
	"fleet/node/ssm"
	"fleet/node/trust/ops"
	"fleet/raftfsm/entry"
)

// Last selects the caller's own newest command, so that they cannot accidentally cancel
// one that another operator sent in the meantime.
const Last = "last"

// prefixSearchLimit is the number of recent commands that are searched for an ID prefix.
const prefixSearchLimit = 200

// IDPrefix matches an abbreviated command ID.
var IDPrefix = regexp.MustCompile(`^[0-9a-f][0-9a-f-]{3,34}$`)

// CheckID rejects text that Find cannot resolve in any fleet.
func CheckID(text string) error {
	if text == Last || IDPrefix.MatchString(text) {
		return nil
	}
	if _, err := fleet.ParseCommandID(text); err != nil {
		return operator.Usagef("%s", err).
			WithHint("list them with: fleet command ls; the first four or more characters of an ID are enough")
	}
	return nil
}

// Kind is the kind of commands that Find searches.
type Kind struct {
	noun, verb, hint string // hint shows how to create the first one
	Filters          []ssm.CommandFilter
}

// SendHint shows how to send a first command.
const SendHint = "fleet run --all -- uname -r"

// The kinds of commands.
var (
	Commands = Kind{noun: "command", verb: "sent", hint: SendHint}
	Sessions = Kind{
		noun:    "session",
		verb:    "opened",
		hint:    "fleet shell HOST",
		Filters: []ssm.CommandFilter{{Key: "DocumentName", Value: sessionwire.Document}},
	}
)

// Find resolves a command ID, a prefix of a recent command's ID (four characters or
// more), or "last", which is the caller's newest command.
func Find(ctx context.Context, api *client.Client, text string, of Kind) (fleet.CommandID, error) {
	if id, err := fleet.ParseCommandID(text); err == nil {
		return id, nil
	}
	switch text {
	case "": // an empty prefix would match all
		return "", operator.Usagef("the %s ID is empty", of.noun).WithHint("list them with: fleet %s ls", of.noun)
	case Last:
		return findOwnNewest(ctx, api, of)
	}

	newest, err := Newest(ctx, api, ssm.ListCommandsRequest{Filters: of.Filters}, prefixSearchLimit)
	if err != nil {
		return "", err
	}
	if len(newest.Commands) == 0 {
		return "", fleet.Errorf(fleet.NotFound, "no %s has run yet", of.noun).WithHint("%s", of.hint)
	}

	var found []string
	for _, cmd := range newest.Commands {
		if strings.HasPrefix(cmd.CommandId, text) {
			found = append(found, cmd.CommandId)
		}
	}

	switch len(found) {
	case 0:
		if len(text) >= listedPrefix && len(newest.Commands) == prefixSearchLimit {
			return findOlder(ctx, api, text, of)
		}
		return "", fleet.Errorf(fleet.NotFound, "none of the newest %d %ss has an ID that starts with %s", len(newest.Commands), of.noun, text).
			WithHint("list them with: fleet %s ls", of.noun)
	case 1:
		return fleet.CommandID(found[0]), nil
	}

	const maxShown = 5
	return "", fleet.Errorf(fleet.Conflict, "%d %ss have an ID that starts with %s", len(found), of.noun, text).
		WithHint("%s", strings.Join(found[:min(len(found), maxShown)], ", "))
}

// findOwnNewest resolves "last". When searching commands it skips sessions: an operator who opens
// a shell to inspect a host and then cancels "last" means the earlier command.
func findOwnNewest(ctx context.Context, api *client.Client, of Kind) (fleet.CommandID, error) {
	own := ssm.CommandFilter{Key: "Operator", Value: string(api.Operator())}
	req := ssm.ListCommandsRequest{MaxResults: 10, Filters: append(slices.Clip(of.Filters), own)}
	for {
		var page ssm.ListCommandsResult
		if err := ops.ListCommands.Call(ctx, api, req, &page); err != nil {
			return "", err
		}
		for _, cmd := range page.Commands {
			if cmd.DocumentName != sessionwire.Document || of.noun == Sessions.noun {
				return fleet.CommandID(cmd.CommandId), nil
			}
		}

		if page.NextToken == "" {
			return "", fleet.Errorf(fleet.NotFound, "%s has not %s any %ss yet", api.Operator(), of.verb, of.noun).
				WithHint("list those of all operators with: fleet %s ls", of.noun)
		}
		req.NextToken = page.NextToken
	}
}

// commandsPage is the page size for listing commands. It is small because each command may
// list all hosts and include a script.
const commandsPage = 20

// Newest lists at most limit commands, newest first.
func Newest(ctx context.Context, api *client.Client, req ssm.ListCommandsRequest, limit int) (*ssm.ListCommandsResult, error) {
	all := &ssm.ListCommandsResult{Commands: []ssm.Command{}}
	for len(all.Commands) < limit {
		req.MaxResults = min(commandsPage, limit-len(all.Commands))
		var page ssm.ListCommandsResult
		if err := ops.ListCommands.Call(ctx, api, req, &page); err != nil {
			return nil, err
		}
		all.Commands = append(all.Commands, page.Commands...)

		if page.NextToken == "" {
			break
		}
		req.NextToken = page.NextToken
	}
	return all, nil
}

// Detail is a command with its invocations.
type Detail struct {
	Command            ssm.Command             `json:"Command"`
	CommandInvocations []ssm.CommandInvocation `json:"CommandInvocations"`
}

// Get returns a command without its invocations.
func Get(ctx context.Context, api *client.Client, id fleet.CommandID) (*ssm.Command, error) {
	var commands ssm.ListCommandsResult
	if err := ops.ListCommands.Call(ctx, api, ssm.ListCommandsRequest{CommandId: string(id)}, &commands); err != nil {
		return nil, err
	}
	if len(commands.Commands) != 1 {
		return nil, fleet.Errorf(fleet.NotFound, "command %s not found", id)
	}
	return &commands.Commands[0], nil
}

// Describe returns a command and its invocations.
func Describe(ctx context.Context, api *client.Client, id fleet.CommandID) (*Detail, error) {
	cmd, err := Get(ctx, api, id)
	if err != nil {
		return nil, err
	}
	all, err := invocations(ctx, api, id)
	if err != nil {
		return nil, err
	}
	return &Detail{*cmd, all}, nil
}

func invocations(ctx context.Context, api *client.Client, id fleet.CommandID, filters ...ssm.CommandFilter) ([]ssm.CommandInvocation, error) {
	req := ssm.ListCommandInvocationsRequest{CommandId: string(id), MaxResults: 50, Filters: filters}
	return operator.List(ctx, api, ops.ListCommandInvocations, &req, &req.NextToken,
		func(p *ssm.ListCommandInvocationsResult) ([]ssm.CommandInvocation, string) {
			return p.CommandInvocations, p.NextToken
		})
}

// Pending returns the names of the hosts that have not accepted a command, or none if it cannot ask.
func Pending(ctx context.Context, api *client.Client, id fleet.CommandID) map[fleet.NodeID]string {
	all, _ := invocations(ctx, api, id, ssm.CommandFilter{Key: "Status", Value: "Pending"})
	names := map[fleet.NodeID]string{}
	for _, i := range all {
		names[fleet.NodeID(i.InstanceId)] = i.InstanceName
	}
	return names
}

// Keep removes the invocations of all other hosts.
func (d *Detail) Keep(nodes []fleet.NodeView) {
	named := targets.NamesByID(nodes)
	d.CommandInvocations = slices.DeleteFunc(d.CommandInvocations, func(i ssm.CommandInvocation) bool {
		_, ok := named[fleet.NodeID(i.InstanceId)]
		return !ok
	})
}

// RemovedTarget returns a command's target that has this name or ID and has left the
// fleet, or nil. now is the host that has the name today, if any.
func RemovedTarget(ctx context.Context, api *client.Client, id fleet.CommandID, name string, now *fleet.NodeView) *fleet.NodeView {
	d, err := Describe(ctx, api, id)
	if err != nil {
		return nil // the caller's original error is more useful
	}

	for _, i := range d.CommandInvocations {
		matches := i.InstanceName == name || i.InstanceId == name
		isCurrent := now != nil && i.InstanceId == string(now.InstanceId)
		if matches && !isCurrent {
			return &fleet.NodeView{InstanceId: fleet.NodeID(i.InstanceId), Name: i.InstanceName}
		}
	}
	return nil
}

// Cancel cancels a command on these hosts, or on all if there are none. It returns once
// the cancellation is committed, before the hosts have stopped. A finished command is no error.
func Cancel(ctx context.Context, api *client.Client, id fleet.CommandID, nodes []fleet.NodeID) error {
	if len(nodes) == 0 {
		return ops.CancelCommand.Call(ctx, api, ssm.CancelCommandRequest{CommandId: string(id)}, nil)
	}

	for part := range slices.Chunk(nodes, entry.MaxInstanceIDs) {
		req := ssm.CancelCommandRequest{CommandId: string(id)}
		req.InstanceIds = operator.Map(part, func(n fleet.NodeID) string { return string(n) })
		if err := ops.CancelCommand.Call(ctx, api, req, nil); err != nil {
			return err
		}
	}
	return nil
}
