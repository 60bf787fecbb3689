package runbook

// This file evaluates the inputs that select a step's hosts. A step lists them in InstanceIds, or
// describes them in Targets:
//
//	Targets:
//	  - {Key: InstanceIds, Values: [web1, web2]}
//	  - {Key: "tag:role", Values: [web]}
//
// e.fail does not end the evaluation. It records the first error, which replaces the result.

import (
	"slices"
	"strings"

	"fleet/node/fleet"
	"fleet/node/spec/nodeset"
	"fleet/node/spec/tagkey"
)

// Hosts is a step's host selection. A host must match both Nodes and Labels.
type Hosts struct {
	All    bool
	Nodes  []string // IDs, names and node sets; only IDs if Origin is not fleet.FromPerson
	Labels []fleet.LabelFilter
	Group  fleet.TargetName `json:",omitempty"` // a saved target, in place of Nodes
}

// Hosts returns the hosts of a lock or a step that SendsCommand, or the Targets of an ActionRunbook step.
// It returns nil if a lock, script or webhook names no host, or if there are no Targets that select hosts.
func (s *Step) Hosts(scope Scope) (*Hosts, error) { return s.hosts(&evaluator{scope: scope}) }

func (s *Step) hosts(e *evaluator) (*Hosts, error) {
	var hosts *Hosts
	switch s.Action {
	case ActionCommand:
		hosts = e.listedHosts(s)
	case ActionLock:
		if s.locksHosts() {
			hosts = e.listedHosts(s)
		}
	case ActionRunbook:
		targets := e.targets(s)
		if len(targets) > 0 && !slices.ContainsFunc(targets, target.isValues) {
			hosts = e.targetHosts(targets)
		}
	default:
		hosts = e.singleHost(s)
	}
	return resultOrError(e, hosts)
}

// singleHost evaluates the InstanceId of a script or webhook. It returns nil if a person left it empty.
func (e *evaluator) singleHost(s *Step) *Hosts {
	text, origin := e.scalar(e.selectInput(s.Inputs, "InstanceId"))
	if text == "" && origin == fleet.FromPerson {
		return nil
	}
	if origin == fleet.FromPerson && nodeset.IsExpression(text) {
		e.fail("expected the name or ID of one host, got %.80q", text)
	}

	host := e.host(verbatim{Data: text, Origin: origin})
	return &Hosts{Nodes: []string{host}}
}

// listedHosts evaluates whichever of InstanceIds and Targets a step has.
func (e *evaluator) listedHosts(s *Step) *Hosts {
	targets := e.targets(s)
	ids := e.items(e.selectInput(s.Inputs, "InstanceIds"))
	switch {
	case len(ids) > 0 && len(targets) > 0:
		e.fail("specify either InstanceIds or Targets")
	case len(targets) == 0:
		targets = []target{{key: "InstanceIds", values: ids}}
	default:
		e.input = "Targets" // errors would otherwise name InstanceIds, which was read last
	}
	return e.targetHosts(targets)
}

// target is one of Targets. Its values are not evaluated yet.
type target struct {
	key    string
	values []any
}

// isValues reports whether the target lists parameter values for child runs, instead of hosts.
func (t target) isValues() bool { return t.key == "ParameterValues" }

func (e *evaluator) targets(s *Step) (targets []target) {
	for _, item := range e.items(e.selectInput(s.Inputs, "Targets")) {
		fields, _ := e.fields(item)
		if len(fields) != 2 || fields["Key"] == nil || fields["Values"] == nil {
			e.fail("a target must have exactly Key and Values")
		}
		targets = append(targets, target{key: e.evalTrustedScalar(fields["Key"]), values: e.items(fields["Values"])})
	}
	return targets
}

// targetHosts combines a step's targets into one selection.
func (e *evaluator) targetHosts(targets []target) *Hosts {
	h := &Hosts{}
	for _, t := range targets {
		e.addTarget(h, t)
	}

	for i, filter := range h.Labels {
		key := e.labelKey(filter.Key)
		e.check(fleet.CheckLabel(key, ""))
		h.Labels[i].Key = key
	}

	if h.Group != "" && h.Nodes != nil {
		e.fail("specify either InstanceIds or a resource group")
	}

	// The ID "*" means every host, so only the labels can narrow the selection.
	if slices.Equal(h.Nodes, []string{"*"}) {
		h.Nodes = nil
		h.All = len(h.Labels) == 0
	}
	return h
}

// addTarget narrows h by one target.
func (e *evaluator) addTarget(h *Hosts, t target) {
	if !e.basicTargets && strings.EqualFold(t.key, "InstanceIds") {
		t.key = "InstanceIds"
	}

	label, isLabel := strings.CutPrefix(t.key, "tag:")
	isGroup := strings.HasPrefix(t.key, "resource-groups:") || t.key == "ResourceGroup"
	switch {
	case len(t.values) == 0:
		e.fail("the list for %.140s is empty, so it selects no hosts", t.key)
	case isLabel:
		filter := fleet.LabelFilter{Key: label}
		for _, v := range t.values {
			filter.Values = append(filter.Values, e.evalTrustedScalar(v))
		}
		h.Labels = append(h.Labels, filter)
	case t.key == "tag-key" && len(t.values) == 1:
		h.Labels = append(h.Labels, fleet.LabelFilter{Key: e.evalTrustedScalar(t.values[0])})
	case isGroup && !e.basicTargets:
		e.addResourceGroup(h, t)
	case t.key == "InstanceIds":
		if h.Nodes != nil {
			e.fail("only one target can have the key InstanceIds")
			return
		}
		for _, v := range t.values {
			h.Nodes = append(h.Nodes, e.host(v))
		}
	default:
		e.fail("invalid key %.140q: expected InstanceIds, tag:KEY, or tag-key with one value", t.key)
	}
}

// labelKey translates the key of an AWS tag, such as "Cost Center", to the key of a label.
func (e *evaluator) labelKey(tag string) string {
	if tag == "Patch Group" {
		return "PatchGroup"
	}
	if e.basicTargets {
		return tag
	}
	return tagkey.Either(tag)
}

// addResourceGroup evaluates a target that names a resource group, or the types of its resources.
// fleet's equivalent of a resource group is a saved target.
func (e *evaluator) addResourceGroup(h *Hosts, t target) {
	isHosts := func(v any) bool { return slices.Contains(HostResourceTypes, e.evalTrustedScalar(v)) }
	namesGroup := t.key == "resource-groups:Name" || t.key == "ResourceGroup"
	switch {
	case t.key == "resource-groups:ResourceTypeFilters":
		if !slices.ContainsFunc(t.values, isHosts) {
			e.fail("%s must include %s: fleet has no other resources", t.key, HostResourceTypes[0])
		}
	case !namesGroup, len(t.values) > 1, h.Group != "":
		e.fail("expected one target with the key resource-groups:Name and one value")
	default:
		var err error
		h.Group, err = fleet.ParseTargetName(e.evalTrustedScalar(t.values[0]))
		e.check(err)
	}
}

// HostResourceTypes are the resource types of a resource group that include hosts.
var HostResourceTypes = []string{"AWS::SSM::ManagedInstance", "AWS::EC2::Instance", "AWS::AllSupported"}

// host evaluates an ID, name or node set. The less trusted the value, the less it can select: a
// person can use any form, an event or stored data only an ID, and a host's output nothing.
func (e *evaluator) host(input any) string {
	text, origin := e.scalar(input)
	text = strings.TrimSpace(text)
	_, err := fleet.ParseNodeID(text)
	isID := err == nil

	switch {
	case origin >= fleet.FromHost:
		e.fail("the output of a host cannot select hosts, nor can its name in an event: use a parameter, labels, $.detail.instance-id or DescribeInstanceInformation")
	case origin == fleet.FromFleet && !isID:
		e.fail("a value from an event or stored data can select hosts only by ID, got %.80q", text)
	case text == "":
		e.fail("the name of a host is empty")
	}
	return text
}
