package audit

import (
	"cmp"
	"encoding/json"
	"fmt"
	"net"
	"slices"
	"strings"
	"time"

	"fleet/node/document"
	"fleet/node/fleet"
	"fleet/node/lib/lazyregexp"
	"fleet/node/operator"
	"fleet/node/protocol/auditformat"
	"fleet/node/spec/bashism"
	"fleet/node/spec/nodeset"
	"fleet/node/spec/policy"
	"fleet/node/spec/unsealed"
	"fleet/node/trust/ops"
)

// Ranges formats ranges of audit lines as a list.
func Ranges(all []fleet.AuditRange) string {
	return strings.Join(operator.Map(all, fleet.AuditRange.String), ", ")
}

// Date formats the timestamp of an audit line in the local zone.
func Date(text string) string {
	t, err := time.Parse(fleet.AuditTimeLayout, text)
	if err != nil {
		return text
	}
	return t.Local().Format(operator.DateForm)
}

// Who returns the operator of a line, and who issued their lease or started the execution.
func Who(r *fleet.AuditRecord) string {
	behind := cmp.Or(r.Detail[fleet.DetailPerson], string(r.Parent))
	if behind == "" || r.Operator == "" {
		return string(r.Operator) + behind
	}
	return fmt.Sprintf("%s (%s)", r.Operator, behind)
}

// From returns the IP address from which a line's request came, or "". It adds the one that a console
// or gateway reported for its own client, which voters cannot verify.
func From(r *fleet.AuditRecord) string {
	if client := r.Detail[fleet.DetailClaimedAddress]; client != "" {
		return client + " via " + sourceIP(r)
	}
	return sourceIP(r)
}

func sourceIP(r *fleet.AuditRecord) string {
	if ip, _, err := net.SplitHostPort(r.Address); err == nil {
		return ip
	}
	return r.Address
}

// Limits on the width of one value in a summary, in terminal columns.
const (
	maxDetailWidth = 60
	maxChangeWidth = 100
)

// summaryParts collects the phrases of a summary.
type summaryParts []string

// add appends a phrase with a shortened value. It does nothing if the value is empty, as most
// fields of any one line are.
func (p *summaryParts) add(format, value string) {
	if value != "" {
		*p = append(*p, fmt.Sprintf(format, operator.CutWidth(value, maxDetailWidth)))
	}
}

// Summary summarizes a line of the audit trail, as in "1f0c9a2e uptime on web[1-3] from 10.0.0.5".
// The most important part comes first, because a terminal cuts the end. targets are those that the
// user searched for.
func Summary(r *fleet.AuditRecord, targets []string) string {
	var parts summaryParts
	if r.Count > 1 {
		parts.add("%s times:", fmt.Sprint(r.Count))
	}
	parts.add("(at %s)", Date(r.Observed))
	parts.add("[fleet %s]", r.Detail["ClaimedCommand"])

	// A target can list many names. Show those that were searched for, which might otherwise be cut off.
	target := shortTarget(r)
	if found, others := matchingNames(target, targets); len(found) > 0 && others > 0 {
		parts.add("%s", strings.Join(found, " "))
		parts.add("(and %s more)", fmt.Sprint(others))
	} else {
		parts.add("%s", target)
	}

	parts.addAction(r)
	parts.add("(%s)", strings.ToLower(r.Detail["Operation"]))
	parts.addHosts(r, target)
	parts = append(parts, describeChanges(r, r.Detail["Content"], "may "+policy.All)...)

	parts.add("from %s", sourceIP(r))
	parts.add("for client %s", r.Detail[fleet.DetailClaimedAddress])
	parts.add("(%s)", cmp.Or(r.Detail["Reason"], r.Detail["Message"], r.Detail["Error"]))
	return strings.Join(parts, " ")
}

// addHosts names or counts the hosts of a line. target is its shortTarget.
func (p *summaryParts) addHosts(r *fleet.AuditRecord, target string) {
	hosts := nodeset.Fold(operator.Map(r.Hosts, func(h fleet.AuditHost) string { return h.Name }))
	switch total := r.Detail["HostCount"]; {
	case r.Action == fleet.ActionEndCommand: // lists only the hosts that did not succeed
		p.add("%s succeeded", cmp.Or(r.Detail["Succeeded"], "0")+" of "+total)
		p.add("(not %s)", hosts)
	case total != "" && total != fmt.Sprint(len(r.Hosts)): // the list is incomplete
		p.add("on %s hosts", total)
	case target == "":
		p.add("%s", hosts)
	default:
		p.add("on %s", hosts)
	}
}

// shortTarget returns a line's target for display. It is empty if it would only repeat the host.
func shortTarget(r *fleet.AuditRecord) string {
	if _, err := fleet.ParseCommandID(r.Target); err == nil {
		const shortIDLength = 8
		return r.Target[:shortIDLength]
	}
	if len(r.Hosts) == 1 {
		host := r.Hosts[0]
		deniedByName := r.Kind == fleet.AuditDenial && host.Name == r.Target
		if string(host.ID) == r.Target || deniedByName {
			return ""
		}
	}

	// A public key identifies a lease, whose name is in the request.
	if _, err := fleet.ParsePublicKey(r.Target); err == nil {
		var lease struct{ Name string }
		_ = json.Unmarshal([]byte(r.Detail["Request"]), &lease) // if the request was truncated, show the key instead of the name
		return cmp.Or(lease.Name, r.Target)
	}
	return r.Target
}

// addAction adds the details that are specific to a line's action.
func (p *summaryParts) addAction(r *fleet.AuditRecord) {
	switch r.Action {
	case "SendCommand":
		name := r.Detail["Document"]
		p.add("(redacted: %s)", strings.ReplaceAll(r.Parameters[unsealed.RedactedParameter], "\n", " "))
		p.add("%s", cmp.Or(bashism.Typed(r.Parameters["commands"]), name))
		if name == document.Copy || name == document.Collect {
			if r.Parameters["delete"] == "true" {
				*p = append(*p, "--delete")
			}
			if r.Parameters["dryRun"] == "true" {
				*p = append(*p, "--dry-run")
			}
			p.add("%s", r.Parameters["destination"]+r.Parameters["source"]) // each document has one of them
		}

	case fleet.ActionSessionCommand:
		p.add("%s", r.Detail[fleet.DetailCommandLine])
		p.add("(%s commands omitted)", r.Detail[fleet.DetailOmitted])

	case fleet.ActionLogin:
		p.add("user %s", r.Detail["User"])
		p.add("roles %s", r.Detail["Roles"])
		p.add("until %s", Date(r.Detail["Until"]))
		p.add("subject %s", r.Detail["Subject"])

	case ops.SilenceWarning.Name:
		p.add("for %s", r.Detail["Subject"])
		if until := r.Detail["Until"]; until == "ended" {
			p.add("%s", until)
		} else {
			p.add("until %s", Date(until))
		}
	}
}

// namePattern matches one name in a line's target, with the versions of a secret. For example,
// "/db/password (v1,v2) /db/user" has two matches.
var namePattern = lazyregexp.New(`\S+( \(v[v\d,]+\))?`)

// matchingNames returns the names in a line's target that match a search, and counts the others.
func matchingNames(target string, wanted []string) (found []string, others int) {
	for _, name := range namePattern.FindAllString(target, -1) {
		if slices.ContainsFunc(wanted, func(want string) bool { return auditformat.HasTarget(name, want) }) {
			found = append(found, name)
		} else {
			others++
		}
	}
	return found, others
}

// describeChanges returns phrases for what a request or definition sets, such as "roles dba,web".
// content describes a definition's content, and mayAll stands for the permission "*". Sentences have
// both in words, while the table keeps the form that scripts read.
func describeChanges(r *fleet.AuditRecord, content, mayAll string) (parts []string) {
	// These fields come from many types of request. Any one request has only a few of them.
	var req struct {
		May, Roles, TagKeys                                  []string
		NodeSet, Replaces, Action, Name, Schedule, Directory string
		Until, RegistrationLimit                             int64
		ExpirationDate                                       float64
		Service, Remove, Person                              bool
	}
	_ = json.Unmarshal([]byte(r.Detail["Request"]), &req) // a truncated request does not parse, and is left out of the summary

	add := func(prefix string, values ...string) {
		if text := strings.Join(values, ","); text != "" {
			parts = append(parts, prefix+operator.CutWidth(text, maxChangeWidth))
		}
	}

	if req.Action != "" { // a signal to an execution
		add("", strings.TrimSpace(strings.ToLower(req.Action)+" "+req.Name))
	}
	if req.Service {
		add("", "(service)")
	}
	if req.Person {
		add("", "(all logins)")
	}
	if req.Remove {
		add("", "(delete)")
	}

	add("", req.NodeSet)
	add("", r.Detail["Labels"])
	add("", content)
	add("was ", r.Detail["Previous"])
	add("keys ", req.TagKeys...)
	if slices.Equal(req.May, []string{policy.All}) {
		add("", mayAll)
	} else {
		add("may ", req.May...)
	}
	add("roles ", req.Roles...)
	add("replaces ", req.Replaces)
	add("", req.Schedule)
	add("to ", req.Directory)

	if req.RegistrationLimit > 0 {
		add("for ", operator.Count(int(req.RegistrationLimit), "host"))
	}
	if until := cmp.Or(req.Until, int64(req.ExpirationDate)); until > 0 {
		add("until ", time.Unix(until, 0).Format(operator.DateForm))
	}
	return parts
}
