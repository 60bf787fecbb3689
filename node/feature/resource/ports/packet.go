package ports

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

// protocolNumbers has the IP protocol numbers, as they are decoded from JSON.
var protocolNumbers = map[string]float64{"tcp": 6, "udp": 17}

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

// family returns the argument that corresponds to the packet's IP version.
func (p *packet) family(v4, v6 string) string {
	if p.to.addr.Is4() {
		return v4
	}
	return v6
}

// walk returns accept, drop, or "" if the chain returns.
func (p *packet) walk(chain nftName, depth int) (verdict, by string) {
	for _, rule := range p.rules[chain] {
		p.budget--
		if p.budget <= 0 || depth > maxJumps {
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
			// Unlike a jump, a goto does not come back to this chain.
			if inner, by := p.walk(to, depth+1); inner != "" || verdict == "goto" {
				return inner, by
			}
		}
	}
	return "", ""
}

// evaluation is what the statements of one rule have established so far.
type evaluation struct {
	verdict   string
	next      string // the chain of a jump or goto
	unsure    bool   // a condition is not understood
	namesPort bool   // a condition names the packet's port
}

// apply returns the verdict of one rule, or "" if it does not apply. For a jump or goto, next is
// the chain.
func (p *packet) apply(chain nftName, rule nftObject) (verdict, next string) {
	var e evaluation
	for _, statement := range rule.Expr {
		for kind, body := range statement { // a statement has one key, which is its kind
			if !p.evaluate(&e, chain, rule, kind, object(body)) {
				return "", ""
			}
		}
		if e.verdict == "" {
			e.verdict, e.next = verdictOf(statement)
		}
	}

	// See the top of this file for when a rule applies although it is not fully understood.
	if e.unsure && e.verdict != "return" {
		wouldProveClosed := e.verdict == "drop" && !p.rule.open
		if !e.namesPort || wouldProveClosed {
			return "", ""
		}
	}
	return e.verdict, e.next
}

// evaluate adds one statement of a rule to e, and reports whether the rule can still apply.
func (p *packet) evaluate(e *evaluation, chain nftName, rule nftObject, kind string, body map[string]any) bool {
	switch kind {
	case "match":
		return p.evaluateMatch(e, chain, body)
	case "vmap":
		key := selector(body["key"])
		if entry, ok := p.lookUpVerdict(chain, key, body["data"]); ok {
			e.verdict, e.next = verdictOf(entry)
			e.namesPort = e.namesPort || strings.HasSuffix(key, " dport")
		}
	case "limit":
		if body["inv"] == true { // "limit over" matches only traffic above a rate
			return false
		}
	case "meter", "ct count", "quota": // these usually drop only traffic above a limit
		return !slices.ContainsFunc(rule.Expr, isDrop)
	case "xt": // an extension of iptables
		if body["name"] == "REJECT" {
			e.verdict = "drop"
		} else if body["name"] != "comment" {
			e.unsure = true
		}
	}
	return true
}

// evaluateMatch is evaluate for a comparison of one of the packet's fields with some values.
func (p *packet) evaluateMatch(e *evaluation, chain nftName, match map[string]any) bool {
	key := selector(match["left"])
	listed, knownField := p.is(chain, key, match["right"])

	op := match["op"]
	negated := op == "!="
	knownOp := op == "==" || op == "in" || negated

	switch {
	case p.lacks(key):
		return false
	case !knownField || !knownOp:
		e.unsure = true
	case listed == negated: // the condition does not hold
		return false
	case listed && strings.HasSuffix(key, " dport"):
		e.namesPort = true
	}
	return true
}

// lookUpVerdict returns the statement that a verdict map has for the packet's field key.
func (p *packet) lookUpVerdict(chain nftName, key string, data any) (statement map[string]any, ok bool) {
	if p.lacks(key) {
		return nil, false
	}
	for _, element := range p.elements(chain, data) {
		pair, _ := element.([]any)
		if len(pair) != 2 {
			continue
		}
		if is, _ := p.is(chain, key, pair[0]); is {
			return object(pair[1]), true
		}
	}
	return nil, false
}

func isDrop(statement map[string]any) bool {
	verdict, _ := verdictOf(statement)
	return verdict == "drop"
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
	switch header {
	case "ip", "ip6", "tcp", "udp", "udplite", "sctp", "dccp", "icmp", "icmpv6", "igmp":
		return header != p.rule.protocol && header != p.family("ip", "ip6")
	}
	return false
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
			anySource := netip.PrefixFrom(p.to.addr, 0).Masked()
			return holds(v, cmp.Or(p.rule.source, anySource))
		}
	case "ip daddr", "ip6 daddr":
		matches = func(v any) bool { return holds(v, netip.PrefixFrom(p.to.addr, p.to.addr.BitLen())) }
	case "meta l4proto", "ip protocol", "ip6 nexthdr":
		matches = func(v any) bool {
			return v == p.rule.protocol || v == protocolNumbers[p.rule.protocol]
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
			if prefix, wildcard := strings.CutSuffix(name, "*"); wildcard {
				return strings.HasPrefix(p.to.device, prefix)
			}
			return name == p.to.device
		}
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

// bounds returns the ends of a range, or the value twice.
func bounds(v any) (low, high any) {
	if pair, _ := object(v)["range"].([]any); len(pair) == 2 {
		return pair[0], pair[1]
	}
	return v, v
}

// hasPort reports whether a port or range includes the packet's port. It also lowers p.nextPort to
// where the answer changes, so that ruleset.check need not trace every port of a range.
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
	first, firstErr := netip.ParseAddr(fmt.Sprint(low))
	last, lastErr := netip.ParseAddr(fmt.Sprint(high))
	if firstErr != nil || lastErr != nil {
		return false
	}
	startsInRange := first.Compare(network.Addr()) <= 0 && network.Addr().Compare(last) <= 0
	exceedsRange := network.Contains(last.Next())
	return startsInRange && !exceedsRange
}
