package folders

// This file previews a Draft, which is one definition in an editor. Besides the diff, the preview
// shows effects that depend on the type: when a maintenance window runs, which hosts apply an
// association (a document that they keep applied), which hosts a role covers, and which runs a change
// freeze skips.

import (
	"cmp"
	"context"
	"fmt"
	"slices"
	"strings"
	"time"

	"fleet/node/api/client"
	"fleet/node/fleet"
	"fleet/node/lib/textdiff"
	"fleet/node/operator"
	"fleet/node/operator/access"
	"fleet/node/operator/associations"
	"fleet/node/operator/definitions"
	"fleet/node/operator/freezes"
	"fleet/node/operator/standing"
	"fleet/node/operator/windows"
	"fleet/node/spec/association"
	"fleet/node/spec/nodeset"
	"fleet/node/spec/policy"
	"fleet/node/spec/window"
)

// An Outlook is what saving a draft would do.
type Outlook struct {
	Unchanged bool
	Diff      []string
	Notes     []string
	Warnings  []fleet.Warning
	Tasks     *fleet.Window        // selects the hosts of a window or association
	Runs      []windows.Occurrence // the next runs; for a freeze, those that it skips
}

// Preview returns what Save would do, or the error with which it would fail.
func (d *Draft) Preview(ctx context.Context, api *client.Client, now time.Time) (*Outlook, error) {
	plan, err := d.plan(ctx, api)
	if err != nil {
		return nil, err
	}

	// A rehearsal asks the fleet for the side effects of the plan, without applying it.
	consequences, err := standing.Rehearse(ctx, api, plan.Rehearsal(api))
	if err != nil {
		return nil, err
	}
	o := &Outlook{
		Unchanged: len(plan.Changes) == 0,
		Warnings:  slices.Concat(consequences, plan.Warnings(), plan.Mistakes),
	}

	var content []byte
	if o.Unchanged {
		v, err := definitions.Find(ctx, api, d.Type, d.Name+":"+fleet.SelectNewest)
		if err != nil {
			return nil, err
		}
		content = v.Bytes()
	} else {
		change := &plan.Changes[0]
		content = change.Item.Content
		if change.Change == Update {
			o.Diff = append(textdiff.Unified(change.Texts()), change.AttributeLines()...)
		}
		if change.Pause {
			o.warnf("it is stored paused")
		}
	}

	// The outlook so far is returned even if its effects cannot be determined.
	err = o.addEffects(ctx, api, d, content, now)
	o.Warnings = d.editorWarnings(o.Warnings)
	return o, err
}

// editorWarnings returns warnings without the name of the draft's file, and without duplicates.
func (d *Draft) editorWarnings(warnings []fleet.Warning) []fleet.Warning {
	warnings = operator.Map(warnings, func(w fleet.Warning) fleet.Warning {
		return fleet.Warning{Message: d.stripFileName(w.Message), Remedy: d.stripFileName(w.Remedy)}
	})

	seen := map[string]bool{}
	return slices.DeleteFunc(warnings, func(w fleet.Warning) bool {
		duplicate := seen[w.Message]
		seen[w.Message] = true
		return duplicate
	})
}

func (o *Outlook) warnf(format string, args ...any) {
	o.Warnings = append(o.Warnings, fleet.Warning{Message: fmt.Sprintf(format, args...)})
}

// addEffects adds the hosts and runs of the content that would be stored.
func (o *Outlook) addEffects(ctx context.Context, api *client.Client, d *Draft, content []byte, now time.Time) error {
	switch d.Type {
	case fleet.WindowType:
		detail, err := windows.DescribeDraft(ctx, api, d.Name, content, now)
		if err != nil {
			return err
		}
		o.Tasks = detail.Content
		o.Runs = detail.Upcoming
		o.Warnings = append(o.Warnings, detail.Warnings...)
	case fleet.AssociationType:
		a, err := association.Parse(content)
		if err != nil {
			return err
		}
		o.addAssociationEffects(associations.ImpactOf(ctx, api, d.Name, a, ""), a)
		o.Runs = operator.Map(associations.NextTimes(a, now), func(at time.Time) windows.Occurrence {
			return windows.Occurrence{Window: d.Name, Start: at}
		})
	case fleet.RoleType:
		return o.addRoleEffects(ctx, api, roleOf(content).Rules)
	case fleet.FreezeType:
		f, err := window.ParseFreeze(content)
		if err != nil {
			return err
		}
		effect, err := freezes.EffectOf(ctx, api, f, now)
		if err != nil {
			return err
		}
		o.addFreezeEffects(effect, d.Name)
		if freezes.State(f, now) == "ended" {
			o.warnf("all periods are in the past")
		}
	}
	return nil
}

func (o *Outlook) addAssociationEffects(impact associations.Impact, a *fleet.Association) {
	o.Tasks = association.Rollout(a)
	for _, note := range impact.Notes {
		o.warnf("%s", note)
	}
	if len(impact.Dropped) > 0 {
		o.warnf("these hosts stop applying it, and keep what it has applied: %.500s", nodeset.Fold(impact.Dropped))
	}
	if impact.Repeats {
		o.warnf("saving runs it again on the hosts that have already applied it")
	} else if !o.Unchanged && !association.AwaitsSchedule(a) {
		o.warnf("unless it is paused, saving applies it to the matching hosts at once")
	}
}

// addRoleEffects describes the hosts that each rule of a role covers.
func (o *Outlook) addRoleEffects(ctx context.Context, api *client.Client, rules []fleet.AccessRule) error {
	reaches, err := access.Reaches(ctx, api, rules)
	if fleet.KindOf(err) == fleet.Denied {
		return nil // the preview is still useful to a caller who cannot list hosts
	}
	if err != nil {
		return err
	}

	for i, reach := range reaches {
		if !access.ActsOnHosts(&rules[i]) {
			continue
		}

		if reach.Hosts == 0 {
			o.warnf("rule %d covers no host: check its labels", i+1)
		} else {
			o.Notes = append(o.Notes, describeRule(i+1, rules[i], reach.Hosts))
		}
		if len(reach.ExcludedVoters) > 0 {
			o.warnf("rule %d leaves out the voters %s", i+1, nodeset.Fold(reach.ExcludedVoters))
		}
	}
	return nil
}

// describeRule returns a text such as "rule 2 covers 5 hosts, and allows shells as deploy".
func describeRule(number int, rule fleet.AccessRule, hosts int) string {
	text := fmt.Sprintf("rule %d covers %s", number, operator.Count(hosts, "host"))

	onlyTunnels := len(rule.Tunnels) > 0
	if !onlyTunnels && policy.OfRules([]fleet.AccessRule{rule}).Has(policy.StartSession) {
		accounts := cmp.Or(strings.Join(rule.Accounts, " or "), "any account, including root")
		accounts = strings.Replace(accounts, fleet.Personal, "each person's own account", 1)
		text += ", and allows shells as " + accounts
	}
	if len(rule.Groups) > 0 {
		text += ", in the groups " + strings.Join(rule.Groups, " and ")
	}
	return text
}

func (o *Outlook) addFreezeEffects(effect *freezes.Effect, name string) {
	for _, s := range effect.Skipped {
		for _, at := range s.Runs {
			o.Runs = append(o.Runs, windows.Occurrence{Window: s.Window, Start: at, Frozen: name})
		}
	}
	slices.SortStableFunc(o.Runs, func(a, b windows.Occurrence) int { return a.Start.Compare(b.Start) })
	for _, pattern := range effect.Unmatched {
		o.warnf("%s matches no window that you can read", pattern)
	}
}
