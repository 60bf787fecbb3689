package associations

// Hosts keep what an association has applied after an edit drops it, or after the association is removed.
// This file names those things. The results are advisory, so read errors are ignored.

import (
	"context"
	"fmt"
	"slices"

	"fleet/node/api/client"
	"fleet/node/document"
	"fleet/node/fleet"
	"fleet/node/operator"
	"fleet/node/operator/definitions"
)

// Leftovers warns about what the active version has set up, and d no longer manages. It is for a Draft
// that is about to be stored.
func (d *Draft) Leftovers() []fleet.Warning {
	return d.leftoversOf(activeDraft(d.linter.ctx, d.linter.api, d.name))
}

// Follows reports whether a new version of one of the documents changes the association.
func (d *Draft) Follows(documents []string) bool {
	return d.a.FollowDocuments && slices.Contains(documents, d.a.Document)
}

// WatchFollowers notes what the associations that follow some documents manage now. Call the
// result after those documents have changed, to warn about what the associations no longer manage.
func WatchFollowers(ctx context.Context, api *client.Client, documents []string) (leftovers func() []fleet.Warning) {
	var followers []*Draft
	all, _ := List(ctx, api)
	for _, v := range all {
		if !slices.Contains(documents, v.Document) {
			continue
		}
		if d := activeDraft(ctx, api, v.Name); d != nil && d.Follows(documents) {
			followers = append(followers, d)
		}
	}

	return func() (warnings []fleet.Warning) {
		linter := NewLinter(ctx, api, definitions.Store(ctx, api))
		for _, before := range followers {
			after := linter.Add(before.name, before.a, definitions.File{})
			warnings = append(warnings, after.leftoversOf(before)...)
		}
		return warnings
	}
}

func (d *Draft) leftoversOf(active *Draft) []fleet.Warning {
	if active == nil || d.err != nil {
		return nil
	}
	resources, rules := active.steps.Leftovers(d.steps)

	// A host removes the earlier rules in the last port step of the new version.
	if slices.ContainsFunc(d.steps.Claims, func(c document.Claim) bool { return c.PortRule() != "" }) {
		rules = nil
	}
	return leftoverWarnings(d.name, resources, rules)
}

// RemovalLeftovers warns about what hosts keep if an association is removed. Call it beforehand.
func RemovalLeftovers(ctx context.Context, api *client.Client, name string) []fleet.Warning {
	active := activeDraft(ctx, api, name)
	if active == nil {
		return nil
	}
	resources, rules := active.steps.Leftovers(document.Inspection{})
	return leftoverWarnings(name, resources, rules)
}

// activeDraft inspects the version that hosts apply. It returns nil if there is none.
func activeDraft(ctx context.Context, api *client.Client, name string) *Draft {
	found, _ := api.Associations(ctx, name)
	if len(found) == 0 || found[0].ActiveVersion == 0 {
		return nil
	}
	a, err := Active(ctx, api, &found[0])
	if err != nil {
		return nil
	}
	return NewLinter(ctx, api, definitions.Store(ctx, api)).Add(name, a, definitions.File{})
}

// leftoverWarnings lists port rules apart from other resources, because each can keep access open.
func leftoverWarnings(name string, resources, rules []string) (warnings []fleet.Warning) {
	if len(rules) > 0 {
		warnings = append(warnings, fleet.Warning{
			Message: fmt.Sprintf("association %s: hosts keep firewall rules that it no longer manages: %s", name, operator.Some(rules)),
			Remedy:  "Fleet-Port with the same Port and Source and the opposite State replaces such a rule, and overrides wider ones for that source",
		})
	}
	if len(resources) > 0 {
		warnings = append(warnings, fleet.Warning{
			Message: fmt.Sprintf("association %s: hosts keep what it no longer manages: %s", name, operator.Some(resources)),
			Remedy:  "to undo that, apply a step that reverses it, such as one with state: absent or removeGroups",
		})
	}
	return warnings
}
