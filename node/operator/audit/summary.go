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

// Summary summarizes a line, most important part first, because a terminal cuts the end. targets
// are those that the user searched for.
func Summary(r *fleet.AuditRecord, targets []string) string {
	var parts []string
	add := func(format, value string) {
		if value != "" {
			parts = append(parts, fmt.Sprintf(format, operator.CutWidth(value, 60)))
		}
	}

	if r.Count > 1 {
		add("%s times:", fmt.Sprint(r.Count))
	}
	add("(at %s)", Date(r.Observed))
	add("[fleet %s]", r.Detail["ClaimedCommand"])

	target := shortTarget(r)
	if found, others := matchingNames(target, targets); len(found) > 0 && others > 0 {
		add("%s", strings.Join(found, " "))
		add("(and %s more)", fmt.Sprint(others))
	} else {
		add("%s", target)
	}

	summarizeAction(r, add)
	add("(%s)", strings.ToLower(r.Detail["Operation"]))

	hosts := nodeset.Fold(operator.Map(r.Hosts, func(h fleet.AuditHost) string { return h.Name }))
	switch total := r.Detail["HostCount"]; {
	case r.Action == fleet.ActionEndCommand:
		add("%s succeeded", cmp.Or(r.Detail["Succeeded"], "0")+" of "+total)
		add("(not %s)", hosts)
	case total != "" && total != fmt.Sprint(len(r.Hosts)):
		add("on %s hosts", total)
	case target == "":
		add("%s", hosts)
	default:
		add("on %s", hosts)
	}
	parts = append(parts, changes(r)...)

	address, _, err := net.SplitHostPort(r.Address)
	if err != nil {
		address = r.Address
	}
	add("from %s", address)
	add("for client %s", r.Detail[fleet.DetailClaimedAddress])
	add("(%s)", cmp.Or(r.Detail["Reason"], r.Detail["Message"], r.Detail["Error"]))
	return strings.Join(parts, " ")
}

// shortTarget returns a line's target for display. It is empty if it would only repeat the host.
func shortTarget(r *fleet.AuditRecord) string {
	if _, err := fleet.ParseCommandID(r.Target); err == nil {
		return r.Target[:8]
	}
	if len(r.Hosts) == 1 && string(r.Hosts[0].ID) == r.Target {
		return ""
	}
	if _, err := fleet.ParsePublicKey(r.Target); err == nil {
		var lease struct{ Name string }
		_ = json.Unmarshal([]byte(r.Detail["Request"]), &lease) // if the request was truncated, show the key instead of the name
		return cmp.Or(lease.Name, r.Target)
	}
	return r.Target
}

// summarizeAction passes the details that are specific to a line's action to add, which skips empty values.
func summarizeAction(r *fleet.AuditRecord, add func(format, value string)) {
	switch r.Action {
	case "SendCommand":
		name := r.Detail["Document"]
		add("%s", cmp.Or(bashism.Typed(r.Parameters["commands"]), name))
		if name == document.Copy || name == document.Collect {
			if r.Parameters["delete"] == "true" {
				add("%s", "--delete")
			}
			if r.Parameters["dryRun"] == "true" {
				add("%s", "--dry-run")
			}
			add("%s", r.Parameters["destination"]+r.Parameters["source"])
		}

	case fleet.ActionLogin:
		add("user %s", r.Detail["User"])
		add("roles %s", r.Detail["Roles"])
		add("until %s", Date(r.Detail["Until"]))
		add("subject %s", r.Detail["Subject"])

	case ops.SilenceWarning.Name:
		add("for %s", r.Detail["Subject"])
		if until := r.Detail["Until"]; until == "ended" {
			add("%s", until)
		} else {
			add("until %s", Date(until))
		}
	}
}

// namePattern matches one name in a line's target, with the versions of a secret.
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

// changes returns the essentials of a signed request or a definition.
func changes(r *fleet.AuditRecord) (parts []string) {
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
			parts = append(parts, prefix+operator.CutWidth(text, 100))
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
	add("", r.Detail["Content"])
	add("was ", r.Detail["Previous"])
	add("keys ", req.TagKeys...)
	add("may ", req.May...)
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
