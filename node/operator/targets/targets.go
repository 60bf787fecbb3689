// Package targets resolves names, node sets, labels and saved targets to hosts.
//
// Names and node sets become IDs here, and the IDs are signed. Labels are signed as
// they are and evaluated again when the command is committed. Nothing that a host
// reports can add it to a selection.
package targets

import (
	"cmp"
	"context"
	"maps"
	"slices"
	"strings"

	"fleet/node/api/client"
	"fleet/node/fleet"
	"fleet/node/operator"
	"fleet/node/spec/policy"
	"fleet/node/ssm"
	"fleet/raftfsm/entry"
)

// maxNamed is the most hosts that one command can list by ID.
const maxNamed = fleet.MaxHosts

const everyNode = "*"

// Selector describes hosts. All conditions must hold.
type Selector struct {
	All     bool
	Sets    []string // node sets, such as web[01-20] or @TARGET; their union
	Exclude []string // node sets to leave out
	Labels  []fleet.LabelFilter
	Without []fleet.LabelFilter // hosts that match one of these are left out

	// For is what the caller wants to do on the hosts (see Restrict). The default is to read them.
	For policy.Request

	// Role is one of the caller's roles, which counts as if its approvers had agreed.
	Role string

	// Origin is optional. It lets errors name the file and line of a host.
	Origin Origin
}

// Selection is the result of resolving a Selector.
type Selection struct {
	Nodes []fleet.NodeView   // the hosts that match now
	Notes []string           // warnings for the user
	Saved []fleet.TargetView // the saved targets that were used

	// These fields decide how Fill writes the selection into a request.
	all    bool
	labels []fleet.LabelFilter
	named  bool     // the request lists the IDs of Nodes
	listed bool     // always put the IDs in Targets, even if there are few
	asked  []string // if set, the request lists these IDs instead, and the voters apply the labels

	suggestion string // hint for labels that match no host

	access    *Access
	operation string                // the operation last passed to Restrict
	explicit  map[fleet.NodeID]bool // named by the caller, not matched
	anyHost   bool                  // only exclusions, if any, limit the hosts
}

// Named selects exactly these hosts.
func Named(nodes []fleet.NodeView) *Selection { return &Selection{Nodes: nodes, named: true} }

// Listed is Named for a request that always lists the IDs in Targets.
func Listed(nodes []fleet.NodeView) *Selection {
	return &Selection{Nodes: nodes, named: true, listed: true}
}

// ByID selects those of the hosts with these IDs that have the labels, without listing
// the fleet. An unknown ID is an error.
func ByID(ctx context.Context, api *client.Client, ids []string, labels []fleet.LabelFilter) (*Selection, error) {
	nodes, err := Describe(ctx, api, fleet.DescribeNodesRequest{Nodes: ids, Labels: labels, Brief: true})
	return &Selection{Nodes: nodes, labels: labels, named: true, asked: ids}, err
}

// Expressible reports whether Fill can write the selection. A list of IDs cannot be empty.
func (s *Selection) Expressible() bool { return !s.named || len(s.Nodes)+len(s.asked) > 0 }

// Resolve looks up the hosts of a selector. An empty selector is an error, so that it
// is never mistaken for all hosts.
func Resolve(ctx context.Context, api *client.Client, sel Selector) (*Selection, error) {
	if !sel.All && len(sel.Sets)+len(sel.Labels)+len(sel.Without) == 0 {
		return nil, operator.Usagef("no hosts are selected")
	}

	access, err := accessWith(ctx, api, sel.Role)
	if err != nil {
		return nil, err
	}
	sel.For.Operation = cmp.Or(sel.For.Operation, policy.ReadHosts)
	asked := client.AttemptedHosts{Sets: sel.Sets, Labels: sel.Labels}
	if sel.All {
		asked.Sets = []string{"*"}
	}
	if err := access.require(ctx, api, sel.For, nil, asked); err != nil {
		return nil, err
	}

	var hidden []string
	if access != nil {
		if hidden, err = hiddenVoters(ctx, api, &sel); err != nil {
			return nil, err
		}
	}

	s := &Selection{all: sel.All, labels: slices.Clone(sel.Labels), access: access}
	s.anyHost = len(sel.Labels) == 0 && isEveryHost(sel.Sets)
	if err := s.find(ctx, api, sel); err != nil {
		return nil, sel.Origin.Explain(ctx, api, err)
	}
	if len(s.Nodes) == 0 {
		s.suggestion = SuggestLabel(ctx, api, s.labels)
	}

	if err := s.Restrict(ctx, api, sel.For); err != nil {
		return s, err
	}
	s.noteHiddenVoters(ctx, hidden)
	if !s.named {
		return s, nil // only a list of IDs has a size limit
	}
	return s, s.checkSize()
}

// isEveryHost reports whether node sets do not narrow a selection.
func isEveryHost(sets []string) bool {
	return len(sets) == 0 || slices.Contains(sets, "@"+everyNode) || slices.Contains(sets, everyNode)
}

// find sets the visible hosts that match a selector.
func (s *Selection) find(ctx context.Context, api *client.Client, sel Selector) error {
	targetIsLabels, err := s.useLabelsOfTarget(ctx, api, sel)
	if err != nil {
		return err
	}

	// The voters can evaluate required labels themselves.
	onlyLabels := len(sel.Sets) == 0 && len(sel.Exclude) == 0 && len(sel.Without) == 0
	if targetIsLabels || onlyLabels {
		s.Nodes, err = Describe(ctx, api, fleet.DescribeNodesRequest{Labels: s.labels, Brief: true})
		return err
	}

	// A request cannot express node sets or exclusions, so evaluate them here, and list the result by ID.
	d, err := newDirectory(ctx, api, s.access, sel.For.Operation)
	if err != nil {
		return err
	}
	chosen := d.all
	if len(sel.Sets) > 0 {
		if chosen, err = d.Expand("node", sel.Sets); err != nil {
			return err
		}
	}
	excluded, err := d.ExpandExcluded("exclude", sel.Exclude)
	if err != nil {
		return err
	}

	s.named = true
	s.Notes = d.notes
	s.Saved = d.targets
	s.explicit = d.explicit

	out := NamesByID(excluded)
	s.Nodes = slices.DeleteFunc(chosen, func(n fleet.NodeView) bool {
		_, isOut := out[n.InstanceId]
		return isOut || !fleet.HasLabels(n.Labels, s.labels) || HasAny(n, sel.Without)
	})
	return nil
}

// useLabelsOfTarget replaces a selector that is just one saved target, made of labels
// only, with those labels. A host that gets them before the command is committed is
// then included. It reports whether the selector had that form.
func (s *Selection) useLabelsOfTarget(ctx context.Context, api *client.Client, sel Selector) (bool, error) {
	if len(sel.Sets) != 1 || len(sel.Exclude)+len(sel.Without) > 0 {
		return false, nil
	}
	name, isTarget := strings.CutPrefix(strings.TrimSpace(sel.Sets[0]), "@")
	if _, err := fleet.ParseTargetName(name); !isTarget || err != nil {
		return false, nil // another kind of node set, such as web1 or @web,@db
	}

	t, err := findGroup(ctx, api, name)
	if err != nil {
		return false, err
	}
	labels, ok := LabelsOf(*t)
	if !ok || t.NodeSet != "" {
		return false, nil
	}

	s.labels = append(s.labels, labels...)
	s.Saved = append(s.Saved, *t)
	return true, nil
}

// Keep narrows the selection. From then on it lists its hosts by ID.
func (s *Selection) Keep(keep func(fleet.NodeView) bool) error {
	s.Nodes = slices.DeleteFunc(s.Nodes, func(n fleet.NodeView) bool { return !keep(n) })
	s.named = true
	s.asked = nil
	return s.checkSize()
}

func (s *Selection) checkSize() error {
	if len(s.Nodes) > maxNamed {
		return operator.Usagef("%d hosts are selected by name; the limit is %d", len(s.Nodes), maxNamed).
			WithHint("use --label to select more hosts")
	}
	return nil
}

// KeepOnline removes the offline hosts from the selection and returns them.
func (s *Selection) KeepOnline(ctx context.Context, api *client.Client) ([]fleet.NodeView, error) {
	const strict = false // one missed heartbeat does not make a host offline
	offline, err := Offline(ctx, api, NamesByID(s.Nodes), strict)
	if err != nil {
		return nil, err
	}
	if len(offline) == 0 {
		return nil, nil // Keep would needlessly turn a selection by label into a list of IDs
	}

	err = s.Keep(func(n fleet.NodeView) bool {
		_, isOffline := offline[n.InstanceId]
		return !isOffline
	})
	return slices.Collect(maps.Values(offline)), err
}

// Fill writes the selection into a request, replacing its targets.
//
// SSM's request has two fields for hosts. InstanceIds takes a short list of IDs and nothing else.
// Targets takes conditions that must all hold: labels, and a longer list of IDs or "*" for all.
func (s *Selection) Fill(req *ssm.SendCommandRequest) {
	req.InstanceIds, req.Targets = nil, nil

	ids := slices.Sorted(slices.Values(IDs(s.Nodes)))
	fitsInstanceIDs := len(s.labels) == 0 && len(ids) <= entry.MaxInstanceIDs
	switch {
	case s.asked != nil:
		req.Targets = []ssm.Target{{Key: "InstanceIds", Values: s.asked}}
	case s.named && !s.listed && fitsInstanceIDs:
		req.InstanceIds = ids
	case s.named:
		req.Targets = []ssm.Target{{Key: "InstanceIds", Values: ids}}
	case s.all:
		req.Targets = []ssm.Target{{Key: "InstanceIds", Values: []string{everyNode}}}
	}
	req.Targets = append(req.Targets, labelTargets(s.labels)...)
}

func labelTargets(labels []fleet.LabelFilter) (all []ssm.Target) {
	for _, l := range labels {
		if len(l.Values) == 0 {
			all = append(all, ssm.Target{Key: "tag-key", Values: []string{l.Key}})
		} else {
			all = append(all, ssm.Target{Key: "tag:" + l.Key, Values: l.Values})
		}
	}
	return all
}

// FromTargets converts a command's targets back to label filters. ok is false if the targets
// list specific hosts.
func FromTargets(targets []ssm.Target) (labels []fleet.LabelFilter, all, ok bool) {
	for _, t := range targets {
		key, isTag := strings.CutPrefix(t.Key, "tag:")
		switch {
		case t.Key == "InstanceIds" && slices.Equal(t.Values, []string{everyNode}):
			all = true
		case t.Key == "tag-key" && len(t.Values) == 1:
			labels = append(labels, fleet.LabelFilter{Key: t.Values[0]})
		case isTag:
			labels = append(labels, fleet.LabelFilter{Key: key, Values: t.Values})
		default:
			return nil, false, false
		}
	}
	return labels, all, len(targets) > 0
}

// Require returns an error if the selection has no hosts.
func (s *Selection) Require() error {
	if len(s.Nodes) > 0 {
		return nil
	}
	text := "no hosts match"
	if s.access.HidesHosts() {
		text += " " + s.access.Extent(s.operation)
	}
	hint := cmp.Or(s.suggestion, "list hosts and their labels with: fleet node ls")
	return fleet.Errorf(fleet.NotFound, "%s", text).WithHint("%s", hint)
}
