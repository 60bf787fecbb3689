package ssmcommands

import (
	"context"
	"slices"
	"strings"
	"time"

	"fleet/node/fleet"
	"fleet/node/gateway/call"
	"fleet/node/gateway/listing"
	"fleet/node/gateway/model"
	"fleet/node/gateway/runspec"
	"fleet/node/gateway/shapes"
	"fleet/node/lib/awsjson"
	"fleet/node/operator"
	"fleet/node/operator/run"
	"fleet/node/spec/definition"
	"fleet/node/spec/notification"
	"fleet/node/spec/tagkey"
	"fleet/node/ssm"
	"fleet/node/trust/ops"
	"fleet/raftfsm/entry"
)

// commandsAtOnce is how many commands are fetched per request. A command can be 192 KiB, and
// the voters' response must stay within its size limit.
const commandsAtOnce = 20

// commandDetails maps each StatusDetails value that SSM's Status filter accepts to the
// corresponding Status.
var commandDetails = map[string]string{
	"DeliveryTimedOut": "TimedOut", "ExecutionTimedOut": "TimedOut", "Delayed": "Pending",
	"AccessDenied": "Failed", "Incomplete": "Failed", "InvalidPlatform": "Failed", "LimitExceeded": "Failed",
	"NoInstancesInTag": "Failed", "Terminated": "Failed", "Undeliverable": "Failed",
}

// A commandQuery holds the filters of a list request, split between the voters and the gateway.
type commandQuery struct {
	filters []ssm.CommandFilter // applied by the voters
	details []string            // applied by the gateway; StatusDetails must equal every entry
	id      string              // the CommandId, if any
}

func commandQueryOf(id string, filters []model.CommandFilter) (*commandQuery, error) {
	q := &commandQuery{id: id}
	for _, f := range filters {
		switch {
		case f.Key == "Status" && commandDetails[f.Value] != "":
			q.details = append(q.details, f.Value)
			f.Value = commandDetails[f.Value]
		case f.Key == "Status" && !slices.Contains(run.Statuses, f.Value):
			return nil, awsjson.Invalidf("unknown value %q of the filter Status", f.Value)
		case f.Key == "InvokedAfter" || f.Key == "InvokedBefore":
			if at, err := time.Parse(time.RFC3339, f.Value); err == nil { // the voters report invalid times
				f.Value = at.UTC().Format(time.RFC3339Nano)
			}
		}
		q.filters = append(q.filters, ssm.CommandFilter(f))
	}
	return q, nil
}

// keeps reports whether to list a command or invocation. To SSM clients, a session is not a command.
func (q *commandQuery) keeps(documentName, details string) (bool, error) {
	if documentName == entry.SessionDocument && q.id != "" {
		return false, awsjson.Errorf(ssm.InvalidCommandId, "%s is a session, not a command", q.id)
	}
	otherDetails := slices.ContainsFunc(q.details, func(d string) bool { return d != details })
	return documentName != entry.SessionDocument && !otherDetails, nil
}

// invocationDetails returns the StatusDetails to report. For fleet-specific values, which SSM
// clients do not know, it returns status instead.
func invocationDetails(status, details string) string {
	if slices.Contains([]string{fleet.Staged.Details(), fleet.Released.Details(), fleet.Interrupted.Details()}, details) {
		return status
	}
	return details
}

// pluginName returns SSM's name for a step. In SSM, the two built-in script documents use
// schema 1.2, whose step names start with "aws:".
func pluginName(documentName, step string) string {
	isScript := documentName == "AWS-RunShellScript" || documentName == "AWS-RunPowerShellScript"
	if isScript && step != "" && !strings.HasPrefix(step, "aws:") {
		return "aws:" + step
	}
	return step
}

func commandView(cmd ssm.Command) model.Command {
	v := shapes.Convert[model.Command](cmd)
	to := shapes.Convert[model.Command](notification.ParseDestinations(cmd.Destinations))
	v.OutputS3BucketName = to.OutputS3BucketName
	v.OutputS3KeyPrefix = to.OutputS3KeyPrefix
	v.OutputS3Region = to.OutputS3Region
	v.NotificationConfig = to.NotificationConfig
	v.CloudWatchOutputConfig = to.CloudWatchOutputConfig

	v.Parameters = run.OwnParameters(&cmd)
	if cmd.DocumentName == definition.PatchDocument {
		runspec.HideTimeout(v.Parameters)
	}

	v.InstanceIds = append([]string{}, cmd.InstanceIds...)
	v.Targets = []ssm.Target{}
	for _, t := range cmd.Targets {
		if label, isTag := strings.CutPrefix(t.Key, shapes.TagPrefix); isTag {
			t.Key = shapes.TagPrefix + tagkey.Tag(label)
		} else if t.Key == "tag-key" {
			t.Values = operator.Map(t.Values, tagkey.Tag)
		}
		v.Targets = append(v.Targets, t)
	}
	return v
}

func listCommands(ctx context.Context, c *call.Call, req *model.ListCommandsRequest) (*model.ListCommandsResult, error) {
	q, err := commandQueryOf(req.CommandId, req.Filters)
	if err != nil {
		return nil, err
	}

	fetch := func(token string, n int) (kept []model.Command, _ string, _ error) {
		var found ssm.ListCommandsResult
		ask := ssm.ListCommandsRequest{
			CommandId:  req.CommandId,
			InstanceId: req.InstanceId,
			Filters:    q.filters,
			MaxResults: min(n, commandsAtOnce),
			NextToken:  token,
		}
		if err := ops.ListCommands.Call(ctx, c.API, ask, &found); err != nil {
			return nil, "", err
		}

		for _, cmd := range found.Commands {
			if keep, err := q.keeps(cmd.DocumentName, cmd.StatusDetails); err != nil {
				return nil, "", err
			} else if keep {
				kept = append(kept, commandView(cmd))
			}
		}
		return kept, found.NextToken, nil
	}

	all, next, err := listing.FillPage(req.NextToken, c.PageSize(), fetch)
	return &model.ListCommandsResult{Commands: all, NextToken: next}, c.ForwardedError(err)
}

func listCommandInvocations(
	ctx context.Context, c *call.Call, req *model.ListCommandInvocationsRequest,
) (*model.ListCommandInvocationsResult, error) {
	q, err := commandQueryOf(req.CommandId, req.Filters)
	if err != nil {
		return nil, err
	}

	fetch := func(token string, n int) (kept []model.CommandInvocation, _ string, _ error) {
		var found ssm.ListCommandInvocationsResult
		ask := ssm.ListCommandInvocationsRequest{
			CommandId:  req.CommandId,
			InstanceId: req.InstanceId,
			Filters:    q.filters,
			Details:    req.Details,
			MaxResults: n,
			NextToken:  token,
		}
		if err := ops.ListCommandInvocations.Call(ctx, c.API, ask, &found); err != nil {
			return nil, "", err
		}

		for _, i := range found.CommandInvocations {
			i.StatusDetails = invocationDetails(i.Status, i.StatusDetails)
			for k, p := range i.CommandPlugins {
				i.CommandPlugins[k].Name = pluginName(i.DocumentName, p.Name)
				i.CommandPlugins[k].StatusDetails = invocationDetails(p.Status, p.StatusDetails)
			}
			if keep, err := q.keeps(i.DocumentName, i.StatusDetails); err != nil {
				return nil, "", err
			} else if keep {
				kept = append(kept, shapes.Convert[model.CommandInvocation](i))
			}
		}
		return kept, found.NextToken, nil
	}

	all, next, err := listing.FillPage(req.NextToken, c.PageSize(), fetch)
	return &model.ListCommandInvocationsResult{CommandInvocations: all, NextToken: next}, c.ForwardedError(err)
}

func getCommandInvocation(
	ctx context.Context, c *call.Call, req *model.GetCommandInvocationRequest,
) (*model.GetCommandInvocationResult, error) {
	var found ssm.GetCommandInvocationResult
	get := func(step string) error {
		ask := ssm.GetCommandInvocationRequest{CommandId: req.CommandId, InstanceId: req.InstanceId, PluginName: step}
		return ops.GetCommandInvocation.Call(ctx, c.API, ask, &found)
	}

	step, prefixed := strings.CutPrefix(req.PluginName, "aws:")
	err := get(step)
	matched := err == nil && pluginName(found.DocumentName, found.PluginName) == req.PluginName
	if prefixed && !matched { // in a stored document, "aws:" may be part of the step's real name
		err = get(req.PluginName)
	}
	if err != nil {
		return nil, c.ForwardedError(err)
	}

	// Reject the ID of a session, as the listings do.
	q := &commandQuery{id: req.CommandId}
	if _, err := q.keeps(found.DocumentName, ""); err != nil {
		return nil, err
	}
	found.PluginName = pluginName(found.DocumentName, found.PluginName)
	found.StatusDetails = invocationDetails(found.Status, found.StatusDetails)
	return shapes.Convert[*model.GetCommandInvocationResult](found), nil
}
