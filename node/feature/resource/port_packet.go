package resource

// Evaluates nftables rules for one packet.
//
// The packet comes from an address of the source that no rule singles out, so a ban of some
// addresses does not make a port closed. A rule with a condition that is not understood applies
// only if it also names the port, or if it returns from a chain. It never proves a port closed.

import (
	"cmp"
	"fmt"
	"net/netip"
	"slices"
	"strings"

	"fleet/node/document"
)

const (
	maxRuleVisits = 1 << 20
	maxJumps      = 16 // the kernel's limit
)

// packet is the first packet of an inbound connection.
type packet struct {
	*ruleset

	rule     portRule
	to       target
	port     int
	nextPort int // the lowest port above port that a visited rule treats differently
	budget   int
}

// trace reports whether the packet is dropped, and by what it is dropped or last accepted.
func (p *packet) trace() (dropped bool, cause string) {
	cause = "the firewall"
	for _, base := range p.bases {
		if base.Family != "inet" && base.Family != p.family("ip", "ip6") {
			continue
		}
		name := nftName{base.Family, base.Table, base.Name}
		verdict, by := p.walk(name, 0)
		switch {
		case verdict == "drop":
			return true, by
		case verdict == "" && base.Policy == "drop":
			return true, "the policy of " + name.String()
		case verdict == "accept" && base.Hook == "input":
			cause = by
		}
	}
	return false, cause
}

func (p *packet) family(v4, v6 string) string {
	if p.to.addr.Is4() {
		return v4
	}
	return v6
}

// walk returns accept, drop, or "" if the chain returns.
func (p *packet) walk(chain nftName, depth int) (verdict, by string) {
	for _, rule := range p.rules[chain] {
		if p.budget--; p.budget <= 0 || depth > maxJumps {
			break
		}
		switch verdict, next := p.apply(chain, rule); verdict {
		case "accept", "drop":
			return verdict, fmt.Sprintf("rule %d in %s", rule.Handle, chain)
		case "return":
			return "", ""
		case "jump", "goto":
			to := nftName{chain.family, chain.table, next}
			if p.trustUFW && next == p.family("ufw-user-input", "ufw6-user-input") {
				return p.rule.verdict(), to.String()
			}
			if inner, by := p.walk(to, depth+1); inner != "" || verdict == "goto" {
				return inner, by
			}
		}
	}
	return "", ""
}

// apply returns the verdict of one rule, or "" if it does not apply.
func (p *packet) apply(chain nftName, rule nftObject) (verdict, next string) {
	unsure, named := false, false
	for _, statement := range rule.Expr {
		for kind, value := range statement {
			body := object(value)
			switch kind {
			case "match":
				op, key := body["op"], selector(body["left"])
				is, known := p.is(chain, key, body["right"])
				switch {
				case p.lacks(key):
					return "", ""
				case !known || op != "==" && op != "in" && op != "!=":
					unsure = true
				case is == (op == "!="):
					return "", ""
				default:
					named = named || is && strings.HasSuffix(key, " dport")
				}
			case "vmap":
				key := selector(body["key"])
				for _, element := range p.elements(chain, body["data"]) {
					if pair, _ := element.([]any); len(pair) == 2 && !p.lacks(key) {
						if is, _ := p.is(chain, key, pair[0]); is {
							verdict, next = verdictOf(object(pair[1]))
							named = named || strings.HasSuffix(key, " dport")
							break
						}
					}
				}
			case "limit":
				if body["inv"] == true { // "limit over" matches only traffic above a rate
					return "", ""
				}
			case "meter", "ct count", "quota": // these usually drop only traffic above a limit
				if slices.ContainsFunc(rule.Expr, func(s map[string]any) bool { v, _ := verdictOf(s); return v == "drop" }) {
					return "", ""
				}
			case "xt": // an extension of iptables
				if body["name"] == "REJECT" {
					verdict = "drop"
				} else if body["name"] != "comment" {
					unsure = true
				}
			}
		}
		if verdict == "" {
			verdict, next = verdictOf(statement)
		}
	}
	if unsure && verdict != "return" && (!named || verdict == "drop" && !p.rule.open) {
		return "", ""
	}
	return verdict, next
}

func verdictOf(statement map[string]any) (verdict, next string) {
	for _, kind := range []string{"accept", "drop", "reject", "return", "jump", "goto"} {
		if body, ok := statement[kind]; ok {
			next, _ = object(body)["target"].(string)
			return strings.Replace(kind, "reject", "drop", 1), next
		}
	}
	return "", ""
}

func object(v any) map[string]any {
	m, _ := v.(map[string]any)
	return m
}

// selector returns the field that an expression reads, such as "tcp dport" or "ct state", or
// "" for a computed value.
func selector(expr any) string {
	for kind, body := range object(expr) {
		switch o := object(body); kind {
		case "payload":
			return fmt.Sprint(o["protocol"], " ", o["field"])
		case "meta", "ct":
			return fmt.Sprint(kind, " ", o["key"])
		}
	}
	return ""
}

// lacks reports whether a selector reads a header that the packet does not have.
func (p *packet) lacks(key string) bool {
	header, _, _ := strings.Cut(key, " ")
	return slices.Contains([]string{"ip", "ip6", "tcp", "udp", "udplite", "sctp", "dccp", "icmp", "icmpv6", "igmp"}, header) &&
		header != p.rule.protocol && header != p.family("ip", "ip6")
}

// elements returns the members of a list or set, or else the value itself.
func (p *packet) elements(chain nftName, v any) []any {
	if name, ok := v.(string); ok && strings.HasPrefix(name, "@") {
		return p.sets[nftName{chain.family, chain.table, name[1:]}]
	}
	if set, ok := object(v)["set"]; ok {
		v = set
	}
	if list, ok := v.([]any); ok {
		return list
	}
	return []any{v}
}

// is reports whether the selected field is among the values.
func (p *packet) is(chain nftName, key string, values any) (is, known bool) {
	word := func(want string) func(any) bool { return func(v any) bool { return v == want } }
	var matches func(any) bool
	switch key {
	case "tcp dport", "udp dport", "th dport":
		matches = p.hasPort
	case "ip saddr", "ip6 saddr":
		matches = func(v any) bool {
			return holds(v, cmp.Or(p.rule.source, netip.PrefixFrom(p.to.addr, 0).Masked()))
		}
	case "ip daddr", "ip6 daddr":
		matches = func(v any) bool { return holds(v, netip.PrefixFrom(p.to.addr, p.to.addr.BitLen())) }
	case "meta l4proto", "ip protocol", "ip6 nexthdr":
		matches = func(v any) bool {
			return v == p.rule.protocol || v == map[string]float64{"tcp": 6, "udp": 17}[p.rule.protocol]
		}
	case "meta nfproto":
		matches = word(p.family("ipv4", "ipv6"))
	case "meta pkttype":
		matches = word("host")
	case "ct state":
		matches = word("new")
	case "ct status", "tcp sport", "udp sport", "th sport": // no address translation, and no particular client port
		matches = func(any) bool { return false }
	case "meta iif", "meta iifname":
		matches = func(v any) bool {
			name, _ := v.(string)
			prefix, wildcard := strings.CutSuffix(name, "*")
			return name == p.to.device || wildcard && strings.HasPrefix(p.to.device, prefix)
		}
	default:
		return false, false
	}
	return slices.ContainsFunc(p.elements(chain, values), func(v any) bool {
		if element, ok := object(v)["elem"]; ok { // it has a comment, counter or timeout
			v = object(element)["val"]
		}
		return matches(v)
	}), true
}

// bounds returns the ends of a range, or the value twice.
func bounds(v any) (low, high any) {
	if pair, _ := object(v)["range"].([]any); len(pair) == 2 {
		return pair[0], pair[1]
	}
	return v, v
}

func (p *packet) hasPort(v any) bool {
	low, high := bounds(v)
	first, _ := low.(float64)
	last, _ := high.(float64)
	for _, edge := range []int{int(first), int(last) + 1} {
		if edge > p.port {
			p.nextPort = min(p.nextPort, edge)
		}
	}
	return int(first) <= p.port && p.port <= int(last)
}

// holds reports whether an address, prefix or range holds all of a network.
func holds(v any, network netip.Prefix) bool {
	if prefix := object(object(v)["prefix"]); prefix != nil {
		outer, ok := document.ParseNetwork(fmt.Sprint(prefix["addr"], "/", prefix["len"]))
		return ok && covers(outer, network)
	}
	low, high := bounds(v)
	first, err1 := netip.ParseAddr(fmt.Sprint(low))
	last, err2 := netip.ParseAddr(fmt.Sprint(high))
	return err1 == nil && err2 == nil && first.Compare(network.Addr()) <= 0 && network.Addr().Compare(last) <= 0 && !network.Contains(last.Next())
}
