package ports

// Port rules, independent of any firewall.

import (
	"cmp"
	"fmt"
	"net/netip"
	"slices"
	"strconv"
	"strings"

	"fleet/node/document"
)

// portRule allows or drops new inbound connections.
type portRule struct {
	open        bool
	protocol    string // tcp or udp
	first, last int
	source      netip.Prefix // zero for any source of either family
}

func parsePortRule(port, protocol, source string, open bool) (portRule, error) {
	p, err := document.ParsePort(port, protocol, source)
	return portRule{open: open, protocol: p.Protocol, first: p.First, last: p.Last, source: p.Source}, err
}

// ports formats the port, or the range with a separator.
func (r portRule) ports(separator string) string {
	if r.first == r.last {
		return strconv.Itoa(r.first)
	}
	return fmt.Sprintf("%d%s%d", r.first, separator, r.last)
}

func (r portRule) match() string {
	if r.source.IsValid() {
		return fmt.Sprintf("%s/%s from %s", r.ports("-"), r.protocol, r.source)
	}
	return r.ports("-") + "/" + r.protocol
}

// String returns a text such as "closed 23/tcp from 10.0.0.0/8".
func (r portRule) String() string {
	if r.open {
		return "open " + r.match()
	}
	return "closed " + r.match()
}

// portRuleOf is the inverse of String.
func portRuleOf(text string) (portRule, bool) {
	state, rest, _ := strings.Cut(text, " ")
	port, source, _ := strings.Cut(rest, " from ")
	r, err := parsePortRule(port, "", source, state == "open")
	return r, err == nil && r.String() == text
}

func (r portRule) verdict() string {
	if r.open {
		return "accept"
	}
	return "drop"
}

// sharesPorts reports whether two rules have a port in common.
func (r portRule) sharesPorts(o portRule) bool {
	return r.protocol == o.protocol && r.first <= o.last && o.first <= r.last
}

// isPartOf reports whether o has the same source and action as r, and all of its ports.
func (r portRule) isPartOf(o portRule) bool {
	sameKind := r.open == o.open && r.source == o.source && r.protocol == o.protocol
	return sameKind && o.first <= r.first && r.last <= o.last
}

// subtractFromOpposing removes r's ports from the rules that have the same source and the opposite action,
// splitting port ranges as needed.
func (r portRule) subtractFromOpposing(rules []portRule) (rest []portRule) {
	for _, o := range rules {
		if o.open == r.open || o.source != r.source || !o.sharesPorts(r) {
			rest = append(rest, o)
			continue
		}

		if o.first < r.first {
			below := o
			below.last = r.first - 1
			rest = append(rest, below)
		}
		if o.last > r.last {
			above := o
			above.first = r.last + 1
			rest = append(rest, above)
		}
	}
	return sortRules(rest)
}

// sortRules puts narrower sources first, so that they are exceptions to wider ones.
func sortRules(rules []portRule) []portRule {
	slices.SortFunc(rules, func(a, b portRule) int {
		return cmp.Or(cmp.Compare(b.source.Bits(), a.source.Bits()), strings.Compare(a.String(), b.String()))
	})
	return slices.Compact(rules)
}

// covers reports whether every address of inner is in outer.
func covers(outer, inner netip.Prefix) bool {
	return outer.Bits() <= inner.Bits() && outer.Contains(inner.Addr())
}
