package enroll

import (
	"context"
	"fmt"
	"regexp"
	"slices"
	"strings"

	"fleet/node/operator"
	"fleet/node/protocol/bootstrap"
	"fleet/node/system/openssh"
)

// packagedScript succeeds if the installed binary belongs to a package. On Debian, a query would
// create rpm's database.
const packagedScript = "dpkg-query -S " + installedBinary + ` || { [ -d "$(rpm --eval %_dbpath)" ] && rpm -qf ` + installedBinary + "; }"

// A removalState is what a removal does on one host.
type removalState struct {
	bootstrap.Removal
	begun, done bool
}

// isEnrolled reports whether the host considers itself a member of some fleet.
func (h *host) isEnrolled() bool { return h.removal.Fleet != "" && !h.removal.Left }

func (h *host) hasFleet() bool { return len(h.removal.Removes)+len(h.removal.Stops) > 0 }

// planRemoval logs in, and sets h.removal. It changes nothing but temporary files.
func (h *host) planRemoval(ctx context.Context, binaries Binaries) error {
	if err := h.logIn(ctx); err != nil {
		return err
	}
	if err := h.survey(ctx); err != nil {
		return err
	}
	if err := h.loadRecord(ctx); err != nil {
		return err
	}
	if err := h.provideBinary(ctx, binaries); err != nil {
		return err
	}

	plan := &h.removal.Removal
	if err := h.call(ctx, bootstrap.StepPlanRemoval, nil, plan); err != nil {
		return err
	}
	h.facts.Warnings = plan.Warnings

	packaged, err := h.test(ctx, packagedScript)
	if err != nil {
		return err
	}
	if packaged && len(plan.Binaries) > 0 {
		plan.Binaries = nil
		plan.Keeps = append(plan.Keeps, "the package with "+installedBinary+"; remove it with apt or dnf")
	}
	plan.Removes = append(plan.Removes, plan.Binaries...)

	if err := h.planFirewallRemoval(ctx); err != nil || h.hasFleet() {
		return err
	}
	_, err = h.run(ctx, "rm -f "+lockFile) // which this check has created
	return err
}

// planFirewallRemoval lists the rules that an enrollment added, and one for fleet's port that stays.
func (h *host) planFirewallRemoval(ctx context.Context) error {
	plan := &h.removal.Removal
	for _, rule := range h.record.Firewall {
		text := fmt.Sprintf("the rule for port %d in %s", rule.Port, rule.Firewall)
		if !slices.Contains(plan.Removes, text) {
			plan.Removes = append(plan.Removes, text)
		}
	}
	if !h.hasFirewall() || !h.hasFleet() {
		return nil
	}

	h.facts.Port = plan.Port
	if h.system.firewall == bootstrap.UFW {
		return h.planKeptUFWRules(ctx)
	}

	present, _, err := h.queryFirewall(ctx)
	if err != nil {
		return err
	}
	for _, rule := range present {
		if !slices.Contains(h.record.Firewall, rule) {
			plan.Keeps = append(plan.Keeps, "a firewall rule that fleet has no record of; remove it with: "+rule.RemoveCommand())
		}
	}
	return nil
}

// planKeptUFWRules lists the rules that name fleet's port in any form, such as for one source.
func (h *host) planKeptUFWRules(ctx context.Context) error {
	added, err := h.run(ctx, "ufw show added")
	if err != nil {
		return err
	}

	namesPort := regexp.MustCompile(fmt.Sprintf(`^ufw (allow|limit) .*\b%d\b`, h.facts.Port))
	for rule := range strings.SplitSeq(added, "\n") {
		isOwn := func(own bootstrap.FirewallRule) bool { return own.AddCommand() == rule }
		if namesPort.MatchString(rule) && !slices.ContainsFunc(h.record.Firewall, isOwn) {
			h.removal.Keeps = append(h.removal.Keeps, "a firewall rule that fleet has no record of: "+rule)
		}
	}
	return nil
}

// removeFleet carries out h.removal. The firewall comes first, because the purge deletes the record of
// its rules. Any part can be repeated.
func removeFleet(ctx context.Context, h *host) error {
	h.removal.begun = true
	for _, rule := range h.record.Firewall {
		if err := h.removeFirewallRule(ctx, rule); err != nil {
			return err
		}
	}

	var done bootstrap.Removal
	if err := h.call(ctx, bootstrap.StepRemove, nil, &done); err != nil {
		return err
	}
	for _, kept := range done.Keeps {
		if !slices.Contains(h.removal.Keeps, kept) {
			h.removal.Keeps = append(h.removal.Keeps, kept)
		}
	}

	files := operator.Map(append(slices.Clone(h.removal.Binaries), lockFile), openssh.Quote)
	if _, err := h.run(ctx, "rm -f -- "+strings.Join(files, " ")); err != nil {
		return err
	}
	h.removal.done = true
	return nil
}

// removeFirewallRule notes a rule that it cannot remove because the firewall is stopped or uninstalled.
func (h *host) removeFirewallRule(ctx context.Context, rule bootstrap.FirewallRule) error {
	_, err := h.run(ctx, rule.RemoveCommand())
	if err != nil && h.system.firewall != rule.Firewall {
		h.removal.Keeps = append(h.removal.Keeps, "a rule of "+rule.Firewall+", which is not active; if you start it again, run: "+rule.RemoveCommand())
		return nil
	}
	if err != nil {
		return fmt.Errorf("close port %d in %s: %w", rule.Port, rule.Firewall, err)
	}
	return nil
}
