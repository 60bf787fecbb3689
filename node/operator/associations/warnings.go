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

	// A check is a dry run, which only the document's current version is known to honor.
	if d.a.FollowDocuments && document.AsksForCheck(d.a.Parameters) {
		const remedy = "remove --follow-documents, or FollowDocuments in a file"
		const problem = "this check also runs later versions of its document, whose steps may ignore Check"
		warnings = append(warnings, d.warning("FollowDocuments", remedy, problem))
	}
	return warnings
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
