package runbook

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

// ReleasedHosts is Hosts with the target keys of release 0.3.0, and its errors for the others.
func (s *Step) ReleasedHosts(scope Scope) (*Hosts, error) {
	return s.hosts(&evaluator{scope: scope, released: true})
}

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
	return evaluated(e, hosts)
}

// singleHost evaluates the InstanceId of a script or webhook. It returns nil if a person left it empty.
func (e *evaluator) singleHost(s *Step) *Hosts {
	text, origin := e.scalar(e.at(s.Inputs, "InstanceId"))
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
	ids := e.items(e.at(s.Inputs, "InstanceIds"))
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
		if !e.released && strings.EqualFold(t.key, "InstanceIds") {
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
				filter.Values = append(filter.Values, e.trusted(v))
			}
			h.Labels = append(h.Labels, filter)
		case t.key == "tag-key" && len(t.values) == 1:
			h.Labels = append(h.Labels, fleet.LabelFilter{Key: e.trusted(t.values[0])})
		case isGroup && !e.released:
			e.group(h, t)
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

	// Translate tag keys to label keys. Release 0.3.0 translates only "Patch Group".
	for i := range h.Labels {
		if h.Labels[i].Key == "Patch Group" {
			h.Labels[i].Key = "PatchGroup"
		} else if !e.released {
			h.Labels[i].Key = tagkey.Either(h.Labels[i].Key)
		}
		e.check(fleet.CheckLabel(h.Labels[i].Key, ""))
	}

	if h.Group != "" && h.Nodes != nil {
		e.fail("specify either InstanceIds or a resource group")
	}
	if slices.Equal(h.Nodes, []string{"*"}) {
		h.Nodes = nil
		h.All = len(h.Labels) == 0
	}
	return h
}

// group evaluates a target that names a resource group, or the types of its resources.
func (e *evaluator) group(h *Hosts, t target) {
	isHosts := func(v any) bool { return slices.Contains(HostResourceTypes, e.trusted(v)) }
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
		h.Group, err = fleet.ParseTargetName(e.trusted(t.values[0]))
		e.check(err)
	}
}

// HostResourceTypes are the resource types of a resource group that include hosts.
var HostResourceTypes = []string{"AWS::SSM::ManagedInstance", "AWS::EC2::Instance", "AWS::AllSupported"}

// extendsTargets reports whether a step has Targets that release 0.3.0 rejects.
func (s *Step) extendsTargets() bool {
	anyValue := func(string) (Value, error) { return Value{Data: "x"}, nil }
	accepts := func(e *evaluator) bool {
		e.targetHosts(e.targets(s))
		return e.err == nil
	}

	current := &evaluator{scope: anyValue}
	released := &evaluator{scope: anyValue, released: true}
	return accepts(current) && !accepts(released)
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
