package compliance

// A Standing is the result of one compliance rule for the whole fleet, with a verdict for each host.
// There are three kinds of rules: inventory queries, which are stored or built in; associations,
// which appear as rules named state:NAME; and PatchRule.

import (
	"cmp"
	"context"
	"slices"
	"strings"
	"time"

	"fleet/node/api/client"
	"fleet/node/fleet"
	"fleet/node/operator/patching"
	"fleet/node/operator/query"
	"fleet/node/operator/targets"
	"fleet/node/spec/definition"
	"fleet/node/spec/findingspec"
)

// The rule that Patches returns.
const (
	PatchRule     = findingspec.PatchRule
	PatchTitle    = "Hosts have the patches that their baseline approves"
	PatchSeverity = "HIGH"
)

// RequireHosts fails if the caller's roles cover no hosts, because every rule would then pass.
func RequireHosts(ctx context.Context, api *client.Client) error {
	if !api.Limited() {
		return nil
	}
	hosts, err := targets.Resolve(ctx, api, targets.Selector{All: true})
	if err != nil {
		return err
	}
	return hosts.Require()
}

// Evaluate returns the results of all stored rules and associations. at is a past day, or
// empty for the current state.
func Evaluate(ctx context.Context, api *client.Client, at string) ([]*Standing, error) {
	stored, err := AllRules(ctx, api, at)
	if err != nil {
		return nil, err
	}
	ofAssociations, err := Associations(ctx, api, at)
	return slices.Concat(stored, ofAssociations), err // the rules' results are valid even with an error
}

// AllRules returns the standings of all stored and built-in rules, except PatchRule.
func AllRules(ctx context.Context, api *client.Client, at string) ([]*Standing, error) {
	const withHardening = true
	rules, err := allRules(ctx, api, at, withHardening)
	if err != nil {
		return nil, err
	}
	return Rules(ctx, api, at, rules)
}

// allRules returns the definitions of the stored and built-in rules, without evaluating them.
// withHardening adds a rule for each hardening profile that is in use. If only the
// built-in rules cannot be listed, it returns the stored ones with the error.
func allRules(ctx context.Context, api *client.Client, at string, withHardening bool) ([]fleet.DefinitionView, error) {
	all, err := api.Definitions(ctx, fleet.DescribeDefinitionsRequest{Type: definition.RuleType, Contents: true})
	if err != nil {
		return nil, err
	}
	builtIn, err := builtInRules(ctx, api, at, withHardening)
	return append(all.Definitions, builtIn...), err
}

// EvaluateOne returns the standing of a stored rule, of state:NAME or of PatchRule.
func EvaluateOne(ctx context.Context, api *client.Client, at, name string, now time.Time) (_ *Standing, err error) {
	var list []*Standing
	switch {
	case name == PatchRule:
		return Patches(ctx, api, at, now, patching.MaxAge{})
	case strings.HasPrefix(name, findingspec.AssociationPrefix):
		list, err = Associations(ctx, api, at)
	default:
		list, err = evaluateRulesNamed(ctx, api, at, name)
	}
	if err != nil {
		return nil, err
	}

	if i := slices.IndexFunc(list, func(s *Standing) bool { return s.Rule == name }); i >= 0 {
		return list[i], nil
	}
	return nil, fleet.Errorf(fleet.NotFound, "rule %.140q not found", name).WithHint("list the rules with: fleet compliance")
}

// evaluateRulesNamed is like AllRules, but skips the rules that have another name.
func evaluateRulesNamed(ctx context.Context, api *client.Client, at, name string) ([]*Standing, error) {
	const withHardening = true
	rules, err := allRules(ctx, api, at, withHardening)
	if err != nil {
		return nil, err
	}
	rules = slices.DeleteFunc(rules, func(v fleet.DefinitionView) bool { return v.Name != name })
	return Rules(ctx, api, at, rules)
}

// Association returns the name of the association that the standing is for, or "".
func (s *Standing) Association() string {
	if name, ok := strings.CutPrefix(s.Rule, findingspec.AssociationPrefix); ok {
		return name
	}
	return ""
}

// WorstFirst orders the statuses of verdicts.
var WorstFirst = []string{patching.NonCompliant, patching.Unknown, patching.Compliant}

// worseStatus returns the worse of two statuses, both of which must be in WorstFirst.
func worseStatus(a, b string) string {
	rankA := slices.Index(WorstFirst, a)
	rankB := slices.Index(WorstFirst, b)
	return WorstFirst[min(rankA, rankB)]
}

// ByHost returns the worst status of each host that has a verdict. While a rule cannot be
// evaluated, no host is compliant. A name in a query result that matches no host is used as
// its own key.
func ByHost(list []*Standing) map[fleet.NodeID]string {
	bestPossible := patching.Compliant
	if slices.ContainsFunc(list, func(s *Standing) bool { return s.Problem != "" }) {
		bestPossible = patching.Unknown
	}

	worst := map[fleet.NodeID]string{}
	for _, s := range list {
		for _, v := range s.Hosts {
			id := cmp.Or(v.ID, fleet.NodeID(v.Name))
			soFar := cmp.Or(worst[id], bestPossible)
			worst[id] = worseStatus(soFar, v.Status)
		}
	}
	return worst
}

// ByHostOn is ByHost for all rules at the end of a past day. It returns nil if the history
// does not have that day.
func ByHostOn(ctx context.Context, api *client.Client, day string) (map[fleet.NodeID]string, error) {
	// The rows of this query do not matter, only whether there is any data for the day.
	probe, err := query.Ask(ctx, api, fleet.QueryInventoryRequest{Query: "SELECT node FROM instance LIMIT 1", At: day})
	if err != nil || probe.NoData {
		return nil, err
	}
	list, err := Evaluate(ctx, api, day)
	if err != nil {
		return nil, err
	}
	return ByHost(list), nil
}
