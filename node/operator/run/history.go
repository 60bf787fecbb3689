package run

import (
	"context"
	"slices"
	"time"

	"fleet/node/api/client"
	"fleet/node/document"
	"fleet/node/fleet"
	"fleet/node/operator"
	"fleet/node/operator/targets"
	"fleet/node/ssm"
	"fleet/node/trust/ops"
	"fleet/raftfsm/entry"
)

// Statuses are the values of Filter.Status.
var Statuses = []string{"Pending", "InProgress", "Success", "Failed", "TimedOut", "Cancelling", "Cancelled"}

// A Filter selects commands. Empty fields match all.
type Filter struct {
	Status, Operator, Document string
	Since, Until               string // a duration before now, or a time
}

// Parse validates a filter and returns it in the API's form.
func (f Filter) Parse(now time.Time) ([]ssm.CommandFilter, error) {
	var all []ssm.CommandFilter
	add := func(key, value string) {
		if value != "" {
			all = append(all, ssm.CommandFilter{Key: key, Value: value})
		}
	}

	if f.Status == "Incomplete" || f.Status == "NoInstancesInTag" {
		return nil, operator.Usagef("cannot filter by --status %s: such commands have the status Failed", f.Status).
			WithHint("use --status Failed")
	}
	if f.Status != "" && !slices.Contains(Statuses, f.Status) {
		return nil, operator.UnknownValue("--status", f.Status, Statuses...)
	}

	bounds := []struct{ flag, key, text string }{
		{"since", "InvokedAfter", f.Since},
		{"until", "InvokedBefore", f.Until},
	}
	for _, t := range bounds {
		if t.text != "" {
			at, err := operator.ParseWhen(t.flag, t.text, now, t.flag == "until")
			if err != nil {
				return nil, err
			}
			add(t.key, at.UTC().Format("2006-01-02T15:04:05Z"))
		}
	}

	add("Status", f.Status)
	add(ssm.PersonFilter, f.Operator)
	add("DocumentName", f.Document)
	return all, nil
}

// History lists at most limit commands, newest first. host is the name or ID of a
// current or removed target; empty is any.
func History(ctx context.Context, api *client.Client, filters []ssm.CommandFilter, host string, limit int) (*ssm.ListCommandsResult, error) {
	all, _, err := Listing{Filters: filters, Host: host, Limit: limit}.Read(ctx, api)
	return all, err
}

// A Listing has the arguments of History, and further options.
type Listing struct {
	Filters []ssm.CommandFilter
	Host    string
	Limit   int

	// HideInternal omits sessions, and the commands that move and describe stored files.
	HideInternal bool
}

// Read lists the commands, newest first. Hidden ones do not count toward the limit.
func (l Listing) Read(ctx context.Context, api *client.Client) (all *ssm.ListCommandsResult, hidden int, err error) {
	req := ssm.ListCommandsRequest{Filters: l.Filters}
	if l.Host != "" {
		n, err := targets.OneOrRemoved(ctx, api, l.Host, true)
		if err != nil {
			return nil, 0, err
		}
		req.InstanceId = string(n.InstanceId)
	}

	return l.fetchPages(ctx, api, req)
}

var internalDocuments = []string{entry.SessionDocument, document.StoreFiles, document.KeepFiles, document.DescribePackages}

// MaxHidden is the number of hidden commands after which a Listing stops early. Tools such as
// Ansible open thousands of sessions.
const MaxHidden = 1000

func (l Listing) fetchPages(ctx context.Context, api *client.Client, req ssm.ListCommandsRequest) (all *ssm.ListCommandsResult, hidden int, err error) {
	if !l.HideInternal {
		all, err = Newest(ctx, api, req, l.Limit)
		return all, 0, err
	}

	all = &ssm.ListCommandsResult{Commands: []ssm.Command{}}
	req.MaxResults = commandsPage
	for {
		var page ssm.ListCommandsResult
		if err := ops.ListCommands.Call(ctx, api, req, &page); err != nil {
			return nil, 0, err
		}

		for _, cmd := range page.Commands {
			if slices.Contains(internalDocuments, cmd.DocumentName) {
				hidden++
			} else {
				all.Commands = append(all.Commands, cmd)
			}
			if len(all.Commands) >= l.Limit || hidden == MaxHidden {
				return all, hidden, nil
			}
		}

		if page.NextToken == "" {
			return all, hidden, nil
		}
		req.NextToken = page.NextToken
	}
}

// OwnRunning lists at most limit of the caller's unfinished commands, except internal ones.
func OwnRunning(ctx context.Context, api *client.Client, limit int) ([]ssm.Command, error) {
	filters := []ssm.CommandFilter{
		{Key: "Operator", Value: string(api.Operator())},
		{Key: "ExecutionStage", Value: "Executing"},
	}
	all, _, err := Listing{Filters: filters, Limit: limit, HideInternal: true}.Read(ctx, api)
	if err != nil {
		return nil, err
	}
	return all.Commands, nil
}

// StatusesOn returns how some commands went on one host, by their IDs. A command's own status is
// that of all its hosts, and can be Success although it never reached this one.
func StatusesOn(ctx context.Context, api *client.Client, host fleet.NodeID, commands []ssm.Command) (map[string]string, error) {
	wanted := map[string]bool{}
	for _, cmd := range commands {
		wanted[cmd.CommandId] = true
	}

	statuses := map[string]string{}
	req := ssm.ListCommandInvocationsRequest{InstanceId: string(host), MaxResults: commandsPage}
	for len(statuses) < len(wanted) {
		var page ssm.ListCommandInvocationsResult
		if err := ops.ListCommandInvocations.Call(ctx, api, req, &page); err != nil {
			return nil, err
		}
		for _, i := range page.CommandInvocations {
			if wanted[i.CommandId] {
				statuses[i.CommandId] = i.StatusDetails
			}
		}

		if page.NextToken == "" {
			break
		}
		req.NextToken = page.NextToken
	}
	return statuses, nil
}
