package ssmview

import (
	"maps"
	"net"
	"slices"
	"strings"

	"fleet/node/fleet"
	"fleet/node/ssm"
	"fleet/raftfsm/entry"
	"fleet/raftfsm/state"
)

// Activations reads the signed requests of activations, each once. A request outlives its
// activation for as long as a host that joined with it is known.
type Activations struct {
	View   state.View
	parsed map[fleet.ActivationID]entry.CreateActivationV1
}

// Request returns an empty request if there is none, as for the first host.
func (a *Activations) Request(id fleet.ActivationID) entry.CreateActivationV1 {
	if req, known := a.parsed[id]; known || id == "" {
		return req
	}

	row := a.View.Request(entry.KindCreateActivation, string(id))
	if row == nil {
		return entry.CreateActivationV1{}
	}
	req, err := entry.ParseCreateActivation(row.Request)
	if err != nil {
		return entry.CreateActivationV1{}
	}

	if a.parsed == nil {
		a.parsed = map[fleet.ActivationID]entry.CreateActivationV1{}
	}
	a.parsed[id] = *req
	return *req
}

// Instance returns a host's SSM description, without the fields that come from heartbeats.
func Instance(n *fleet.Node, activations *Activations) ssm.InstanceInformation {
	info := ssm.InstanceInformation{
		InstanceId:       string(n.ID),
		ActivationId:     string(n.Activation),
		IamRole:          activations.Request(n.Activation).IamRole,
		RegistrationDate: ssm.Time(fleet.InstantOf(n.Enrolled)),
		ResourceType:     ssm.ResourceManagedInstance,
		Name:             n.Name,
		ComputerName:     n.Name,
	}
	if host, _, err := net.SplitHostPort(n.Address); err == nil {
		info.IPAddress = host
	}
	return info
}

// MatchesInstance applies a filter. It rejects the keys that the state cannot answer.
func MatchesInstance(n *fleet.Node, f ssm.InstanceInformationStringFilter, activations *Activations) (bool, error) {
	has := func(v string) (bool, error) { return slices.Contains(f.Values, v), nil }
	switch f.Key {
	case "InstanceIds":
		return has(string(n.ID))
	case "ActivationIds":
		return has(string(n.Activation))
	case "IamRole":
		return has(activations.Request(n.Activation).IamRole)
	case "ResourceType":
		return has(ssm.ResourceManagedInstance)
	case "tag-key":
		hasLabel := func(key string) bool {
			_, ok := n.Labels[key]
			return ok
		}
		return slices.ContainsFunc(f.Values, hasLabel), nil
	}

	if label, ok := strings.CutPrefix(f.Key, "tag:"); ok {
		value, labeled := n.Labels[label]
		return labeled && slices.Contains(f.Values, value), nil
	}
	return false, fleet.CodeErrorf(fleet.Invalid, ssm.InvalidFilterKey, "unsupported host filter %.80q", f.Key)
}

// Tags lists labels by key.
func Tags(labels map[string]string) []ssm.Tag {
	tags := make([]ssm.Tag, 0, len(labels))
	for _, k := range slices.Sorted(maps.Keys(labels)) {
		tags = append(tags, ssm.Tag{Key: k, Value: labels[k]})
	}
	return tags
}
