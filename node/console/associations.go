package console

import (
	"context"
	"slices"

	"fleet/node/fleet"
	"fleet/node/operator"
	"fleet/node/operator/associations"
	"fleet/node/operator/definitions"
	"fleet/node/spec/association"
	"fleet/node/spec/window"
)

var associationRoutes = []Route{
	read("associations.list", listAssociations),
	read("associations.describe", describeAssociation),
	read("associations.history", listAssociationRollouts),
	read("associations.ofHost", listHostAssociations),
	read("associations.hostRuns", listAssociationHostRuns),
	action("associations.preview", previewAssociation),
	action("associations.start", startAssociation),
	action("associations.pause", pauseAssociation),
	action("associations.delete", deleteAssociation),
}

const (
	maxAssociationGroups = 200
	maxAssociationNames  = 20 // host names per group
)

type associationRow struct {
	fleet.AssociationView
	Busy    bool // a rollout is open or about to start
	Healthy bool
	Notes   string
}

func (c *caller) associationRowOf(ctx context.Context, v fleet.AssociationView) associationRow {
	notes := associations.Notes(&v, associations.Unapplied(ctx, c.api, &v))
	v.Rollout = briefExecution(v.Rollout)
	return associationRow{AssociationView: v, Busy: associations.Busy(&v), Healthy: associations.Healthy(&v), Notes: notes}
}

type associationList struct {
	Associations []associationRow
	Total        int
	Warnings     []fleet.Warning
}

func listAssociations(ctx context.Context, c *caller, _ none) (associationList, error) {
	all, err := associations.List(ctx, c.api)
	if err != nil {
		return associationList{}, err
	}

	list := associationList{Total: len(all)}
	for _, v := range first(all, maxDefinitions) {
		list.Associations = append(list.Associations, c.associationRowOf(ctx, v))
		list.Warnings = append(list.Warnings, associations.ProblemWarnings(&v)...)
	}
	return list, nil
}

type associationGroup struct {
	associations.Group // its host list is truncated
	All                hostSet
}

type associationDetail struct {
	associationRow
	Task         windowTask
	ScheduleText string
	Groups       []associationGroup
	TotalGroups  int
	Drift        []fleet.AssociationHost // the first hosts with recurring drift
	Warnings     []fleet.Warning
}

func describeAssociation(ctx context.Context, c *caller, req definitionName) (associationDetail, error) {
	d, err := associations.Describe(ctx, c.api, req.Name)
	if err != nil {
		return associationDetail{}, err
	}

	rollout := association.Rollout(d.Content)
	groups := associations.Groups(d.HostStatus)
	detail := associationDetail{
		associationRow: c.associationRowOf(ctx, d.AssociationView),
		Task:           windowTaskOf(rollout, &rollout.Tasks[0]),
		ScheduleText:   associations.ScheduleText(d.Content),
		TotalGroups:    len(groups),
		Warnings:       associations.ProblemWarnings(&d.AssociationView),
	}
	detail.Warnings = append(detail.Warnings, associations.ShellWarnings(req.Name, d.Content)...)

	for _, g := range first(groups, maxAssociationGroups) {
		group := associationGroup{Group: g, All: hostSetOf(g.Hosts, maxSetInURL)}
		slices.Sort(g.Hosts)
		group.Hosts = first(g.Hosts, maxAssociationNames)
		detail.Groups = append(detail.Groups, group)
	}

	for _, h := range d.HostStatus {
		if h.RecurringDrift && len(detail.Drift) < maxAssociationGroups {
			detail.Drift = append(detail.Drift, h)
		}
	}
	return detail, nil
}

func listAssociationRollouts(ctx context.Context, c *caller, req executionQuery) (executionList, error) {
	if err := window.CheckName(req.Name); err != nil { // an empty name would match all associations
		return executionList{}, err
	}

	// One extra rollout shows whether there are older ones.
	all, err := associations.History(ctx, c.api, req.Name, req.limit()+1)
	list := executionListOf(all, req.limit())
	for i := range list.Runs {
		list.Runs[i].StartedBy = associations.StartedBy(all[i:])
	}
	return list, err
}

type associationOnHost struct {
	fleet.AssociationHost
	Details string
}

func listHostAssociations(ctx context.Context, c *caller, req struct{ ID fleet.NodeID }) ([]associationOnHost, error) {
	all, err := associations.OfHost(ctx, c.api, req.ID)
	return operator.Map(all, func(h fleet.AssociationHost) associationOnHost {
		return associationOnHost{h, associations.HostDetails(&h)}
	}), err
}

func listAssociationHostRuns(
	ctx context.Context, c *caller, req struct{ Name, Host string },
) (fleet.DescribeAssociationRunsResult, error) {
	_, runs, err := associations.HostRuns(ctx, c.api, req.Name, req.Host)
	if err != nil {
		return fleet.DescribeAssociationRunsResult{}, err
	}
	return *runs, nil
}

func previewAssociation(ctx context.Context, c *caller, req definitionName) (targetPreview, error) {
	a, err := associations.Content(ctx, c.api, req.Name)
	if err != nil {
		return targetPreview{}, err
	}
	return c.previewTasks(ctx, association.Rollout(a))
}

func startAssociation(ctx context.Context, c *caller, req definitionVersion) (none, error) {
	v, err := associations.State(ctx, c.api, req.Name)
	if err != nil {
		return none{}, err
	}
	if err := req.require(v.Version); err != nil {
		return none{}, err
	}

	// Reuse a rollout in progress, as "fleet state run" does.
	if associations.Busy(v) && !v.Paused {
		return none{}, nil
	}
	_, err = associations.Start(ctx, c.api, req.Name)
	return none{}, err
}

func pauseAssociation(ctx context.Context, c *caller, req definitionPause) (none, error) {
	_, err := associations.SetPaused(ctx, c.api, req.Name, req.Paused)
	return none{}, err
}

func deleteAssociation(ctx context.Context, c *caller, req definitionName) (none, error) {
	_, err := definitions.Remove(ctx, c.api, fleet.AssociationType, []string{req.Name})
	return none{}, err
}
