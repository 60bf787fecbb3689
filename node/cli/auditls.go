package cli

import (
	"bufio"
	"cmp"
	"encoding/json"
	"fmt"
	"net"
	"slices"
	"strings"
	"time"

	"github.com/urfave/cli/v2"

	"fleet/node/api/client"
	"fleet/node/fleet"
	"fleet/node/operator"
	"fleet/node/operator/audit"
	"fleet/node/operator/targets"
	"fleet/node/spec/nodeset"
	"fleet/node/spec/policy"
	"fleet/node/trust/authz"
)

const (
	auditLimit = 100
	auditRows  = 1000 // are aligned with each other; a longer table streams in parts
)

var (
	auditKinds    = []string{"change", "session", "read", "denial", "event"}
	auditOutcomes = []string{
		"Success", "Failed", "Denied", "TimedOut", "Cancelled", "Pending", "InProgress", "Incomplete", "Skipped", "Missed", "Unknown",
		"Compliant", "NonCompliant", "Drifted", "Archived",
	}
)

func (e *env) auditRequest(c *cli.Context) (req fleet.ListAuditRequest, err error) {
	for _, f := range []struct {
		name  string
		to    *[]string
		known []string
	}{
		{"operator", &req.Operators, nil}, {"action", &req.Actions, nil}, {"kind", &req.Kinds, auditKinds}, {"outcome", &req.Outcomes, auditOutcomes},
		{"host", &req.Hosts, nil}, {"target", &req.Targets, nil}, {"address", &req.Addresses, nil},
	} {
		if *f.to = splitCommas(c.StringSlice(f.name)); c.IsSet(f.name) && len(*f.to) == 0 {
			return req, usagef("--%s is empty", f.name)
		}
		for _, v := range *f.to {
			if f.known != nil && !slices.ContainsFunc(f.known, func(k string) bool { return strings.EqualFold(k, v) }) {
				return req, unknownValue("--"+f.name, v, f.known...)
			}
		}
	}
	if hosts := strings.Join(req.Hosts, ","); nodeset.IsExpression(hosts) {
		if req.Hosts, err = nodeset.Expand(hosts, 1000, nodeset.Fleet{}); err != nil {
			return req, usagef("--host: %s", err).WithHint("use names, IDs or ranges such as web[01-20]")
		} else if len(req.Hosts) == 0 {
			return req, usagef("--host %s names no host", hosts)
		}
	}
	for _, address := range req.Addresses {
		if err := audit.CheckAddress(address); err != nil {
			return req, usagef("--address: %s", err)
		}
	}
	req.Text, req.Limit = c.String("grep"), c.Int("limit")
	req.Brief = !c.Bool("all") && len(req.Hosts)+len(req.Kinds)+len(req.Actions) == 0
	if req.Limit < 0 {
		return req, usagef("--limit must not be negative")
	} else if !c.IsSet("limit") && !c.IsSet("since") {
		req.Limit = auditLimit
	}
	req.Period, err = e.auditPeriod(c)
	return req, err
}

func (e *env) auditLs(c *cli.Context) error {
	req, err := e.auditRequest(c)
	if err != nil {
		return err
	}
	api, end, err := e.connectWithin(c)
	if err != nil {
		return err
	}
	defer end()
	form, out, listed := c.String("output"), bufio.NewWriter(e.out), 0
	t := newTable("TIME", "OPERATOR", "ACTION", "OUTCOME", "DETAILS")
	found, err := audit.List(c.Context, api, req, func(r *fleet.AuditRecord, line []byte) (err error) {
		switch listed++; form {
		case formJSON:
			_, err = fmt.Fprintln(out, escapeJSON(string(line)))
		case formName:
			_, err = fmt.Fprintln(out, r.Seq)
		case formYAML:
			var text string
			if text, err = encodeResult(json.RawMessage(line), form); err == nil {
				_, err = fmt.Fprint(out, "---\n", text)
			}
		default:
			if t.add(auditDate(r.Time), auditWho(r), r.Action, r.Outcome, auditDetails(r)); len(t.rows) == auditRows {
				t.write(e.out)
				t.rows = t.rows[:0]
			}
		}
		return err
	})
	if form == formTable && listed > 0 {
		t.write(e.out)
	}
	if err = cmp.Or(err, out.Flush()); err != nil {
		return err
	}
	err = e.auditLsNotes(&req, found, listed)
	if listed == 0 {
		e.noteUnknown("action", req.Actions, auditActions())
		e.noteUnknownHosts(c, api, req.Hosts)
	}
	return err
}

// auditActions lists the API operations and the other actions of this release.
func auditActions() []string {
	return append(operator.Map(authz.Operations, func(op authz.Operation) string { return op.Name }),
		"Connect", "RelaySession", "AppointOperator", policy.Read, fleet.ActionStartAudit, fleet.ActionJoin, fleet.ActionLeave, fleet.ActionChangeAddress,
		fleet.ActionChangeTrust, fleet.ActionRaiseLevel, fleet.ActionGossipKey, fleet.ActionSecretKey, fleet.ActionEndSession,
		fleet.ActionHostResult, fleet.ActionEndCommand, fleet.ActionExecution, fleet.ActionStep, fleet.ActionHostLost, fleet.ActionHostBack,
		fleet.ActionWarning, fleet.ActionWarningCleared, fleet.ActionCompliance, fleet.ActionAssociation, fleet.ActionCopyAudit, fleet.ActionLoseAudit, fleet.ActionRepairAudit)
}

func (e *env) noteUnknownHosts(c *cli.Context, api *client.Client, typed []string) {
	if len(typed) == 0 {
		return
	}
	if nodes, err := targets.Describe(c.Context, api, fleet.DescribeNodesRequest{Brief: true}); err == nil { // the search itself has succeeded
		e.noteUnknown("current host", typed, append(targets.Names(nodes), targets.IDs(nodes)...))
	}
}

// noteUnknown reports the first value of a filter that is not known, with the nearest one that is.
func (e *env) noteUnknown(what string, typed, known []string) {
	lower := operator.Map(known, strings.ToLower)
	for _, value := range typed {
		if slices.Contains(lower, strings.ToLower(value)) {
			continue
		}
		note := fmt.Sprintf("no %s is named %.80q", what, value)
		if i := slices.Index(lower, nodeset.Nearest(lower, strings.ToLower(value))); i >= 0 {
			note += fmt.Sprintf("; did you mean %s?", known[i])
		}
		e.say(note)
		return
	}
}

// auditLsNotes reports what the list leaves out.
func (e *env) auditLsNotes(req *fleet.ListAuditRequest, found *fleet.ListAuditResult, listed int) error {
	switch {
	case found.More:
		e.say(fmt.Sprintf("listed only the newest %d; for older lines, use --since or --limit", listed))
	case listed == 0 && req.Brief:
		e.say("no lines match; --all includes results of single hosts and other events")
	case listed == 0:
		e.say("no lines match")
	}
	if found.Oldest != "" {
		e.say(fmt.Sprintf("the audit trail on %s starts at %s", found.Voter, auditDate(found.Oldest)))
	}
	var warnings []fleet.Warning
	if found.MissingLines > 0 {
		warnings = append(warnings, fleet.Warning{
			Message: fmt.Sprintf("%s lacks %s that could match, starting with Seq %s", found.Voter, count(int(found.MissingLines), "line"), auditRanges(found.Missing)),
			Remedy:  "it copies them within a minute if another voter has them; check with: fleet audit verify",
		})
	}
	if found.Damaged != 0 {
		warnings = append(warnings, fleet.Warning{
			Message: fmt.Sprintf("the audit trail on %s is damaged near Seq %d, so this list may be wrong", found.Voter, found.Damaged),
			Remedy:  "locate the damage with: fleet audit verify",
		})
	}
	if e.warningLines(warnings); len(warnings) > 0 {
		return exitError(ExitPart)
	}
	return nil
}

func auditRanges(all []fleet.AuditRange) string {
	return strings.Join(operator.Map(all, fleet.AuditRange.String), ", ")
}

func auditDate(text string) string {
	t, err := time.Parse(fleet.AuditTimeLayout, text)
	if err != nil {
		return text
	}
	return t.Local().Format(operator.DateForm)
}

func auditWho(r *fleet.AuditRecord) string {
	if r.Parent != "" {
		return fmt.Sprintf("%s (%s)", r.Operator, r.Parent)
	}
	return string(r.Operator)
}

// auditDetails summarizes a line, most important part first, because a terminal cuts the end.
func auditDetails(r *fleet.AuditRecord) string {
	var parts []string
	add := func(format, value string) {
		if value != "" {
			parts = append(parts, fmt.Sprintf(format, cutWidth(value, 60)))
		}
	}
	if r.Count > 1 {
		add("%s times:", fmt.Sprint(r.Count))
	}
	add("[fleet %s]", r.Detail["ClaimedCommand"])
	hosts := nodeset.Fold(operator.Map(r.Hosts, func(h fleet.AuditHost) string { return h.Name }))
	target := r.Target
	if _, err := fleet.ParseCommandID(target); err == nil {
		target = target[:8]
	} else if len(r.Hosts) == 1 && string(r.Hosts[0].ID) == target {
		target = ""
	} else if _, err := fleet.ParsePublicKey(target); err == nil {
		var lease struct{ Name string }
		_ = json.Unmarshal([]byte(r.Detail["Request"]), &lease) // a truncated request leaves the key
		target = cmp.Or(lease.Name, target)
	}
	add("%s", target)
	if r.Action == "SendCommand" {
		add("%s", cmp.Or(r.Parameters["commands"], r.Detail["Document"]))
	}
	add("(%s)", strings.ToLower(r.Detail["Operation"]))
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
	parts = append(parts, auditChanges(r)...)
	address, _, err := net.SplitHostPort(r.Address)
	if err != nil {
		address = r.Address
	}
	add("from %s", address)
	add("(%s)", cmp.Or(r.Detail["Reason"], r.Detail["Message"], r.Detail["Error"]))
	return strings.Join(parts, " ")
}

// auditChanges returns the essentials of a signed request or a definition.
func auditChanges(r *fleet.AuditRecord) (parts []string) {
	var req struct {
		May, Roles, TagKeys                                  []string
		NodeSet, Replaces, Action, Name, Schedule, Directory string
		Until, RegistrationLimit                             int64
		ExpirationDate                                       float64
		Service, Remove                                      bool
	}
	_ = json.Unmarshal([]byte(r.Detail["Request"]), &req) // a truncated request adds nothing
	add := func(prefix string, values ...string) {
		if text := strings.Join(values, ","); text != "" {
			parts = append(parts, prefix+cutWidth(text, 100))
		}
	}
	if req.Action != "" { // of an execution
		add("", strings.TrimSpace(strings.ToLower(req.Action)+" "+req.Name))
	}
	if req.Service {
		add("", "(service)")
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
		add("for ", count(int(req.RegistrationLimit), "host"))
	}
	if until := cmp.Or(req.Until, int64(req.ExpirationDate)); until > 0 {
		add("until ", time.Unix(until, 0).Format(operator.DateForm))
	}
	return parts
}
