package runbook

import (
	"slices"
	"strings"

	"fleet/node/fleet"
	"fleet/node/spec/nodeset"
)

// Hosts is a step's host selection. A host must match both Nodes and Labels.
type Hosts struct {
	All    bool
	Nodes  []string // IDs, names and node sets; only IDs if Origin is not fleet.FromPerson
	Labels []fleet.LabelFilter
}

// Hosts returns the hosts of a lock or a step that SendsCommand, or the Targets of an ActionRunbook step.
// It returns nil if a lock, script or webhook names no host, or if there are no Targets that select hosts.
func (s *Step) Hosts(scope Scope) (*Hosts, error) {
	e := &evaluator{scope: scope}
	switch {
	case s.Action == ActionRunbook:
		targets := e.targets(s)
		if len(targets) == 0 || slices.ContainsFunc(targets, target.isValues) {
			return evaluated[*Hosts](e, nil)
		}
		return evaluated(e, e.targetHosts(targets))
	case s.Action == ActionLock:
		if !s.locksHosts() {
			return nil, nil
		}
	case s.Action != ActionCommand:
		text, origin := e.scalar(e.at(s.Inputs, "InstanceId"))
		if text == "" && origin == fleet.FromPerson {
			return evaluated[*Hosts](e, nil)
		} else if origin == fleet.FromPerson && nodeset.IsExpression(text) {
			e.fail("expected the name or ID of one host, got %.80q", text)
		}
		return evaluated(e, &Hosts{Nodes: []string{e.host(verbatim{text, origin})}})
	}
	targets := e.targets(s)
	ids := e.items(e.at(s.Inputs, "InstanceIds"))
	switch {
	case len(ids) > 0 && len(targets) > 0:
		e.fail("specify either InstanceIds or Targets")
	case len(targets) == 0:
		targets = []target{{"InstanceIds", ids}}
	default:
		e.input = "Targets"
	}
	return evaluated(e, e.targetHosts(targets))
}

// target is one of Targets. Its values are not evaluated yet.
type target struct {
	key    string
	values []any
}

func (t target) isValues() bool { return t.key == "ParameterValues" }

func (e *evaluator) targets(s *Step) (targets []target) {
	for _, item := range e.items(e.at(s.Inputs, "Targets")) {
		fields, _ := e.fields(item)
		if len(fields) != 2 || fields["Key"] == nil || fields["Values"] == nil {
			e.fail("a target must have exactly Key and Values")
		}
		targets = append(targets, target{e.trusted(fields["Key"]), e.items(fields["Values"])})
	}
	return targets
}

func (e *evaluator) targetHosts(targets []target) *Hosts {
	h := &Hosts{}
	for _, t := range targets {
		label, isLabel := strings.CutPrefix(t.key, "tag:")
		switch {
		case len(t.values) == 0:
			e.fail("the list for %.140s is empty, so it selects no hosts", t.key)
		case isLabel:
			filter := fleet.LabelFilter{Key: label}
			for _, v := range t.values {
				filter.Values = append(filter.Values, e.trusted(v))
			}
			h.Labels = append(h.Labels, filter)
		case t.key == "tag-key" && len(t.values) == 1:
			h.Labels = append(h.Labels, fleet.LabelFilter{Key: e.trusted(t.values[0])})
		case t.key != "InstanceIds":
			e.fail("invalid key %.140q: expected InstanceIds, tag:KEY, or tag-key with one value", t.key)
		case h.Nodes != nil:
			e.fail("only one target can have the key InstanceIds")
		default:
			for _, v := range t.values {
				h.Nodes = append(h.Nodes, e.host(v))
			}
		}
	}
	for i := range h.Labels {
		if h.Labels[i].Key == "Patch Group" {
			h.Labels[i].Key = "PatchGroup"
		}
		e.check(fleet.CheckLabel(h.Labels[i].Key, ""))
	}
	if slices.Equal(h.Nodes, []string{"*"}) {
		h.Nodes, h.All = nil, len(h.Labels) == 0
	}
	return h
}

// host evaluates an ID, name or node set.
func (e *evaluator) host(input any) string {
	text, origin := e.scalar(input)
	text = strings.TrimSpace(text)
	_, err := fleet.ParseNodeID(text)
	switch {
	case origin >= fleet.FromHost:
		e.fail("the output of a host cannot select hosts, nor can its name in an event: use a parameter, labels, $.detail.instance-id or DescribeInstanceInformation")
	case origin == fleet.FromFleet && err != nil:
		e.fail("a value from an event or stored data can select hosts only by ID, got %.80q", text)
	case text == "":
		e.fail("the name of a host is empty")
	}
	return text
}
