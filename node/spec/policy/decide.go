package policy

// An operator's roles are flattened into a list of permissions. Each is one operation with optional
// limits, such as "StartSession, on hosts with role=web, as deploy". There are no deny rules: a request
// is allowed if one permission covers all of it.
//
// The exception is a request for several tunnels. Each destination may be covered by a different
// permission, so decideTunnels splits such a request.

import (
	"cmp"
	"fmt"
	"slices"
	"strings"

	"fleet/node/fleet"
)

// Host is what a decision needs to know about a host.
type Host struct {
	Name   string // for messages
	Labels map[string]string
	Voter  bool

	// Had is used instead of Labels to verify a past request. It reports whether the host may have
	// had the label.
	Had func(key, value string) bool
}

func (h Host) has(key, value string) bool {
	if h.Had != nil {
		return h.Had(key, value)
	}
	have, ok := h.Labels[key]
	return ok && have == value
}

func (h Host) hasAll(labels map[string]string) bool {
	for key, value := range labels {
		if !h.has(key, value) {
			return false
		}
	}
	return true
}

func (p *permission) coversHost(h Host) bool {
	if len(p.labels) == 0 {
		return true
	}
	// A rule with labels leaves out the voters, unless it sets Voters. DefineGrant is exempt: it does not
	// act on hosts, and its labels only limit which hosts may be given access to parameters.
	if h.Voter && !p.voters && p.operation != DefineGrant {
		return false
	}
	return h.hasAll(p.labels)
}

// Request is one thing that an operator wants to do. A permission with a limit does
// not allow a request that leaves the corresponding field empty, unless Partial is set.
type Request struct {
	Operation string
	Host      *Host
	Account   string // "root" for a command without RunAs
	Name      string // of a parameter, grant, document or saved target

	// For SendCommand, rules are matched against all three of these fields. For other operations,
	// only Document is matched.
	Document   string
	SHA256     string
	Parameters map[string][]string

	// Tunnels are the only destinations of a session without a shell.
	Tunnels []string

	// Partial ignores the limits on empty fields other than Tunnels. Use it only for advisory checks, never for enforcement.
	Partial bool
}

// Account returns the account that a command with this RunAs uses.
func Account(runAs string) string { return cmp.Or(runAs, "root") }

// Decision is the answer to a Request.
type Decision struct {
	Allowed bool
	Reason  string
	Role    string            // the role whose rule allows the request or comes closest; empty if none
	Rule    *fleet.AccessRule // nil when Role is empty

	parameter string // see DeniesParameter
}

// Decide answers a request and explains the answer.
func (p *Permissions) Decide(r Request) Decision {
	if p.all {
		return Decision{Allowed: true, Reason: fmt.Sprintf("%s has all permissions", p.operator)}
	}
	if len(r.Tunnels) > 1 {
		return p.decideTunnels(r)
	}

	// A denial is explained by the first permission that came closest to allowing the request.
	closest := Decision{Reason: "the permission " + r.Operation + " is missing"}
	if object := readObjects[r.Operation]; object != "" {
		closest.Reason = toRead + object + " is missing"
	}
	closestRank := -1 // below every rank
	for i := range p.list {
		one := &p.list[i]
		if one.operation != r.Operation {
			continue
		}
		rank, problem := one.check(&r)
		if problem.text == "" {
			// Reword a read permission to fit the sentence "role NAME allows reading ...".
			allowed := strings.Replace(one.String(), toRead, "reading ", 1)
			return one.decision(allow, "allows "+allowed)
		}
		if rank > closestRank {
			closestRank = rank
			closest = one.decision(deny, problem.text)
			closest.parameter = problem.parameter
		}
	}

	if role := p.Requestable(r); role != "" {
		return Decision{Reason: approvalRequiredText(role), Role: role}
	}
	return closest
}

// Values of the argument allowed of decision.
const (
	allow = true
	deny  = false
)

// decision returns a Decision whose reason is the source of the permission, followed by predicate.
func (p *permission) decision(allowed bool, predicate string) Decision {
	if p.role == "" {
		return Decision{Allowed: allowed, Reason: "the operator's --may list " + predicate}
	}
	return Decision{Allowed: allowed, Reason: "role " + p.role + " " + predicate, Role: p.role, Rule: p.rule}
}

// Allows reports whether a request is allowed.
func (p *Permissions) Allows(r Request) bool {
	if len(r.Tunnels) > 1 {
		return p.Decide(r).Allowed
	}
	if p.all {
		return true
	}

	for i := range p.list {
		one := &p.list[i]
		if one.operation != r.Operation {
			continue
		}
		// check tests the host too, but would build a message that is not needed here.
		if r.Host != nil && !one.coversHost(*r.Host) {
			continue
		}
		if _, problem := one.check(&r); problem.text == "" {
			return true
		}
	}
	return false
}

// Check returns nil if a request is allowed, otherwise an error of kind Denied that
// names the missing permission.
func (p *Permissions) Check(r Request) error {
	d := p.Decide(r)
	if d.Allowed {
		return nil
	}

	what := r.Operation
	if object := readObjects[what]; object != "" {
		what = "read " + cmp.Or(r.Name, object)
	} else if r.Name != "" {
		what += " for " + r.Name
	}
	if r.Host != nil {
		what += " on " + r.Host.Name
	}

	if role := p.Requestable(r); role != "" {
		return p.errNeedsApproval(what, role).Because(fleet.NeedsApproval.For(role))
	}
	denial := Denied("operator %q may not %s: %s", p.operator, what, d.Reason).Because(fleet.MissingPermission.For(r.Operation))
	if d.parameter != "" {
		denial.Err = deniedParameter(d.parameter)
	}
	return denial
}

// Denied returns an error of kind Denied.
func Denied(format string, args ...any) *fleet.Error {
	return fleet.CodeErrorf(fleet.Denied, "AccessDeniedException", format, args...).
		WithHint("show your permissions with: fleet whoami")
}

// Hosts returns a test for the hosts on which a request is allowed. It ignores r.Host,
// and is faster than calling Allows for each host.
func (p *Permissions) Hosts(r Request) func(Host) bool {
	if len(r.Tunnels) > 1 {
		return func(h Host) bool {
			on := r
			on.Host = &h
			return p.Allows(on)
		}
	}

	var matching []*permission
	for i := range p.list {
		one := &p.list[i]
		if one.operation != r.Operation {
			continue
		}
		if _, problem := one.checkContent(&r); problem.text == "" {
			matching = append(matching, one)
		}
	}
	return func(h Host) bool {
		return p.all || slices.ContainsFunc(matching, func(one *permission) bool { return one.coversHost(h) })
	}
}
