package ports

// This file compares the fields of a simulated packet (packet.go) with the values in an nftables
// rule. The values are decoded from the output of nft -j, and have forms such as:
//
//	22
//	{"range": [80, 90]}
//	{"prefix": {"addr": "10.0.0.0", "len": 8}}
//	{"set": [22, {"range": [80, 90]}]}

import (
	"cmp"
	"fmt"
	"net/netip"
	"strings"

	"fleet/node/document"
)

// object returns v if it is a JSON object, and otherwise nil, in which every lookup fails.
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

// lacksHeader reports whether a selector reads a header that the packet does not have.
func (p *packet) lacksHeader(key string) bool {
	header, _, _ := strings.Cut(key, " ")
	switch header {
	case "ip", "ip6", "tcp", "udp", "udplite", "sctp", "dccp", "icmp", "icmpv6", "igmp":
		return header != p.rule.protocol && header != p.family("ip", "ip6")
	}
	return false
}

// elements returns the members of a named set ("@name"), an inline set ({"set": [...]}) or a list,
// or else the value itself.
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

// fieldIsIn reports whether the packet's field key is among the values. known is false for a field
// that is not simulated. Testing the destination port also updates p.nextPort.
func (p *packet) fieldIsIn(chain nftName, key string, values any) (listed, known bool) {
	equals := func(want string) func(any) bool { return func(v any) bool { return v == want } }
	var matches func(any) bool
	switch key {
	case "tcp dport", "udp dport", "th dport":
		matches = p.visitPortRange
	case "ip saddr", "ip6 saddr":
		matches = p.hasSource
	case "ip daddr", "ip6 daddr":
		matches = p.hasDestination
	case "meta l4proto", "ip protocol", "ip6 nexthdr":
		matches = p.hasProtocol
	case "meta nfproto":
		matches = equals(p.family("ipv4", "ipv6"))
	case "meta pkttype":
		matches = equals("host")
	case "ct state":
		matches = equals("new")
	case "ct status", "tcp sport", "udp sport", "th sport": // no address translation, and no particular client port
		matches = func(any) bool { return false }
	case "meta iif", "meta iifname":
		matches = p.hasInterface
	default:
		return false, false
	}

	for _, v := range p.elements(chain, values) {
		if element, ok := object(v)["elem"]; ok { // it has a comment, counter or timeout
			v = object(element)["val"]
		}
		if matches(v) {
			return true, true
		}
	}
	return false, true
}

// visitPortRange reports whether a port or range includes the packet's port, and updates p.nextPort.
func (p *packet) visitPortRange(v any) bool {
	first, last := portRange(v)
	p.lowerNextPort(first, last)
	return first <= p.port && p.port <= last
}

func (p *packet) hasSource(v any) bool {
	anySource := netip.PrefixFrom(p.to.addr, 0).Masked() // 0.0.0.0/0 or ::/0
	return includesNetwork(v, cmp.Or(p.rule.source, anySource))
}

func (p *packet) hasDestination(v any) bool {
	return includesNetwork(v, netip.PrefixFrom(p.to.addr, p.to.addr.BitLen()))
}

func (p *packet) hasProtocol(v any) bool {
	return v == p.rule.protocol || v == protocolNumbers[p.rule.protocol]
}

func (p *packet) hasInterface(v any) bool {
	name, _ := v.(string)
	if prefix, wildcard := strings.CutSuffix(name, "*"); wildcard {
		return strings.HasPrefix(p.to.device, prefix)
	}
	return name == p.to.device
}

// bounds returns the ends of a range, or the value twice.
func bounds(v any) (low, high any) {
	if pair, _ := object(v)["range"].([]any); len(pair) == 2 {
		return pair[0], pair[1]
	}
	return v, v
}

// portRange returns the first and last port of a range, or a single port twice.
func portRange(v any) (int, int) {
	low, high := bounds(v)
	first, _ := low.(float64)
	last, _ := high.(float64)
	return int(first), int(last)
}

// lowerNextPort records where a rule for the ports first to last starts or stops matching, so that
// ruleset.check need not trace every port. For 80-90, the next port after 22 is 80, and after 80 is 91.
func (p *packet) lowerNextPort(first, last int) {
	for _, edge := range []int{first, last + 1} {
		if edge > p.port {
			p.nextPort = min(p.nextPort, edge)
		}
	}
}

// includesNetwork reports whether an address, prefix or range includes all of a network.
func includesNetwork(v any, network netip.Prefix) bool {
	if prefix := object(object(v)["prefix"]); prefix != nil {
		outer, ok := document.ParseNetwork(fmt.Sprint(prefix["addr"], "/", prefix["len"]))
		return ok && covers(outer, network)
	}

	low, high := bounds(v)
	first, firstErr := netip.ParseAddr(fmt.Sprint(low))
	last, lastErr := netip.ParseAddr(fmt.Sprint(high))
	if firstErr != nil || lastErr != nil {
		return false
	}
	startsInRange := first.Compare(network.Addr()) <= 0 && network.Addr().Compare(last) <= 0
	exceedsRange := network.Contains(last.Next())
	return startsInRange && !exceedsRange
}
