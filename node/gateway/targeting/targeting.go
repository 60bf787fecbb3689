// Package targeting converts between SSM's targets and fleet's selections of hosts, and finds a host by
// its ID.
//
// An SSM target is a key with values. It corresponds to these fields of a targets.Selector:
//
//	InstanceIds=*              All
//	InstanceIds=mi-1,mi-2      Sets: mi-1, mi-2
//	resource-groups:Name=web   Sets: @web, a "saved target", which is a stored selection of hosts
//	tag:role=db                Labels: role has the value db
//	tag-key=role               Labels: role has any value
package targeting

import (
	"context"
	"slices"
	"strings"

	"fleet/node/fleet"
	"fleet/node/gateway/awserr"
	"fleet/node/gateway/call"
	"fleet/node/gateway/objects"
	"fleet/node/gateway/shapes"
	"fleet/node/lib/awsjson"
	"fleet/node/lib/lazyregexp"
	"fleet/node/operator"
	"fleet/node/operator/targets"
	"fleet/node/operator/windows"
	"fleet/node/spec/runbook"
	"fleet/node/spec/tagkey"
	"fleet/node/ssm"
)

// Keys of targets.
const (
	WindowTargetsKey = "WindowTargetIds"
	IDsKey           = "InstanceIds"
	GroupKey         = "resource-groups:Name"
	groupTypeKey     = "resource-groups:ResourceTypeFilters"

	// exclusionPrefix starts the key of a target whose hosts are left out. See ToSSM.
	exclusionPrefix = "fleet:not:"
)

// InstanceID matches text that has the form of an instance ID in SSM or EC2.
var InstanceID = lazyregexp.New(`^m?i-\w+$`)

// FindNode returns the host with an ID or ARN. Unless brief is set, it includes the ping status.
func FindNode(ctx context.Context, c *call.Call, id string, brief bool) (*fleet.NodeView, error) {
	id = objects.Node.WithoutARN(id)
	n, err := targets.One(ctx, c.API, id, brief)
	matchedByName := err == nil && string(n.InstanceId) != id // a name is not an ID
	if matchedByName || awserr.KindOf(err) == fleet.NotFound || awserr.KindOf(err) == fleet.Invalid {
		return nil, NoSuchNode(ssm.InvalidInstanceId, id)
	}
	return n, err
}

// NoSuchNode returns the error for an unknown host. Its code differs between operations.
func NoSuchNode(code, id string) error {
	return fleet.CodeErrorf(fleet.NotFound, code, "there is no managed node with the ID %.100q", id)
}

// SelectorOf converts SSM's targets, all of which must match. A resource group is a saved target.
func SelectorOf(all []ssm.Target) (sel targets.Selector, _ error) {
	for _, t := range all {
		if err := addTarget(&sel, t); err != nil {
			return sel, err
		}
	}

	if !sel.All && len(sel.Sets)+len(sel.Labels) == 0 {
		return sel, awsjson.Invalidf("the targets select no hosts: specify instance IDs, tags or a resource group")
	}
	// All targets must match, so labels narrow "*".
	sel.All = sel.All && len(sel.Labels) == 0
	return sel, nil
}

// addTarget narrows sel by one target.
func addTarget(sel *targets.Selector, t ssm.Target) error {
	if strings.EqualFold(t.Key, IDsKey) {
		t.Key = IDsKey
	}
	if len(t.Values) == 0 {
		return awsjson.Invalidf("the target %q has no values", t.Key)
	}
	takesOneValue := t.Key == GroupKey || t.Key == "tag-key"
	if takesOneValue && len(t.Values) > 1 {
		return awserr.Unsupported("more than one value for the target key %s", t.Key)
	}

	tag, isTag := strings.CutPrefix(t.Key, shapes.TagPrefix)
	switch {
	case isTag:
		sel.Labels = append(sel.Labels, fleet.LabelFilter{Key: tagkey.Label(tag), Values: t.Values})
	case t.Key == "tag-key":
		sel.Labels = append(sel.Labels, fleet.LabelFilter{Key: tagkey.Label(t.Values[0])})
	case t.Key == IDsKey, t.Key == GroupKey:
		return setHosts(sel, t)
	case t.Key == groupTypeKey:
		// This filter cannot narrow the selection, because all of fleet's resources are hosts.
		isHostType := func(v string) bool { return slices.Contains(runbook.HostResourceTypes, v) }
		if !slices.ContainsFunc(t.Values, isHostType) {
			return awsjson.Invalidf("%s must include %s: fleet has no other resources", t.Key, runbook.HostResourceTypes[0])
		}
	default:
		return awserr.Unsupported("the target key %q", t.Key)
	}
	return nil
}

// setHosts makes sel select the hosts of a target with instance IDs or a resource group.
func setHosts(sel *targets.Selector, t ssm.Target) error {
	if sel.All || sel.Sets != nil {
		return awsjson.Invalidf("only one target can have the key %s or %s", IDsKey, GroupKey)
	}

	switch {
	case t.Key == GroupKey:
		if _, err := fleet.ParseTargetName(t.Values[0]); err != nil {
			return awsjson.Invalidf("the resource group must be a saved target: %v", err)
		}
		sel.Sets = []string{"@" + t.Values[0]}
	case slices.Equal(t.Values, []string{"*"}):
		sel.All = true
	default:
		for _, id := range t.Values {
			if !InstanceID.MatchString(id) {
				return awsjson.Invalidf("%.100q is not an instance ID", id)
			}
		}
		sel.Sets = t.Values
	}
	return nil
}

// FromSSM converts SSM's targets for a window or association, which has yet to resolve them.
func FromSSM(all []ssm.Target) (fleet.WindowTarget, error) {
	sel, err := SelectorOf(all)
	return fleet.WindowTarget{All: sel.All, Labels: sel.Labels, Nodes: sel.Sets}, err
}

// ToSSM converts a resolved target back. Exclusions have no equivalent in SSM. They are shown
// under keys that SelectorOf rejects, so that a client cannot drop them unnoticed.
func ToSSM(t fleet.WindowTarget) (all []ssm.Target) {
	if t.All {
		all = append(all, ssm.Target{Key: IDsKey, Values: []string{"*"}})
	}
	if len(t.InstanceIds) > 0 {
		all = append(all, idsTarget(t.InstanceIds))
	}
	if len(t.ExcludeIds) > 0 {
		all = append(all, asExclusion(idsTarget(t.ExcludeIds)))
	}

	for _, label := range t.Labels {
		all = append(all, labelTarget(label))
	}
	for _, label := range t.Without {
		all = append(all, asExclusion(labelTarget(label)))
	}
	return all
}

func idsTarget(ids []fleet.NodeID) ssm.Target {
	values := operator.Map(ids, func(id fleet.NodeID) string { return string(id) })
	return ssm.Target{Key: IDsKey, Values: values}
}

func labelTarget(label fleet.LabelFilter) ssm.Target {
	tag := tagkey.Tag(label.Key)
	if len(label.Values) == 0 {
		return ssm.Target{Key: "tag-key", Values: []string{tag}}
	}
	return ssm.Target{Key: shapes.TagPrefix + tag, Values: label.Values}
}

func asExclusion(t ssm.Target) ssm.Target {
	t.Key = exclusionPrefix + t.Key
	return t
}

// UsesResourceGroup reports whether the targets name a saved target.
func UsesResourceGroup(all []ssm.Target) bool {
	return slices.ContainsFunc(all, func(t ssm.Target) bool { return t.Key == GroupKey })
}

// IsPlaceholder reports whether all is what SSM shows as the targets of a runbook that has none.
// Configurations that were copied from an account contain it.
func IsPlaceholder(all []ssm.Target) bool {
	return len(all) == 1 && all[0].Key == "aws:NoOpAutomationTag"
}

// A Spelling records targets exactly as a client sent them, if that differs from the "plain form"
// that ToSSM derives from the stored content. For example, the client may list tags before instance
// IDs, which ToSSM puts first. Terraform reports drift unless it reads back what it sent.
type Spelling struct {
	Sent []ssm.Target
	For  string // the digest of the plain form
}

// NewSpelling records the targets that a client sent. The result is empty if they equal the plain form.
func NewSpelling(sent, plain []ssm.Target) Spelling {
	if shapes.Encode(sent) == shapes.Encode(plain) {
		return Spelling{}
	}
	return Spelling{sent, shapes.ShortDigest(plain)}
}

// Or returns s.Sent if it is still equivalent to plain, and otherwise plain. The check is
// needed because anyone who can edit the object can forge s. A resource group cannot be
// checked this way, so an update that names one always resolves it again.
func (s Spelling) Or(plain []ssm.Target) []ssm.Target {
	if s.For != shapes.ShortDigest(plain) {
		return plain // s is empty, or the stored targets have changed since it was recorded
	}
	if len(plain) == 0 && IsPlaceholder(s.Sent) {
		return s.Sent
	}
	if UsesResourceGroup(s.Sent) || canonicalTargets(s.Sent) == canonicalTargets(plain) {
		return s.Sent
	}
	return plain
}

// canonicalTargets returns the same text for equivalent targets.
func canonicalTargets(all []ssm.Target) string {
	sel, err := SelectorOf(all)
	if err != nil {
		// SelectorOf rejects the IDs of a window's targets, which are compared as a set. Anything
		// else that it rejects is equivalent only to itself.
		if slices.ContainsFunc(all, func(t ssm.Target) bool { return t.Key != WindowTargetsKey }) {
			return shapes.Encode(all)
		}
		for _, t := range all {
			sel.Sets = append(sel.Sets, t.Values...)
		}
	}

	distinct := slices.Compact(slices.Sorted(slices.Values(sel.Sets)))
	return shapes.Encode([]any{sel.All, sel.Labels, distinct})
}

// Resolve converts SSM's targets to the stored form.
func Resolve(ctx context.Context, c *call.Call, sent []ssm.Target) (fleet.WindowTarget, error) {
	t, err := FromSSM(sent)
	if err != nil {
		return t, err
	}
	if len(t.Nodes) == 0 {
		return t, nil // labels and "*" are stored as they are
	}
	if UsesResourceGroup(sent) {
		notes, err := windows.ResolveTarget(ctx, c.API, &t)
		c.Warn(notes...)
		return t, err
	}

	// The remaining case is a list of instance IDs. They need no resolving, so the lookup is only
	// for its error, which reports an unknown ID.
	_, err = targets.Describe(ctx, c.API, fleet.DescribeNodesRequest{Nodes: t.Nodes, Brief: true})
	t.InstanceIds = operator.Map(t.Nodes, func(id string) fleet.NodeID { return fleet.NodeID(id) })
	t.Nodes = nil
	return t, err
}
