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

func parseRuleset(listing string) (*ruleset, error) {
	var all struct {
		Nftables []struct{ Table, Chain, Rule, Set, Map *nftObject }
	}
	if err := json.Unmarshal([]byte(listing), &all); err != nil {
		return nil, fmt.Errorf("%w: %w", errListing, err)
	}

	rs := &ruleset{rules: map[nftName][]nftObject{}, sets: map[nftName][]any{}}
	dormant := map[[2]string]bool{}
	for _, item := range all.Nftables {
		if o := item.Table; o != nil && o.Flags != nil {
			flags := fmt.Sprint(o.Flags)
			has := func(flag string) bool { return strings.Contains(flags, flag) }
			if !has("dormant") && !has("owner") && !has("persist") {
				return nil, errListing
			}
			dormant[[2]string{o.Family, o.Name}] = has("dormant")
		}
		if o := item.Chain; o != nil && o.filtersInbound() && !dormant[[2]string{o.Family, o.Table}] {
			rs.bases = append(rs.bases, *o)
		}
		if o := item.Rule; o != nil {
			name := nftName{o.Family, o.Table, o.Chain}
			rs.rules[name] = append(rs.rules[name], *o)
		}
		if o := cmp.Or(item.Set, item.Map); o != nil {
			rs.sets[nftName{o.Family, o.Table, o.Name}] = o.Elem
		}
	}
	return rs, nil
}

// has reports whether the ruleset includes the rules of firewalld or ufw.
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

// only returns the ruleset with one base chain.
func (rs *ruleset) only(chain nftName) *ruleset {
	one := *rs
	one.bases = slices.DeleteFunc(slices.Clone(rs.bases), func(o nftObject) bool { return nftName{o.Family, o.Table, o.Name} != chain })
	return &one
}

// target is a local address at which connections arrive.
type target struct {
	device string
	addr   netip.Addr
}

// localTargets returns where r must hold. A closed port is closed on every interface. An open
// port is open on the interface of the source's network, or else on the one that fleet uses.
func localTargets(r portRule, own netip.Addr) ([]target, error) {
	devices, err := net.Interfaces()
	if err != nil {
		return nil, err
	}

	var targets []target
	var facing, primary string
	for _, device := range devices {
		addrs, err := device.Addrs()
		if err != nil || device.Flags&net.FlagLoopback != 0 { // an error means that the interface was just removed
			continue
		}
		for _, a := range addrs {
			p, err := netip.ParsePrefix(a.String())
			if err != nil || !p.Addr().IsGlobalUnicast() {
				continue
			}
			if p.Addr() == own {
				primary = device.Name
			}
			if covers(p, r.source) {
				facing = device.Name
			}
			if !r.source.IsValid() || r.source.Addr().Is4() == p.Addr().Is4() {
				targets = append(targets, target{device.Name, p.Addr()})
			}
		}
	}

	if device := cmp.Or(facing, primary); r.open && device != "" {
		targets = slices.DeleteFunc(targets, func(t target) bool { return t.device != device })
	}
	if len(targets) == 0 { // the network is not up yet
		targets = []target{{addr: cmp.Or(r.source.Addr(), netip.IPv4Unspecified())}}
	}
	return targets, nil
}

// check returns an error that names the cause unless r holds for all its ports at all targets.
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
