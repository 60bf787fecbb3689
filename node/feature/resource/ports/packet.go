package ports

// This file simulates how the kernel's nftables rules treat one packet, to find out whether a port
// is really open or closed. It works on the decoded output of nft -j, in which a rule is a list of
// statements. For example, "tcp dport 22 accept" is:
//
//	[{"match": {"op": "==", "left": {"payload": {"protocol": "tcp", "field": "dport"}}, "right": 22}},
//	 {"accept": null}]
//
// The packet represents a typical client. A condition on the source address matches only if it
// covers the whole source network, so a ban of some addresses does not make a port closed.
//
// Only common conditions are understood. A rule with any other condition is skipped, with the
// exceptions in appliesDespiteDoubt.

import (
	"fmt"
	"slices"
	"strings"
)

const (
	maxRuleVisits = 1 << 20
	maxJumps      = 16 // the kernel's limit
)

// noVerdict means that a rule or chain decides nothing, so the packet continues. The other verdicts
// are nft's keywords, such as "accept" and "jump".
const noVerdict = ""

// protocolNumbers has the IP protocol numbers, as they are decoded from JSON.
var protocolNumbers = map[string]float64{"tcp": 6, "udp": 17}

// packet is the first packet of an inbound connection.
type packet struct {
	*ruleset

	rule portRule // the rule under test, which gives the packet its protocol and source
	to   target
	port int

	// Tracing updates these fields, and ruleset.check reads them afterward.
	nextPort int // the lowest port above port that a visited rule treats differently
	budget   int // how many more rules may be visited; if none are left, the trace is invalid
}

// trace sends the packet through every base chain, since any of them can drop it. cause names the
// rule or policy that dropped the packet, or else the last input rule that accepted it.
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
		case verdict == noVerdict && base.Policy == "drop":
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

// walk follows the packet through a chain. verdict is "accept", "drop", or noVerdict if the chain returns
// without deciding. by names the rule that decided.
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
			return noVerdict, ""
		case "jump", "goto":
			to := nftName{chain.family, chain.table, next}
			// nft cannot list the port ranges of ufw's user rules. The caller has checked those rules
			// in ufw's own files instead, so assume the wanted result.
			if p.trustUFW && next == p.family("ufw-user-input", "ufw6-user-input") {
				return p.rule.verdict(), to.String()
			}
			// Unlike a jump, a goto does not come back to this chain.
			innerVerdict, innerRule := p.walk(to, depth+1)
			if innerVerdict != noVerdict || verdict == "goto" {
				return innerVerdict, innerRule
			}
		}
	}
	return noVerdict, ""
}

// evaluation is what the statements of one rule have established so far.
type evaluation struct {
	verdict   string
	next      string // the chain of a jump or goto
	unsure    bool   // a condition is not understood
	namesPort bool   // a condition names the packet's port
}

// apply returns the verdict of one rule, or noVerdict if it does not apply. For a jump or goto, next is
// the chain.
func (p *packet) apply(chain nftName, rule nftObject) (verdict, next string) {
	var e evaluation
	for _, statement := range rule.Expr {
		for kind, body := range statement { // a statement has one key, which is its kind
			if !p.evaluate(&e, chain, rule, kind, object(body)) {
				return noVerdict, ""
			}
		}
		if e.verdict == noVerdict {
			e.verdict, e.next = verdictOf(statement)
		}
	}

	if e.unsure && !p.appliesDespiteDoubt(e) {
		return noVerdict, ""
	}
	return e.verdict, e.next
}

// appliesDespiteDoubt reports whether to follow a rule that has a condition that is not understood.
func (p *packet) appliesDespiteDoubt(e evaluation) bool {
	switch {
	case e.verdict == "return":
		return true
	case e.verdict == "drop" && !p.rule.open:
		return false // the rule may drop only some clients, which does not prove that the port is closed
	default:
		return e.namesPort
	}
}

// evaluate adds one statement of a rule to e, and reports whether the rule can still apply.
func (p *packet) evaluate(e *evaluation, chain nftName, rule nftObject, kind string, body map[string]any) bool {
	switch kind {
	case "match":
		return p.evaluateMatch(e, chain, body)
	case "vmap": // such as: tcp dport vmap { 22 : accept, 23 : drop }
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
	listed, knownField := p.fieldIsIn(chain, key, match["right"])

	op := match["op"]
	negated := op == "!="
	knownOp := op == "==" || op == "in" || negated

	switch {
	case p.lacksHeader(key):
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
	if p.lacksHeader(key) {
		return nil, false
	}
	for _, element := range p.elements(chain, data) {
		pair, _ := element.([]any)
		if len(pair) != 2 {
			continue
		}
		value, verdict := pair[0], pair[1]
		if listed, _ := p.fieldIsIn(chain, key, value); listed {
			return object(verdict), true
		}
	}
	return nil, false
}

func isDrop(statement map[string]any) bool {
	verdict, _ := verdictOf(statement)
	return verdict == "drop"
}

// verdictOf reads a statement such as {"drop": null} or {"jump": {"target": "next"}}. It treats
// reject as drop, and returns noVerdict for any other kind of statement.
func verdictOf(statement map[string]any) (verdict, next string) {
	for _, kind := range []string{"accept", "drop", "reject", "return", "jump", "goto"} {
		if body, ok := statement[kind]; ok {
			next, _ = object(body)["target"].(string)
			return strings.Replace(kind, "reject", "drop", 1), next
		}
	}
	return noVerdict, ""
}
