package console

import (
	"context"
	"fmt"

	"fleet/node/fleet"
	"fleet/node/operator"
	"fleet/node/operator/approvals"
	"fleet/node/operator/definitions"
	"fleet/node/operator/runbooks"
)

var runbookRoutes = []Route{
	read("runbooks.list", listRunbooks),
	read("runbooks.describe", describeRunbook),
	read("runbooks.roles", listRequestableRoles),
	action("runbooks.start", startRunbook),
}

type runbookList struct {
	Runbooks []fleet.RunbookView
	Total    int
}

func listRunbooks(ctx context.Context, c *caller, _ none) (runbookList, error) {
	all, err := runbooks.List(ctx, c.api)
	list := runbookList{first(all, maxDefinitions), len(all)}
	for i := range list.Runbooks {
		rb := &list.Runbooks[i]
		rb.Last = briefExecution(rb.Last)
		rb.Description = clip(rb.Description, maxSummary)
	}
	return list, err
}

// A runbookDetail is one version of a runbook.
type runbookDetail struct {
	runDocument
	Text     string
	Author   fleet.OperatorName
	Modified fleet.Instant
	State    fleet.RunbookView // state of the default version
}

func describeRunbook(ctx context.Context, c *caller, req struct{ Reference string }) (runbookDetail, error) {
	v, rb, err := runbooks.Content(ctx, c.api, req.Reference)
	if err != nil {
		return runbookDetail{}, err
	}
	state, err := runbooks.State(ctx, c.api, v.Name)
	if err != nil {
		return runbookDetail{}, err
	}

	state.Last = nil
	return runbookDetail{
		runDocument: runDocument{rb.Description, v.Version, v.Newest, runParametersOf(rb.Parameters)},
		Text:        string(v.Bytes()),
		Author:      v.Operator,
		Modified:    v.Modified,
		State:       *state,
	}, nil
}

func listRequestableRoles(ctx context.Context, c *caller, _ none) ([]fleet.HeldRole, error) {
	return approvals.RequestableRoles(ctx, c.api)
}

type runbookStart struct {
	definitionVersion
	Parameters   []string // KEY=VALUE
	Role, Reason string
}

// startRunbook starts the version that the operator saw, and returns the ID of the run.
func startRunbook(ctx context.Context, c *caller, req runbookStart) (string, error) {
	if req.Version == 0 {
		return "", operator.Usagef("the version of the runbook is required").WithHint("reload the page")
	}
	parameters, err := definitions.DocumentParameters("", req.Parameters)
	if err != nil {
		return "", err
	}

	return runbooks.Start(ctx, c.api, runbooks.Request{
		Runbook: fmt.Sprintf("%s:%d", req.Name, req.Version),
		Input:   fleet.RunbookInput{Parameters: parameters},
		Role:    req.Role,
		Reason:  req.Reason,
	})
}
