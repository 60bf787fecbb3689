package ports

// Reads the kernel's nftables ruleset, and follows the first packet of a connection through it.
// A packet passes only if every base chain accepts it, whoever manages the chain.

import (
	"cmp"
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"net"
	"net/netip"
	"slices"
	"strings"

	"fleet/node/feature/resource/converge"
)

// nftName names a chain or a set.
type nftName struct{ family, table, name string }

func (n nftName) String() string {
	return fmt.Sprintf("chain %q of table %s %q", n.name, n.family, n.table)
}

// nftObject is a table, chain, rule, set or map in the output of nft -j.
type nftObject struct {
	Family, Table, Name, Chain string
	Type, Flags                any
	Hook, Policy, Comment      string
	Handle                     int
	Expr                       []map[string]any
	Elem                       []any
}

// filtersInbound reports whether o is a base chain that filters inbound packets.
func (o *nftObject) filtersInbound() bool {
	return o.Type == "filter" && (o.Hook == "input" || o.Hook == "prerouting")
}

type ruleset struct {
	bases []nftObject // the filter chains that inbound packets enter
	rules map[nftName][]nftObject
	sets  map[nftName][]any

	trustUFW bool // ufw's user rules were already checked in its files, as nft cannot list their port ranges
}

var errListing = errors.New("cannot read the JSON output of nft (some versions garble it if a table has a flag, such as dormant)")

func readRuleset(ctx context.Context, s *converge.Step) (*ruleset, error) {
	listing, err := s.Read(ctx, "nft", "-j", "list", "ruleset")
	if err != nil {
		return nil, err
	}
	return parseRuleset(listing)
}

// parseRuleset reads the output of nft -j. That is a flat list in which each item has one key, and
// a table precedes its contents:
//
//	{"nftables": [{"table": {...}}, {"chain": {...}}, {"rule": {...}}]}
func parseRuleset(listing string) (*ruleset, error) {
	var all struct {
		Nftables []struct{ Table, Chain, Rule, Set, Map *nftObject }
	}
	if err := json.Unmarshal([]byte(listing), &all); err != nil {
		return nil, fmt.Errorf("%w: %w", errListing, err)
	}

	rs := &ruleset{rules: map[nftName][]nftObject{}, sets: map[nftName][]any{}}
	type tableName struct{ family, name string }
	dormantTables := map[tableName]bool{}
	for _, item := range all.Nftables {
		if table := item.Table; table != nil && table.Flags != nil {
			dormant, err := hasDormantFlag(table.Flags)
			if err != nil {
				return nil, err
			}
			dormantTables[tableName{table.Family, table.Name}] = dormant
		}
		if chain := item.Chain; chain != nil {
			dormant := dormantTables[tableName{chain.Family, chain.Table}]
			if chain.filtersInbound() && !dormant {
				rs.bases = append(rs.bases, *chain)
			}
		}
		if rule := item.Rule; rule != nil {
			name := nftName{rule.Family, rule.Table, rule.Chain}
			rs.rules[name] = append(rs.rules[name], *rule)
		}
		if set := cmp.Or(item.Set, item.Map); set != nil {
			rs.sets[nftName{set.Family, set.Table, set.Name}] = set.Elem
		}
	}
	return rs, nil
}

// hasDormantFlag reports whether a table's flags, a string or a list, make the kernel skip it.
// Some versions of nft garble the flags, so it fails if it recognizes none of them.
func hasDormantFlag(flags any) (bool, error) {
	text := fmt.Sprint(flags)
	switch {
	case strings.Contains(text, "dormant"):
		return true, nil
	case strings.Contains(text, "owner"), strings.Contains(text, "persist"):
		return false, nil
	}
	return false, errListing
}

// has reports whether the ruleset includes the rules of firewalld or ufw. It recognizes a table
// such as "firewalld", a chain such as "ufw-user-input", and firewalld's chain in iptables.
func (rs *ruleset) has(backend string) bool {
	for name := range rs.rules {
		if name.table == backend || strings.HasPrefix(name.name, backend+"-") {
			return true
		}
		if backend == "firewalld" && name.name == "INPUT_ZONES" {
			return true
		}
	}
	return false
}

// withBaseChain returns the ruleset with one base chain.
func (rs *ruleset) withBaseChain(chain nftName) *ruleset {
	one := *rs
	one.bases = slices.DeleteFunc(slices.Clone(rs.bases), func(o nftObject) bool { return nftName{o.Family, o.Table, o.Name} != chain })
	return &one
}

// target is a local address at which connections arrive.
type target struct {
	device string
	addr   netip.Addr
}

// localTargets returns the addresses at which to test r. A closed port must be closed on every
// interface. An open port need only be open on the interface of the source's network, or else on
// the one that has fleet's own address.
func localTargets(r portRule, own netip.Addr) ([]target, error) {
	devices, err := net.Interfaces()
	if err != nil {
		return nil, err
	}

	var targets []target
	var sourceDevice, fleetDevice string
	for _, device := range devices {
		addrs, err := device.Addrs()
		if err != nil || device.Flags&net.FlagLoopback != 0 { // an error means that the interface was just removed
			continue
		}
		for _, a := range addrs {
			local, err := netip.ParsePrefix(a.String())
			if err != nil || !local.Addr().IsGlobalUnicast() {
				continue
			}

			if local.Addr() == own {
				fleetDevice = device.Name
			}
			if covers(local, r.source) {
				sourceDevice = device.Name
			}
			anySource := !r.source.IsValid()
			sameFamily := r.source.Addr().Is4() == local.Addr().Is4()
			if anySource || sameFamily {
				targets = append(targets, target{device.Name, local.Addr()})
			}
		}
	}

	if device := cmp.Or(sourceDevice, fleetDevice); r.open && device != "" {
		targets = slices.DeleteFunc(targets, func(t target) bool { return t.device != device })
	}
	if len(targets) == 0 { // the network is not up yet
		targets = []target{{addr: cmp.Or(r.source.Addr(), netip.IPv4Unspecified())}}
	}
	return targets, nil
}

// check returns an error that names the cause unless r holds for all its ports at all targets.
//
// It does not trace every port of a range. Each trace lowers packet.nextPort to the next port that
// some rule treats differently, and the ports before that one have the same result.
func (rs *ruleset) check(r portRule, targets []target) error {
	for _, to := range targets {
		for port := r.first; port <= r.last; {
			p := &packet{ruleset: rs, rule: r, to: to, port: port, nextPort: r.last + 1, budget: maxRuleVisits}
			dropped, cause := p.trace()
			switch where := netip.AddrPortFrom(to.addr, uint16(port)); {
			case p.budget <= 0:
				return errors.New("the nftables ruleset is too large to examine")
			case dropped && r.open:
				return fmt.Errorf("%s blocks connections to %s; allow the port there", cause, where)
			case !dropped && !r.open:
				return fmt.Errorf("%s still accepts connections to %s; remove that rule, or use the backend nftables", cause, where)
			}
			port = p.nextPort
		}
	}
	return nil
}
