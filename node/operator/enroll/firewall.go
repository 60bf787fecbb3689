package enroll

import (
	"context"
	"errors"
	"fmt"
	"slices"
	"strings"

	"fleet/node/protocol/bootstrap"
	"fleet/node/system/openssh"
)

// zonesScript lists every zone of firewalld that has an interface, and the default zone, which covers
// the other interfaces. It skips zones that have only sources, because those can be block lists.
const zonesScript = `(
	set -e
	firewall-cmd --get-default-zone
	active=$(firewall-cmd --get-active-zones)
	echo "$active" | awk '/^[^ ]/ { zone = $1 } $1 == "interfaces:" { print zone }'
)`

func (h *host) hasFirewall() bool {
	return h.system.firewall == bootstrap.UFW || h.system.firewall == bootstrap.Firewalld
}

// firewallRules returns the rules that open fleet's port on the host.
func (h *host) firewallRules(ctx context.Context) (rules []bootstrap.FirewallRule, _ error) {
	rule := bootstrap.FirewallRule{Firewall: h.system.firewall, Port: h.facts.Port}
	if rule.Firewall == bootstrap.UFW {
		return append(rules, rule), nil
	}

	zones, err := h.run(ctx, zonesScript)
	if err != nil {
		return nil, err
	}
	for _, rule.Zone = range slices.Compact(slices.Sorted(strings.FieldsSeq(zones))) {
		for _, rule.Protocol = range []string{"tcp", "udp"} {
			// Each rule is added twice, because reloading firewalld instead would discard the rules that
			// other programs have added at run time.
			for _, rule.Permanent = range []bool{true, false} {
				if err := rule.Check(); err != nil {
					return nil, err
				}
				rules = append(rules, rule)
			}
		}
	}
	return rules, nil
}

// queryFirewall divides firewallRules into those that the host has and those that it lacks.
func (h *host) queryFirewall(ctx context.Context) (present, missing []bootstrap.FirewallRule, _ error) {
	rules, err := h.firewallRules(ctx)
	if err != nil {
		return nil, nil, err
	}

	for _, rule := range rules {
		exists, err := h.test(ctx, rule.QueryCommand())
		if err != nil {
			return nil, nil, err
		}
		if exists {
			present = append(present, rule)
		} else {
			missing = append(missing, rule)
		}
	}
	return present, missing, nil
}

func openFirewall(ctx context.Context, h *host) error {
	if err := h.addFirewallRules(ctx); err != nil {
		return fmt.Errorf("open port %d in %s: %w", h.facts.Port, h.system.firewall, err)
	}
	return nil
}

// addFirewallRules adds the rules that the host lacks. It records each one first, so that "fleet
// unenroll" finds it after an interruption too.
func (h *host) addFirewallRules(ctx context.Context) error {
	_, missing, err := h.queryFirewall(ctx)
	if err != nil {
		return err
	}

	for _, rule := range missing {
		if !slices.Contains(h.record.Firewall, rule) {
			h.record.Firewall = append(h.record.Firewall, rule)
			if err := h.saveRecord(ctx); err != nil {
				return err
			}
		}
		if _, err := h.run(ctx, rule.AddCommand()); err != nil {
			return err
		}
	}
	return nil
}

// test reports whether a script succeeds. It fails only if the script could not be run.
func (h *host) test(ctx context.Context, script string) (bool, error) {
	_, err := h.run(ctx, script)
	if errors.As(err, new(*openssh.ExitError)) {
		return false, nil
	}
	return err == nil, err
}
