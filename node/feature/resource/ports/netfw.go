package ports

// The Windows Firewall backend. It changes only its own rules, whose names state the port rule
// that they implement, such as "fleet: closed 23/tcp #1a2b3c4d".
//
// A port rule (portRule, r) is what a step asks for: to open or close some ports for a source network.
// It can take several rules of Windows Firewall (guard.FirewallRule, f) to implement one.

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"hash/crc32"
	"maps"
	"slices"
	"strings"

	"fleet/node/document"
	"fleet/node/feature/resource/converge"
	"fleet/node/feature/resource/guard"
)

// WindowsFirewall is the local policy of Windows Firewall.
type WindowsFirewall interface {
	Read() (FirewallPolicy, error)
	Add(guard.FirewallRule) error
	Remove(name string) error // one rule of that name, if there is any
}

// FirewallPolicy is the state of Windows Firewall.
type FirewallPolicy struct {
	Profiles    int32 // the active profiles
	Off         bool  // the firewall is off in an active profile
	ModifyState int32
	Rules       []guard.FirewallRule // at least fleet's own, and those that block
}

const ownRulePrefix = "fleet: "

// Constants of the Windows Firewall API.
const (
	// NET_FW_ACTION
	fwBlock = 0
	fwAllow = 1

	fwInbound      = 1         // NET_FW_RULE_DIRECTION
	fwEveryProfile = 1 | 2 | 4 // NET_FW_PROFILE_TYPE2: domain, private and public

	// NET_FW_IP_PROTOCOL
	fwTCP         = 6
	fwUDP         = 17
	fwAnyProtocol = 256

	// NET_FW_MODIFY_STATE
	fwModifiable     = 0
	fwInboundBlocked = 2
)

func (r portRule) protocolNumber() int32 {
	if r.protocol == "udp" {
		return fwUDP
	}
	return fwTCP
}

// originOf returns the port rule that one of fleet's own rules implements.
func originOf(f guard.FirewallRule) (r portRule, own bool) {
	text, prefixed := strings.CutPrefix(f.Name, ownRulePrefix)
	text, _, _ = strings.Cut(text, " #")
	r, own = portRuleOf(text)
	return r, own && prefixed
}

// sameRule compares addresses by value, because Windows rewrites them.
func sameRule(f, o guard.FirewallRule) bool {
	sameEffect := f.Enabled == o.Enabled && f.Action == o.Action
	sameScope := f.Profiles&fwEveryProfile == o.Profiles&fwEveryProfile && maps.Equal(f.Limits, o.Limits)
	sameTraffic := f.Direction == o.Direction && f.Protocol == o.Protocol && f.Ports == o.Ports
	if f.Name != o.Name || !sameEffect || !sameScope || !sameTraffic {
		return false
	}

	if f.Remote == o.Remote {
		return true
	}
	a, validA := parseAddresses(f.Remote)
	b, validB := parseAddresses(o.Remote)
	return validA && validB && a.covers(b) && b.covers(a)
}

// blocks reports whether f blocks at least one of r's ports for all of r's source addresses,
// in any of the given profiles.
func blocks(f guard.FirewallRule, r portRule, profiles int32) bool {
	active := f.Enabled && f.Profiles&profiles != 0
	blocksInbound := f.Action == fwBlock && f.Direction == fwInbound
	if !active || !blocksInbound || len(f.Limits) > 0 {
		return false
	}
	if remote, _ := parseAddresses(f.Remote); !remote.covers(addressesOf(r.source)) {
		return false
	}

	if f.Protocol == fwAnyProtocol {
		return true
	}
	if f.Protocol != r.protocolNumber() {
		return false
	}
	return slices.ContainsFunc(strings.Split(f.Ports, ","), func(ports string) bool {
		if ports == "*" {
			return true
		}
		first, last, ok := document.ParsePorts(ports)
		return ok && first <= r.last && r.first <= last
	})
}

// firewallRules translates port rules to Windows Firewall rules. On Windows a block rule
// always overrides an allow rule, so allowed subnets are subtracted from each block rule's
// addresses, separately for each port range.
//
// For example, closing ports 20-25 and opening port 22 to 10.0.0.0/8 yields one allow rule and three
// block rules: 20-21 for everyone, 22 for everyone outside that network, and 23-25 for everyone.
func firewallRules(rules []portRule) (translated []guard.FirewallRule) {
	for _, r := range rules {
		exceptions := r.exceptionsIn(rules)
		for _, part := range r.splitAt(exceptions) {
			translated = append(translated, r.firewallRuleFor(part, exceptions))
		}
	}
	return translated
}

// firewallRuleFor translates r for the ports of part, which is a result of splitAt.
func (r portRule) firewallRuleFor(part portRule, exceptions []portRule) guard.FirewallRule {
	remote := addressesOf(r.source)
	for _, o := range exceptions {
		if o.sharesPorts(part) {
			remote = remote.minus(addressesOf(o.source))
		}
	}

	f := guard.FirewallRule{
		Enabled:   len(remote) > 0, // with no addresses left, the rule is kept only as a record of r
		Direction: fwInbound,
		Profiles:  fwEveryProfile,
		Protocol:  r.protocolNumber(),
		Ports:     part.ports("-"),
		Remote:    cmp.Or(remote.String(), addressesOf(r.source).String()),
	}
	if r.open {
		f.Action = fwAllow
	}

	// Rules are removed by name, so a checksum gives each part its own.
	checksum := crc32.ChecksumIEEE([]byte(f.Ports + " " + remote.String()))
	f.Name = fmt.Sprintf("%s%s #%08x", ownRulePrefix, r, checksum)
	return f
}

// exceptionsIn returns the rules that open a port that r closes, for a narrower source.
func (r portRule) exceptionsIn(rules []portRule) (exceptions []portRule) {
	if r.open {
		return nil
	}
	for _, o := range rules {
		if o.open && o.sharesPorts(r) && o.source.Bits() > r.source.Bits() {
			exceptions = append(exceptions, o)
		}
	}
	return exceptions
}

// splitAt splits r's ports wherever an exception begins or ends. The parts have only a protocol
// and ports.
func (r portRule) splitAt(exceptions []portRule) (parts []portRule) {
	edges := []int{r.first, r.last + 1}
	for _, o := range exceptions {
		edges = append(edges, max(o.first, r.first), min(o.last, r.last)+1)
	}
	slices.Sort(edges)
	edges = slices.Compact(edges)

	for i := range len(edges) - 1 {
		parts = append(parts, portRule{protocol: r.protocol, first: edges[i], last: edges[i+1] - 1})
	}
	return parts
}

// fleetRules returns fleet's firewall rules, and the port rule that each one implements.
func (p FirewallPolicy) fleetRules() (rules []guard.FirewallRule, origins []portRule) {
	for _, f := range p.Rules {
		if r, own := originOf(f); own {
			rules = append(rules, f)
			origins = append(origins, r)
		}
	}
	return rules, origins
}

// checkRuleEffective fails if a local rule for r would have no effect.
func (p FirewallPolicy) checkRuleEffective(r portRule) error {
	switch {
	case p.Off && !r.open:
		return errors.New("the firewall is off for an active network profile, and fleet does not enable it")
	case p.ModifyState == fwInboundBlocked && r.open:
		return errors.New("the firewall is set to block all incoming connections")
	case p.ModifyState != fwModifiable && p.ModifyState != fwInboundBlocked:
		return errors.New("local firewall rules are overridden by Group Policy")
	}

	for _, f := range p.Rules {
		if _, own := originOf(f); !own && r.open && blocks(f, r, p.Profiles) {
			return fmt.Errorf("the port is blocked by the firewall rule %.100q", f.Name)
		}
	}
	return nil
}

// rulesNotIn returns the rules that are not in other.
func rulesNotIn(rules, other []guard.FirewallRule) (missing []guard.FirewallRule) {
	for _, f := range rules {
		isSame := func(o guard.FirewallRule) bool { return sameRule(f, o) }
		if !slices.ContainsFunc(other, isSame) {
			missing = append(missing, f)
		}
	}
	return missing
}

func (a *Action) editWindowsFirewall(ctx context.Context, s *converge.Step, e edit) error {
	p, err := a.Windows.Read()
	if err != nil {
		return fmt.Errorf("%s: %w", s.Subject, err)
	}
	if err := p.checkRuleEffective(e.rule); err != nil && !e.remove {
		return fmt.Errorf("%s: %w", s.Subject, err)
	}

	// One port rule can affect the translation of others, so recover all of them from the names of
	// fleet's rules, edit them, and translate them again.
	has, origins := p.fleetRules()
	wanted := firewallRules(e.applyTo(origins))

	missing := rulesNotIn(wanted, has)
	extra := rulesNotIn(has, wanted)
	if len(missing) == 0 && len(extra) == 0 {
		return nil
	}

	undo := guard.Undo{Firewall: &guard.SavedFirewall{Rules: has}}
	apply := func() error { return a.SetWindowsRules(guard.SavedFirewall{Rules: wanted}) }
	return a.changePort(ctx, s, e, backendWindows, undo, apply, nil)
}

// SetWindowsRules replaces fleet's firewall rules with the saved ones. It adds rules before it removes
// any, so that no port briefly changes state. The exception is a modified rule: removal is by
// name, so it must be removed before its replacement is added.
func (a *Action) SetWindowsRules(saved guard.SavedFirewall) error {
	if a.Windows == nil {
		return errors.ErrUnsupported
	}
	p, err := a.Windows.Read()
	if err != nil {
		return err
	}

	current, _ := p.fleetRules()
	modified, others := splitModifiedRules(current, saved.Rules)
	missing := rulesNotIn(saved.Rules, others)
	obsolete := rulesNotIn(others, saved.Rules)

	// Continue after an error, because a rollback must still remove the rule that blocks access.
	var failures error
	for _, f := range modified {
		failures = errors.Join(failures, a.Windows.Remove(f.Name))
	}
	for _, f := range missing {
		failures = errors.Join(failures, a.Windows.Add(f))
	}
	for _, f := range obsolete {
		failures = errors.Join(failures, a.Windows.Remove(f.Name))
	}
	return failures
}

// splitModifiedRules separates the current rules whose name is still wanted, but with other settings.
// Remove cannot choose among rules that share a name, so if one of those differs, all count as modified.
func splitModifiedRules(current, wanted []guard.FirewallRule) (modified, others []guard.FirewallRule) {
	stale := rulesNotIn(current, wanted)
	for _, f := range current {
		sameName := func(o guard.FirewallRule) bool { return o.Name == f.Name }
		if slices.ContainsFunc(stale, sameName) && slices.ContainsFunc(wanted, sameName) {
			modified = append(modified, f)
		} else {
			others = append(others, f)
		}
	}
	return modified, others
}
