package gateway

import (
	"context"
	"slices"
	"strings"

	"fleet/node/fleet"
	"fleet/node/lib/awsjson"
	"fleet/node/lib/lazyregexp"
	"fleet/node/operator"
	"fleet/node/operator/targets"
	"fleet/node/spec/runbook"
	"fleet/node/ssm"
)

const (
	idsKey       = "InstanceIds"
	groupKey     = "resource-groups:Name"
	groupTypeKey = "resource-groups:ResourceTypeFilters"
)

var (
	nodeKind   = &kind{resource: "managed-instance"}
	instanceID = lazyregexp.New(`^m?i-\w+$`)
)

// node returns the host with an ID or ARN. Unless brief is set, it includes the ping status.
func (c *call) node(ctx context.Context, id string, brief bool) (*fleet.NodeView, error) {
	id = nodeKind.withoutARN(id)
	n, err := targets.One(ctx, c.api, id, brief)
	matchedByName := err == nil && string(n.InstanceId) != id // a name is not an ID
	if matchedByName || kindOf(err) == fleet.NotFound || kindOf(err) == fleet.Invalid {
		return nil, noSuchNode(ssm.InvalidInstanceId, id)
	}
	return n, err
}

func noSuchNode(code, id string) error {
	return fleet.CodeErrorf(fleet.NotFound, code, "there is no managed node with the ID %.100q", id)
}

// selectorOf converts SSM's targets, all of which must match. A resource group is a saved target.
func selectorOf(all []ssm.Target) (sel targets.Selector, _ error) {
	wrong := func(format string, args ...any) (targets.Selector, error) {
		return sel, awsjson.Invalidf(format, args...)
	}

	for _, t := range all {
		if strings.EqualFold(t.Key, idsKey) {
			t.Key = idsKey
		}
		label, isTag := strings.CutPrefix(t.Key, tagPrefix)
		switch {
		case len(t.Values) == 0:
			return wrong("the target %q has no values", t.Key)
		case isTag:
			sel.Labels = append(sel.Labels, fleet.LabelFilter{Key: labelKey(label), Values: t.Values})
		case t.Key == groupTypeKey:
			if !slices.ContainsFunc(t.Values, func(v string) bool { return slices.Contains(runbook.HostResourceTypes, v) }) {
				return wrong("%s must include %s: fleet has no other resources", t.Key, runbook.HostResourceTypes[0])
			}
		case t.Key != idsKey && t.Key != groupKey && t.Key != "tag-key":
			return sel, unsupported("the target key %q", t.Key)
		case t.Key != idsKey && len(t.Values) > 1:
			return sel, unsupported("more than one value for the target key %s", t.Key)
		case t.Key == "tag-key":
			sel.Labels = append(sel.Labels, fleet.LabelFilter{Key: labelKey(t.Values[0])})
		case sel.All || sel.Sets != nil:
			return wrong("only one target can have the key %s or %s", idsKey, groupKey)
		case t.Key == groupKey:
			if _, err := fleet.ParseTargetName(t.Values[0]); err != nil {
				return wrong("the resource group must be a saved target: %v", err)
			}
			sel.Sets = []string{"@" + t.Values[0]}
		case slices.Equal(t.Values, []string{"*"}):
			sel.All = true
		default:
			if i := slices.IndexFunc(t.Values, func(id string) bool { return !instanceID.MatchString(id) }); i >= 0 {
				return wrong("%.100q is not an instance ID", t.Values[i])
			}
			sel.Sets = t.Values
		}
	}

	if !sel.All && len(sel.Sets)+len(sel.Labels) == 0 {
		return wrong("the targets select no hosts: specify instance IDs, tags or a resource group")
	}
	// All targets must match, so labels narrow "*".
	sel.All = sel.All && len(sel.Labels) == 0
	return sel, nil
}

// windowTargetOf converts SSM's targets for a window or association, which has yet to resolve them.
func windowTargetOf(all []ssm.Target) (fleet.WindowTarget, error) {
	sel, err := selectorOf(all)
	return fleet.WindowTarget{All: sel.All, Labels: sel.Labels, Nodes: sel.Sets}, err
}

// targetsOf converts a resolved target back. Exclusions have no equivalent in SSM. They are shown
// under keys that selectorOf rejects, so that a client cannot drop them unnoticed.
func targetsOf(t fleet.WindowTarget) (all []ssm.Target) {
	add := func(key string, values ...string) {
		if len(values) > 0 {
			all = append(all, ssm.Target{Key: key, Values: values})
		}
	}
	text := func(id fleet.NodeID) string { return string(id) }

	if t.All {
		add(idsKey, "*")
	}
	add(idsKey, operator.Map(t.InstanceIds, text)...)
	add("fleet:not:"+idsKey, operator.Map(t.ExcludeIds, text)...)

	for i, l := range slices.Concat(t.Labels, t.Without) {
		prefix := ""
		if i >= len(t.Labels) {
			prefix = "fleet:not:"
		}
		if len(l.Values) > 0 {
			add(prefix+tagPrefix+tagKey(l.Key), l.Values...)
		} else {
			add(prefix+"tag-key", tagKey(l.Key))
		}
	}
	return all
}

func usesResourceGroup(all []ssm.Target) bool {
	return slices.ContainsFunc(all, func(t ssm.Target) bool { return t.Key == groupKey })
}

// A targetSpelling records targets exactly as a client sent them, if that differs from the
// plain form derived from the stored content. Terraform reports drift unless it reads back
// what it sent.
type targetSpelling struct {
	Sent []ssm.Target
	For  string // the digest of the plain form
}

func spellTargets(sent, plain []ssm.Target) targetSpelling {
	if encode(sent) == encode(plain) {
		return targetSpelling{}
	}
	return targetSpelling{sent, shortDigest(plain)}
}

// or returns s.Sent if it is still equivalent to plain, and otherwise plain. The check is
// needed because anyone who can edit the object can forge s. A resource group cannot be
// checked this way, so an update that names one always resolves it again.
func (s targetSpelling) or(plain []ssm.Target) []ssm.Target {
	if s.For != shortDigest(plain) {
		return plain
	}
	if usesResourceGroup(s.Sent) || canonicalTargets(s.Sent) == canonicalTargets(plain) {
		return s.Sent
	}
	return plain
}

// canonicalTargets returns the same text for equivalent targets.
func canonicalTargets(all []ssm.Target) string {
	sel, err := selectorOf(all)
	if err != nil {
		if slices.ContainsFunc(all, func(t ssm.Target) bool { return t.Key != windowTargetsKey }) {
			return encode(all)
		}
		sel.Sets = slices.Concat(operator.Map(all, func(t ssm.Target) []string { return t.Values })...)
	}
	return encode([]any{sel.All, sel.Labels, slices.Compact(slices.Sorted(slices.Values(sel.Sets)))})
}
