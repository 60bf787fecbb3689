package associations

import (
	"fmt"
	"slices"
	"strings"

	"fleet/node/document"
	"fleet/node/fleet"
	"fleet/node/operator/params"
	"fleet/node/operator/targets"
	"fleet/node/spec/association"
	"fleet/node/spec/nodeset"
)

func (d *Draft) settingWarnings() (warnings []fleet.Warning) {
	if strings.Contains(d.a.Script, "{{ssm") {
		warnings = append(warnings, d.warning("Script", "use a document instead: fleet document put --help",
			"a script does not resolve {{ssm:NAME}}"))
	}
	if d.a.ScheduleTimezone == "" && strings.HasPrefix(strings.ToLower(d.a.Schedule), "cron") {
		warnings = append(warnings, d.warning("cron", "set one with --timezone, or ScheduleTimezone in a file",
			"the schedule has no time zone, so it is in UTC"))
	}
	warnings = append(warnings, d.upgradeWarnings(d.steps.Recent, "0.4.0", targets.Before040)...)
	warnings = append(warnings, d.upgradeWarnings(d.steps.Late, "0.5.0", targets.Before050)...)
	warnings = append(warnings, d.hookWarnings()...)
	if d.a.FollowDocuments && document.AsksForCheck(d.a.Parameters) {
		warnings = append(warnings, d.warning("FollowDocuments", "remove --follow-documents, or FollowDocuments in a file",
			"this check also runs later versions of its document, whose steps may ignore Check"))
	}
	return warnings
}

// upgradeWarnings names the hosts that are too old for steps that need a release.
func (d *Draft) upgradeWarnings(steps []string, release string, isOld func(fleet.NodeView) bool) []fleet.Warning {
	if len(steps) == 0 {
		return nil
	}
	old := d.hostsWhere(isOld)
	if len(old) == 0 {
		return nil
	}
	return []fleet.Warning{d.warning("Document", "upgrade those hosts first: fleet upgrade --help",
		"step %s needs release %s, and will fail on %s", steps[0], release, fleet.FewOf(targets.Names(old)))}
}

// hostsWhere returns those of the association's hosts that meet a condition.
func (d *Draft) hostsWhere(matches func(fleet.NodeView) bool) (hosts []fleet.NodeView) {
	for _, n := range d.hosts() {
		if matches(n) {
			hosts = append(hosts, n)
		}
	}
	return hosts
}

// hookWarnings names the hosts that are too old for the association's hooks.
func (d *Draft) hookWarnings() []fleet.Warning {
	hooks := association.HooksOf(d.a).Names()
	if len(hooks) == 0 {
		return nil
	}
	old := d.hostsWhere(targets.Before050)
	if len(old) == 0 {
		return nil
	}
	return []fleet.Warning{d.warning(hooks[0], "upgrade those hosts first: fleet upgrade --help",
		"the script %s needs release 0.5.0, so every run will fail on %s", hooks[0], fleet.FewOf(targets.Names(old)))}
}

// MissingGrants names the secrets that some hosts have no grant for. It returns nothing if
// the caller cannot read enough to know.
func (d *Draft) MissingGrants() (warnings []fleet.Warning) {
	if len(d.secrets) == 0 || d.linter.api.Limited() {
		return nil
	}
	grants, err := d.linter.grants()
	if err != nil {
		return nil
	}

	for _, secret := range d.secrets {
		denied := slices.DeleteFunc(slices.Clone(d.hosts()), func(n fleet.NodeView) bool {
			return slices.ContainsFunc(grants, func(g params.Access) bool {
				return g.Grant.GrantStatus != fleet.GrantDormant && fleet.Covers(g.Grant.Name, secret) && g.Reader.Is(n.Labels)
			})
		})
		if len(denied) > 0 {
			warnings = append(warnings, d.warning("Document", fmt.Sprintf("add one with: fleet param grant put %s --label KEY=VALUE", secret),
				"no grant gives the secret %s to %s", secret, nodeset.Fold(targets.Names(denied))))
		}
	}
	return warnings
}
