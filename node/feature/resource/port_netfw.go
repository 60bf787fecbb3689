package resource

// The Windows Firewall backend. It changes only its own rules, whose names state the port rule
// that they implement, such as "fleet: closed 23/tcp #1a2b3c4d".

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
)

// firewall is the local policy of Windows Firewall.
type firewall interface {
	read() (firewallPolicy, error)
	add(firewallRule) error
	remove(name string) error // one rule of that name, if there is any
}

type firewallPolicy struct {
	profiles    int32 // the active profiles
	off         bool  // the firewall is off in an active profile
	modifyState int32
	rules       []firewallRule // at least fleet's own, and those that block
}

// firewallRule has the properties of INetFwRule.
type firewallRule struct {
	Name      string            `json:"name"`
	Enabled   bool              `json:"enabled"`
	Action    int32             `json:"action"`
	Direction int32             `json:"direction"`
	Profiles  int32             `json:"profiles"`
	Protocol  int32             `json:"protocol"`
	Ports     string            `json:"ports"`
	Remote    string            `json:"remote"`
	Limits    map[string]string `json:"limits,omitempty"` // other properties that narrow it, such as ApplicationName
}

const (
	ownRulePrefix = "fleet: "

	fwBlock, fwAllow               = 0, 1      // NET_FW_ACTION
	fwInbound                      = 1         // NET_FW_RULE_DIRECTION
	fwEveryProfile                 = 1 | 2 | 4 // NET_FW_PROFILE_TYPE2: domain, private and public
	fwTCP, fwUDP, fwAnyProtocol    = 6, 17, 256
	fwModifiable, fwInboundBlocked = 0, 2 // NET_FW_MODIFY_STATE
)

func (r portRule) protocolNumber() int32 {
	if r.protocol == "udp" {
		return fwUDP
	}
	return fwTCP
}

// origin returns the port rule that one of fleet's own rules implements.
func (f firewallRule) origin() (r portRule, own bool) {
	text, prefixed := strings.CutPrefix(f.Name, ownRulePrefix)
	text, _, _ = strings.Cut(text, " #")
	r, own = portRuleOf(text)
	return r, own && prefixed
}

// equal compares addresses by value, because Windows rewrites them.
func (f firewallRule) equal(o firewallRule) bool {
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
func (f firewallRule) blocks(r portRule, profiles int32) bool {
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
func firewallRules(rules []portRule) (translated []firewallRule) {
	for _, r := range rules {
		exceptions := slices.DeleteFunc(slices.Clone(rules), func(o portRule) bool {
			return r.open || !o.open || !o.sharesPorts(r) || o.source.Bits() <= r.source.Bits()
		})

		// Split r's ports wherever an exception begins or ends.
		edges := []int{r.first, r.last + 1}
		for _, o := range exceptions {
			edges = append(edges, max(o.first, r.first), min(o.last, r.last)+1)
		}
		slices.Sort(edges)
		edges = slices.Compact(edges)

		for ; len(edges) > 1; edges = edges[1:] {
			part := portRule{protocol: r.protocol, first: edges[0], last: edges[1] - 1}
			remote := addressesOf(r.source)
			for _, o := range exceptions {
				if o.sharesPorts(part) {
					remote = remote.minus(addressesOf(o.source))
				}
			}

			f := firewallRule{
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
			f.Name = fmt.Sprintf("%s%s #%08x", ownRulePrefix, r, crc32.ChecksumIEEE([]byte(f.Ports+" "+remote.String())))
			translated = append(translated, f)
		}
	}
	return translated
}

func (p firewallPolicy) own() (rules []firewallRule, origins []portRule) {
	for _, f := range p.rules {
		if r, own := f.origin(); own {
			rules = append(rules, f)
			origins = append(origins, r)
		}
	}
	return rules, origins
}

// admits fails if a local rule for r would have no effect.
func (p firewallPolicy) admits(r portRule) error {
	switch {
	case p.off && !r.open:
		return errors.New("the firewall is off for an active network profile, and fleet does not enable it")
	case p.modifyState == fwInboundBlocked && r.open:
		return errors.New("the firewall is set to block all incoming connections")
	case p.modifyState != fwModifiable && p.modifyState != fwInboundBlocked:
		return errors.New("local firewall rules are overridden by Group Policy")
	}

	for _, f := range p.rules {
		if _, own := f.origin(); !own && r.open && f.blocks(r, p.profiles) {
			return fmt.Errorf("the port is blocked by the firewall rule %.100q", f.Name)
		}
	}
	return nil
}

// lacking returns the rules that are not in other.
func lacking(rules, other []firewallRule) []firewallRule {
	return slices.DeleteFunc(slices.Clone(rules), func(f firewallRule) bool { return slices.ContainsFunc(other, f.equal) })
}

func ensureWindowsFirewall(ctx context.Context, s *step, r portRule) error {
	p, err := systemFirewall.read()
	if err == nil {
		err = p.admits(r)
	}
	if err != nil {
		return fmt.Errorf("%s: %w", s.subject, err)
	}

	has, origins := p.own()
	wanted := firewallRules(sortRules(append(r.without(origins), r)))
	if len(lacking(wanted, has))+len(lacking(has, wanted)) == 0 {
		return nil
	}
	return changePort(ctx, s, r, "Windows Firewall", undo{Firewall: &savedFirewall{has}}, savedFirewall{wanted}.restore, nil)
}

// savedFirewall has all of fleet's own rules.
type savedFirewall struct {
	Rules []firewallRule `json:"rules"`
}

// restore replaces fleet's firewall rules with the saved ones. It adds rules before it removes
// any, so that no port briefly changes state. The exception is a modified rule: removal is by
// name, so it must be removed before its replacement is added.
func (saved savedFirewall) restore() error {
	if systemFirewall == nil {
		return errors.ErrUnsupported
	}
	p, err := systemFirewall.read()
	if err != nil {
		return err
	}

	has, _ := p.own()
	stale := lacking(has, saved.Rules)
	var kept []firewallRule
	for _, f := range has {
		named := func(o firewallRule) bool { return o.Name == f.Name }
		if slices.ContainsFunc(stale, named) && slices.ContainsFunc(saved.Rules, named) {
			err = errors.Join(err, systemFirewall.remove(f.Name))
		} else {
			kept = append(kept, f)
		}
	}

	for _, f := range lacking(saved.Rules, kept) {
		err = errors.Join(err, systemFirewall.add(f))
	}
	for _, f := range lacking(kept, saved.Rules) { // even after an error, because a rollback must remove the blocking rule
		err = errors.Join(err, systemFirewall.remove(f.Name))
	}
	return err
}
