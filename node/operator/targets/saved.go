package targets

import (
	"context"
	"reflect"
	"slices"

	"fleet/node/api/client"
	"fleet/node/fleet"
	"fleet/node/operator"
	"fleet/node/spec/nodeset"
	"fleet/node/ssm"
	"fleet/node/trust/ops"
)

// targetRecords is fleet.DescribeTargetsResult with the fields of newer releases.
type targetRecords struct {
	Targets   []operator.Record[fleet.TargetView]
	NextToken string
}

var describeRecords = ops.Op[fleet.DescribeTargetsRequest, targetRecords]{Operation: ops.DescribeTargets.Operation}

// ListSaved returns all saved targets. It reports unreadable ones with operator.Omit.
// With names, it returns only those, and fails if one is unreadable.
func ListSaved(ctx context.Context, api *client.Client, names ...string) ([]fleet.TargetView, error) {
	all := []fleet.TargetView{}
	req := fleet.DescribeTargetsRequest{Names: names}
	for {
		var page targetRecords
		if err := describeRecords.Call(ctx, api, req, &page); err != nil {
			return nil, err
		}

		for _, record := range page.Targets {
			// The client resolves saved targets, so ignoring a field could select the wrong hosts.
			unreadable := record.Inspect("saved target", string(record.View.Name))
			switch {
			case unreadable == nil:
				all = append(all, record.View)
			case len(names) > 0:
				return nil, unreadable.Err()
			default:
				if err := operator.Omit(ctx, unreadable); err != nil {
					return nil, err
				}
			}
		}

		req.NextToken = page.NextToken
		if req.NextToken == "" {
			return all, nil
		}
	}
}

// FindSaved returns one saved target. If it does not exist, the error suggests a similar name.
func FindSaved(ctx context.Context, api *client.Client, name string) (*fleet.TargetView, error) {
	found, err := ListSaved(ctx, api, name)
	if err == nil {
		return &found[0], nil
	}
	if fleet.KindOf(err) != fleet.NotFound {
		return nil, err
	}

	all, allErr := ListSaved(ctx, api)
	if allErr != nil {
		return nil, err // the original error is more useful
	}
	names := operator.Map(all, func(t fleet.TargetView) string { return string(t.Name) })
	if s := nodeset.Nearest(names, name); s != "" {
		return nil, fleet.Errorf(fleet.NotFound, "saved target %q not found", name).
			WithHint("did you mean %s? list them with: fleet target ls", s)
	}
	return nil, err
}

// LabelsOf returns the label filters of a saved target.
func LabelsOf(t fleet.TargetView) ([]fleet.LabelFilter, bool) {
	targets := operator.Map(t.Targets, func(s fleet.Target) ssm.Target { return ssm.Target(s) })
	labels, _, ok := FromTargets(targets)
	return labels, ok
}

// Members is a saved target with the hosts that it currently selects.
type Members struct {
	Target fleet.TargetView `json:"Target"`
	Nodes  []fleet.NodeView `json:"Nodes"`
	Notes  []string         `json:"-"`
}

// MembersOf resolves a target, which need not be saved yet.
func MembersOf(ctx context.Context, api *client.Client, t fleet.TargetView) (*Members, error) {
	d, err := NewDirectory(ctx, api)
	if err != nil {
		return nil, err
	}
	return d.membersOf(t)
}

func (d *Directory) membersOf(t fleet.TargetView) (*Members, error) {
	others := d.target
	d.target = func(name string) (*fleet.TargetView, error) {
		if name == string(t.Name) {
			return &t, nil
		}
		return others(name)
	}

	ids, err := d.members(string(t.Name), nil)
	if err != nil {
		return nil, err
	}
	m := &Members{Target: t, Notes: d.notes}
	m.Nodes = operator.Map(ids, func(id string) fleet.NodeView { return *d.Node(id) })
	slices.SortFunc(m.Nodes, ByName)
	return m, nil
}

// Save stores a target. It may select no hosts yet, but one that cannot be resolved is
// rejected, as is a new exclusion that matches no host. Saving an unchanged target changes nothing.
func Save(ctx context.Context, api *client.Client, name fleet.TargetName, description string, sets []string,
	labels []fleet.LabelFilter) (*Members, error) {
	union, ok := nodeset.Join(sets)
	if !ok {
		return nil, operator.Usagef("a saved target can have only one node set that uses !, & or ^").
			WithHint("save each of them as a target, then combine those: fleet target put %s @FIRST,@SECOND", name)
	}
	req := fleet.PutTargetRequest{Name: name, Description: description, NodeSet: union}
	for _, t := range labelTargets(labels) {
		req.Targets = append(req.Targets, fleet.Target(t))
	}

	d, err := NewDirectory(ctx, api)
	if err != nil {
		return nil, err
	}
	m, err := d.membersOf(fleet.TargetView{Name: name, NodeSet: req.NodeSet, Targets: req.Targets})
	if err != nil {
		return nil, err
	}

	old, err := ListSaved(ctx, api, string(name))
	if fleet.NewerObject.In(err) {
		return nil, err
	}
	if err == nil {
		stored := fleet.PutTargetRequest{
			Name:        name,
			Description: old[0].Description,
			NodeSet:     old[0].NodeSet,
			Targets:     old[0].Targets,
		}
		if reflect.DeepEqual(req, stored) {
			m.Target = old[0]
			return m, nil
		}
	}

	// A stored node set outlives the hosts that it excludes.
	if isStored := err == nil && old[0].NodeSet == union; !isStored {
		if err := d.checkSubtracted(union); err != nil {
			return nil, err
		}
	}

	m.Target = fleet.TargetView{}
	return m, ops.PutTarget.Call(ctx, api, req, &m.Target)
}
