package audit

import (
	"bytes"
	"encoding/json"
	"net/netip"
	"slices"
	"strings"

	"fleet/node/fleet"
	"fleet/node/lib/personname"
	"fleet/node/protocol/auditformat"
)

// This file selects the lines of the audit trail that match a search. Each line is a JSON record,
// which must meet every condition of the search. To avoid decoding every line, most conditions also
// supply needles: substrings of which a matching line must contain at least one.

// maxFilterValues bounds the work for each line.
const maxFilterValues = 1000

// A filter matches lines. It is not safe for concurrent use.
type filter struct {
	tests []func(r *fleet.AuditRecord) bool

	// needles is a fast prefilter: a line is decoded only if its lowercase text contains at least
	// one substring from each list.
	needles [][][]byte
	lower   []byte // buffer for the lowercase text of the current line
}

func newFilter(req *fleet.ListAuditRequest, hostIDs func(name string) []fleet.NodeID) (*filter, error) {
	if req.Limit < 0 {
		return nil, fleet.Errorf(fleet.Invalid, "the limit must not be negative")
	}
	values := slices.Concat(req.Operators, req.Actions, req.Kinds, req.Outcomes, req.Hosts, req.Targets, req.Addresses, req.Accounts)
	if len(values) > maxFilterValues {
		return nil, fleet.Errorf(fleet.Invalid, "the filters have more than %d values", maxFilterValues)
	}

	hosts := slices.Clone(req.Hosts)
	for _, name := range req.Hosts {
		for _, id := range hostIDs(name) { // the host may have had another name
			hosts = append(hosts, string(id))
		}
	}

	f := new(filter)
	f.requireAnyOf(req.Operators, matchesOperator)
	f.requireAnyOf(req.Actions, matchesAction)
	f.requireAnyOf(req.Kinds, matchesKind)
	f.requireAnyOf(req.Outcomes, matchesOutcome)
	f.requireAnyOf(req.Targets, matchesTarget)
	f.requireAnyOf(hosts, matchesHost)
	f.requireAccount(req.Accounts)
	if req.Text != "" {
		f.requireAnyOf([]string{strings.ToLower(req.Text)}, hasText)
	}
	if req.Brief {
		f.tests = append(f.tests, inBriefListing)
	}
	return f, f.requireAddress(req.Addresses)
}

// inBriefListing omits events, except for those about executions and the ends of commands.
func inBriefListing(r *fleet.AuditRecord) bool {
	return r.Kind != fleet.AuditEvent || r.Action == fleet.ActionEndCommand || r.Action == fleet.ActionExecution
}

func matchesAction(r *fleet.AuditRecord, action string) bool {
	return strings.EqualFold(r.Action, action)
}

func matchesKind(r *fleet.AuditRecord, kind string) bool {
	return strings.EqualFold(string(r.Kind), kind)
}

func matchesOutcome(r *fleet.AuditRecord, outcome string) bool {
	return strings.EqualFold(r.Outcome, outcome)
}

func matchesOperator(r *fleet.AuditRecord, typed string) bool {
	names := []string{string(r.Operator), string(r.Parent), r.Detail[fleet.DetailPerson], r.Detail[fleet.DetailLease]}

	// A login records the person's name at their identity provider. For a refused login, that is
	// the only name in the record.
	if user := r.Detail["User"]; r.Action == fleet.ActionLogin && user != "" {
		names = append(names, user+"@"+r.Detail["Provider"])
	}
	return personname.MatchesAny(names, typed)
}

func matchesTarget(r *fleet.AuditRecord, target string) bool {
	if auditformat.HasTarget(r.Target, target) {
		return true
	}

	// The ID of a request also finds the commands and sessions that it allowed.
	if id := r.Detail[fleet.DetailApprovalID]; id != "" && auditformat.HasTarget(id, target) {
		return true
	}

	// A lease's Target is its key, so look for its name in the request.
	request := strings.ToLower(r.Detail["Request"])
	return strings.Contains(request, `"name":"`+strings.ToLower(target)+`"`)
}

func matchesHost(r *fleet.AuditRecord, host string) bool {
	for _, h := range r.Hosts {
		if strings.EqualFold(string(h.ID), host) || strings.EqualFold(h.Name, host) {
			return true
		}
	}

	if r.Kind != fleet.AuditDenial {
		return false
	}

	// A denial can be about a host that is not in the fleet: one that was mistyped, or that tried to join.
	claimed := strings.EqualFold(r.Detail["ClaimedName"], host) || strings.EqualFold(r.Detail["InstanceId"], host)
	return (claimed && host != "") || auditformat.HasTarget(r.Target, host)
}

// requireAnyOf adds the condition that at least one of the values matches. Only lines that contain a
// value as a substring are tested.
func (f *filter) requireAnyOf(values []string, matches func(r *fleet.AuditRecord, value string) bool) {
	if len(values) == 0 {
		return
	}
	f.tests = append(f.tests, func(r *fleet.AuditRecord) bool {
		return slices.ContainsFunc(values, func(v string) bool { return matches(r, v) })
	})

	needles := make([][]byte, len(values))
	for i, v := range values {
		needles[i] = needleOf(v)
	}
	f.needles = append(f.needles, needles)
}

// requireAccount adds the condition that a command or session used one of the accounts. It has no
// needle, because most lines do not spell out root.
func (f *filter) requireAccount(accounts []string) {
	if len(accounts) > 0 {
		f.tests = append(f.tests, func(r *fleet.AuditRecord) bool { return matchesAccount(r, accounts) })
	}
}

func matchesAccount(r *fleet.AuditRecord, accounts []string) bool {
	// Voters do not know which groups, such as sudo, grant root on a host. A search for root
	// therefore includes every record of an account with groups.
	mayBecomeRoot := r.Detail["Groups"] != "" && r.Detail["Account"] != ""

	for _, account := range accounts {
		if strings.EqualFold(account, r.Account()) {
			return true
		}
		if mayBecomeRoot && strings.EqualFold(account, "root") {
			return true
		}
	}
	return false
}

// needleOf returns the longest part of a value that JSON does not escape, in lowercase. A line is
// JSON, so only such a part is sure to appear in it as is. For `CORP\Alice`, it returns "alice".
func needleOf(value string) (needle []byte) {
	value, _, _ = strings.Cut(value, "@") // a refused login has the parts of USER@PROVIDER in separate fields

	mayBeEscaped := func(r rune) bool { return r < ' ' || r > '~' || r == '"' || r == '\\' }
	for part := range strings.FieldsFuncSeq(value, mayBeEscaped) {
		if len(part) > len(needle) {
			needle = []byte(strings.ToLower(part))
		}
	}
	return needle
}

// requireAddress adds the condition that a line's address is in one of the ranges in texts.
func (f *filter) requireAddress(texts []string) (err error) {
	ranges := make([]netip.Prefix, len(texts))
	for i, text := range texts {
		ranges[i], err = auditformat.ParseAddress(text)
		if err != nil {
			return err
		}
	}
	if len(ranges) == 0 {
		return nil
	}

	inRanges := func(address string) bool {
		from, err := auditformat.ParseAddress(address)
		if err != nil {
			return false
		}
		return slices.ContainsFunc(ranges, func(p netip.Prefix) bool { return p.Contains(from.Addr()) })
	}
	f.needles = append(f.needles, [][]byte{[]byte(`"address":`)})
	f.tests = append(f.tests, func(r *fleet.AuditRecord) bool {
		return inRanges(r.Address) || inRanges(r.Detail[fleet.DetailClaimedAddress])
	})
	return nil
}

func hasText(r *fleet.AuditRecord, lower string) bool {
	values := []string{string(r.Kind), r.Action, r.Outcome, string(r.Operator), string(r.Parent), r.Address, r.Target, string(r.Voter)}
	for _, h := range r.Hosts {
		values = append(values, string(h.ID), h.Name)
	}
	for _, m := range []map[string]string{r.Detail, r.Parameters} {
		for _, v := range m {
			values = append(values, v)
		}
	}
	return slices.ContainsFunc(values, func(v string) bool { return strings.Contains(strings.ToLower(v), lower) })
}

// hasNeedles reports whether a line passes the prefilter.
func (f *filter) hasNeedles(line []byte) bool {
	if len(f.needles) == 0 {
		return true
	}

	// Needles are ASCII, so this does the job of bytes.ToLower without an allocation for each line.
	f.lower = append(f.lower[:0], line...)
	for i, b := range f.lower {
		if 'A' <= b && b <= 'Z' {
			f.lower[i] = b + 'a' - 'A'
		}
	}

	inLine := func(needle []byte) bool { return bytes.Contains(f.lower, needle) }
	for _, alternatives := range f.needles {
		if !slices.ContainsFunc(alternatives, inLine) {
			return false
		}
	}
	return true
}

// match reports whether a line meets all conditions.
func (f *filter) match(line []byte) (bool, error) {
	if !f.hasNeedles(line) {
		return false, nil
	}

	var r fleet.AuditRecord
	if err := json.Unmarshal(line, &r); err != nil {
		return false, err
	}
	for _, test := range f.tests {
		if !test(&r) {
			return false, nil
		}
	}
	return true, nil
}
