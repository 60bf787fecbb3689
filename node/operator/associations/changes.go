package associations

// This file predicts how a change affects associations. The results are advisory, so read
// errors are ignored.

import (
	"cmp"
	"context"
	"fmt"
	"slices"

	"fleet/node/api/client"
	"fleet/node/fleet"
	"fleet/node/operator/definitions"
	"fleet/node/operator/platforms"
	"fleet/node/operator/targets"
	"fleet/node/operator/windows"
	"fleet/node/spec/association"
)

const searchedRollouts = 50 // how far back to search for the last successful rollout

// Impact describes how storing an association affects hosts.
type Impact struct {
	Hosts   int      // number of matching hosts
	Dropped []string // hosts that have the association but no longer match
	Repeats bool     // the change reruns a non-recurring association, or an installation of patches, on hosts that have already applied it
	Notes   []string // warnings about hosts that would run untested code, or be drained together
}

// ImpactOf predicts the effect of Put with the same arguments.
func ImpactOf(ctx context.Context, api *client.Client, name string, a *fleet.Association, owner fleet.OperatorName) (impact Impact) {
	nodes, err := targets.Describe(ctx, api, fleet.DescribeNodesRequest{Brief: true})
	if err != nil {
		return impact
	}

	rollout := association.Rollout(a)
	selected := windows.Matching(nodes, rollout)
	task := &rollout.Tasks[0] // a rollout has exactly one
	impact.Notes = platforms.OfTask(selected, definitions.Store(ctx, api), task)
	impact.Notes = append(impact.Notes, clusterNotes(a, selected)...)

	matching := map[fleet.NodeID]bool{}
	for _, n := range selected {
		matching[n.InstanceId] = true
	}
	impact.Hosts = len(matching)

	// The rest compares a with the version that hosts have now, if there is one.
	found, _ := api.Associations(ctx, name)
	if len(found) == 0 || found[0].ActiveVersion == 0 {
		return impact
	}
	stored := &found[0]
	currentHosts, _ := api.AssociationHosts(ctx, fleet.DescribeAssociationHostsRequest{Name: name})
	for _, h := range currentHosts {
		if !matching[h.InstanceId] {
			impact.Dropped = append(impact.Dropped, h.Host)
		}
	}

	// A new version runs again on the hosts that keep the association.
	keepsHosts := len(currentHosts) > len(impact.Dropped)
	if keepsHosts && !stored.Paused && !association.Continues(a) {
		runsOnce := !association.ScheduleOf(a).Recurs()
		installsNow := association.Installs(a) && !a.ApplyOnlyAtCronInterval
		impact.Repeats = (runsOnce || installsNow) && wouldStoreVersion(ctx, api, stored, a, owner) && !keepsRevision(ctx, api, stored, a)
	}
	return impact
}

// keepsRevision reports whether the voters would activate a without running it again.
func keepsRevision(ctx context.Context, api *client.Client, stored *fleet.AssociationView, a *fleet.Association) bool {
	active, err := Active(ctx, api, stored)
	if err != nil || !Passed(stored) {
		return false
	}

	// Compare the stored forms, in which an empty list and a missing one are the same.
	content, err := association.Encode(a)
	if err != nil {
		return false
	}
	edited, err := association.Parse(content)
	return err == nil && association.OnlyRedescribed(active, edited)
}

// ClusterNotes returns the notes of ImpactOf about hosts that would be drained together.
func (d *Draft) ClusterNotes() []string { return clusterNotes(d.a, d.hosts()) }

// clusterNotes warns if an association drains several hosts that do not take turns.
// Hosts take turns only if they share a value of the cluster label.
func clusterNotes(a *fleet.Association, nodes []fleet.NodeView) []string {
	unlabeled := 0
	for _, n := range nodes {
		if n.Labels[fleet.ClusterLabel] == "" {
			unlabeled++
		}
	}
	if unlabeled < 2 || !association.HooksOf(a).Drains() {
		return nil
	}
	return []string{fmt.Sprintf("%d hosts without the label cluster can be drained at the same time; "+
		"to prevent that, run: fleet node label HOSTS cluster=NAME", unlabeled)}
}

// wouldStoreVersion reports whether Put would store a version. Put skips an unchanged association,
// unless it gets a new owner or the stored version cannot run.
func wouldStoreVersion(ctx context.Context, api *client.Client, v *fleet.AssociationView, a *fleet.Association, owner fleet.OperatorName) bool {
	content, err := association.Encode(a)
	if err != nil {
		return false
	}
	const withContents = true
	newest, err := definitions.Newest(ctx, api, fleet.AssociationType, withContents, v.Name)
	if err != nil {
		return false
	}

	old := newest[v.Name]
	attributes := definitions.OwnerAttributes(&old, string(owner))
	newOwner := definitions.SettleOwner(api, attributes)
	return newOwner != v.Owner || StatusOf(v).Problem != "" || !definitions.Matches(&old, content, attributes)
}

// Problems names the associations that cannot run.
func Problems(ctx context.Context, api *client.Client) (warnings []fleet.Warning) {
	all, _ := api.Associations(ctx, "")
	for _, v := range all {
		if problem := StatusOf(&v).Problem; problem != "" {
			warnings = append(warnings, fleet.Warning{
				Message: fmt.Sprintf("association %s cannot run: %s", v.Name, problem),
				Remedy: cmp.Or(v.Remedy,
					"restore the dependency, update the association to not use it, or delete the association with: fleet state rm "+v.Name),
			})
		}
	}
	return warnings
}

// Triggers returns the parameters, documents and baselines, as NAME:VERSION, whose change
// triggered rollouts[0]. rollouts is sorted newest first.
func Triggers(rollouts []fleet.ExecutionView) []string {
	anyRollout := func(fleet.ExecutionView) bool { return true }
	return changedUses(&rollouts[0], rollouts[1:], anyRollout)
}

// Unapplied returns the parameters, documents and baselines, as NAME:VERSION, that hosts do not
// use because the last rollout of the active version did not pass.
func Unapplied(ctx context.Context, api *client.Client, v *fleet.AssociationView) []string {
	lastRolloutFailed := !Busy(v) && v.Rollout != nil && !v.Rollout.Activated
	if !lastRolloutFailed {
		return nil
	}
	if v.Rollout.Version != v.ActiveVersion {
		return nil // the association itself changed, not something that it uses
	}

	earlier, _ := History(ctx, api, v.Name, searchedRollouts)
	return changedUses(v.Rollout, earlier, func(r fleet.ExecutionView) bool { return r.Activated })
}

// changedUses returns the dependencies whose versions have changed since a previous rollout: the first
// one in earlier that is of the same association and satisfies accept. If that one used /db/port:1
// and r uses /db/port:2, the result is /db/port:2. It returns nil if there is no such rollout, or if
// the association's own version has changed.
func changedUses(r *fleet.ExecutionView, earlier []fleet.ExecutionView, accept func(fleet.ExecutionView) bool) []string {
	i := slices.IndexFunc(earlier, func(o fleet.ExecutionView) bool { return o.Name == r.Name && accept(o) })
	if i < 0 || earlier[i].Version != r.Version {
		return nil
	}
	return slices.DeleteFunc(slices.Clone(r.Uses), func(use string) bool { return slices.Contains(earlier[i].Uses, use) })
}
