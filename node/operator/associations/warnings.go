package associations

// This file warns of settings that are valid, but probably not what their author intends. A Draft is
// an association (d.a) that is about to be stored. In d.warning(word, remedy, message), the word
// locates the setting in the author's file.

import (
	"fmt"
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
		const remedy = "use a document instead: fleet document put --help"
		warnings = append(warnings, d.warning("Script", remedy, "a script does not resolve {{ssm:NAME}}"))
	}

	isCron := strings.HasPrefix(strings.ToLower(d.a.Schedule), "cron")
	if isCron && d.a.ScheduleTimezone == "" && !association.FollowsSSM(d.a) { // SSM's associations always use UTC
		const remedy = "set one with --timezone, or ScheduleTimezone in a file"
		warnings = append(warnings, d.warning("cron", remedy, "the schedule has no time zone, so it is in UTC"))
	}

	// Some hosts may run a release that lacks a feature of the association.
	stepsNeeding040, stepsNeeding050 := d.steps.Recent, d.steps.Late
	warnings = append(warnings, d.upgradeWarnings(stepsNeeding040, "0.4.0", targets.Before040)...)
	warnings = append(warnings, d.upgradeWarnings(stepsNeeding050, "0.5.0", targets.Before050)...)
	warnings = append(warnings, d.hookWarnings()...)
	warnings = append(warnings, d.freezeWarnings()...)

	// A check is a dry run, which only the document's current version is known to honor.
	if d.a.FollowDocuments && document.AsksForCheck(d.a.Parameters) {
		const remedy = "remove --follow-documents, or FollowDocuments in a file"
		const problem = "this check also runs later versions of its document, whose steps may ignore Check"
		warnings = append(warnings, d.warning("FollowDocuments", remedy, problem))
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

// freezeWarnings names the hosts that are too old for SkipDuringFreeze.
func (d *Draft) freezeWarnings() []fleet.Warning {
	if !d.a.SkipDuringFreeze || association.RunByVoters(d.a) {
		return nil
	}
	old := d.hostsWhere(targets.Before060)
	if len(old) == 0 {
		return nil
	}
	return []fleet.Warning{d.warning("SkipDuringFreeze", "upgrade those hosts first: fleet upgrade --help",
		"skipping runs needs release 0.6.0, so once a freeze is stored, scheduled runs will fail on %s", fleet.FewOf(targets.Names(old)))}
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
		denied := d.hostsWhere(func(n fleet.NodeView) bool { return !isGranted(grants, secret, n) })
		if len(denied) == 0 {
			continue
		}

		hosts := nodeset.Fold(targets.Names(denied))
		remedy := fmt.Sprintf("add one with: fleet param grant put %s --label KEY=VALUE", secret)
		warnings = append(warnings, d.warning("Document", remedy, "no grant gives the secret %s to %s", secret, hosts))
	}
	return warnings
}

// isGranted reports whether an active grant lets a host read a secret.
func isGranted(grants []params.Access, secret string, host fleet.NodeView) bool {
	for _, g := range grants {
		if g.Grant.GrantStatus == fleet.GrantDormant {
			continue
		}
		if fleet.Covers(g.Grant.Name, secret) && g.Reader.Is(host.Labels) {
			return true
		}
	}
	return false
}
