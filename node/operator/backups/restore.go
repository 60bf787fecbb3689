package backups

import (
	"cmp"
	"context"
	"fmt"
	"maps"
	"slices"
	"strings"
	"time"

	"fleet/node/api/client"
	"fleet/node/cluster/backup"
	"fleet/node/fleet"
	"fleet/node/spec/definition"
	"fleet/node/spec/nodeset"
	"fleet/node/spec/parampolicy"
	"fleet/node/trust/ops"
	"fleet/raftfsm/state"
)

const secretType = "secret"

// Item is something that a restore brings back, or loses. It never holds a value.
type Item struct {
	Type  string `json:"Type"`
	Name  string `json:"Name"`
	State string `json:"State"` // after the restore
}

// Preview lists the hosts, people and definitions that a backup restores. current lists the
// hosts that the local agent knows now, or is nil. The result marks where the backup differs
// from current.
func Preview(b *backup.Backup, current []fleet.LocalNode, now time.Time) []Item {
	s := b.State()
	all := hostItems(s, current)

	person := func(typ string, o *fleet.Operator) {
		if !o.Over(now.UnixNano()) {
			permissions := cmp.Or(strings.Join(o.Roles, ", "), strings.Join(o.May, ", "), "read only")
			all = append(all, Item{typ, string(o.Name), "has access: " + permissions})
		}
	}
	for _, o := range s.Operators() {
		person("operator", o)
	}
	for _, l := range s.Leases() {
		if s.LeaseNamed(l.Name, now.UnixNano()) != nil {
			person("lease", l.Holder())
		}
	}

	for _, a := range s.Activations() {
		if a.Used < a.Limit && a.Expires > now.UnixNano() {
			all = append(all, Item{"join token", string(a.ID), fmt.Sprintf("valid, used %d of %d times", a.Used, a.Limit)})
		}
	}
	for _, t := range s.SavedTargets() {
		all = append(all, Item{"saved target", string(t.Name), "as of " + formatStamp(t.Modified)})
	}
	for _, schedule := range s.BackupSchedules() {
		all = append(all, Item{"backup schedule", string(schedule.Name), "as of " + formatStamp(schedule.Modified)})
	}
	return append(all, definitionItems(s)...)
}

func formatStamp(stamp int64) string { return time.Unix(0, stamp).UTC().Format(time.RFC3339) }

// hostItems returns one item for each set of hosts that a restore leaves in the same state.
func hostItems(s *state.Store, current []fleet.LocalNode) (all []Item) {
	names := map[string][]string{} // by state
	add := func(name, state string) { names[state] = append(names[state], name) }

	known := map[fleet.NodeID]fleet.LocalNode{}
	for _, n := range current {
		known[n.InstanceId] = n
		if s.Node(n.InstanceId) == nil {
			add(n.Name, "LOST: it is not in the backup, and must join again")
		}
	}

	for _, n := range s.Nodes() {
		var labels []string
		for _, key := range slices.Sorted(maps.Keys(n.Labels)) {
			labels = append(labels, key+"="+n.Labels[key])
		}
		text := cmp.Or(strings.Join(labels, ","), "no labels")

		if now, ok := known[n.ID]; !ok && len(current) > 0 {
			text = "BACK: it was removed after the backup, and must join again if it has noticed; " + text
		} else if ok && !maps.Equal(now.Labels, n.Labels) {
			text = "CHANGED to " + text
		}
		add(n.Name, text)
	}

	for _, text := range slices.Sorted(maps.Keys(names)) {
		all = append(all, Item{"host", nodeset.Fold(names[text]), text})
	}
	return all
}

func definitionItems(s *state.Store) (all []Item) {
	for _, t := range definition.Types {
		for _, d := range s.DefinitionsOfType(t.Name) {
			v := d.Newest()
			if v.Removed {
				continue
			}

			item := Item{
				Type:  state.DefinitionNoun(t.Name),
				Name:  d.Name,
				State: fmt.Sprintf("version %d, stored by %s at %s", v.N, v.Operator, formatStamp(v.Stamp)),
			}
			if t.Name == definition.Parameter && v.Attributes[definition.ParameterType] == definition.TypeSecureString {
				item.Type = secretType
			}
			if at, expires := parampolicy.Of(d).Expiry(); expires {
				item.State += "; its Expiration policy deletes it at " + at.UTC().Format(time.RFC3339)
			}
			all = append(all, item)
		}
	}
	return all
}

// PlanResume returns what Resume would change.
func PlanResume(ctx context.Context, api *client.Client) (*fleet.PlanResumeResult, error) {
	plan := new(fleet.PlanResumeResult)
	return plan, ops.PlanResume.Call(ctx, api, fleet.PlanResumeRequest{}, plan)
}

// Resume ends the pause of automation after a restore.
func Resume(ctx context.Context, api *client.Client) error {
	return ops.ResumeAutomation.Call(ctx, api, fleet.ResumeAutomationRequest{}, nil)
}
