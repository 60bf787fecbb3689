package apicall

import (
	"cmp"
	"encoding/json"
	"slices"
	"strings"

	"fleet/node/api/client"
	"fleet/node/api/respond"
	"fleet/node/fleet"
	"fleet/node/lib/clientaddr"
	"fleet/node/lib/lazyregexp"
	"fleet/node/spec/policy"
	"fleet/node/trust/ops"
	"fleet/raftfsm"
	"fleet/raftfsm/entry"
)

// A change that is committed gets its audit record from its entry in the Raft log. Denials,
// rejected requests and reads have no such entry, so this file adds records for them, called notes.
//
// What is noted depends on the class of the operation:
//
//   - ops.Read, an ordinary read: only denials.
//   - ops.Guarded, a sensitive read, and ops.Content, which commits nothing: every outcome.
//   - ops.Signed, a change: denials and definite failures, or every outcome if it is in unlogged.

const (
	actionRelay = "RelaySession" // the StartSession route; the session itself is a command

	outcomeUnknown = "Unknown"
)

// unlogged are the signed operations whose log entries lack the operator or their address.
var unlogged = []string{ops.ChangeQuorum.Name, ops.RotateGossipKey.Name, ops.RotateSecretKey.Name, ops.ResumeAutomation.Name}

// commandPattern matches the words of a CLI command, such as "param get".
var commandPattern = lazyregexp.New(`^[a-z][a-z0-9 -]{0,63}$`)

// needsNote reports whether a successful operation needs an audit note, because nothing else
// records it in the audit trail.
func needsNote(op ops.Operation) bool {
	return op.Class == ops.Guarded || op.Class == ops.Content || slices.Contains(unlogged, op.Name)
}

// AddNote adds an activity to the audit trail.
func (c *Call) AddNote(a fleet.Activity) {
	if c.voter.Notes != nil {
		c.voter.Notes.Add(a)
	}
}

// SetTarget sets the target of the call's audit record, instead of the names in its body.
func (c *Call) SetTarget(name string) { c.target = name[:min(len(name), maxTarget)] }

// Activity describes the call by names and IDs, never by values.
func (c *Call) Activity(outcome string) fleet.Activity {
	a := fleet.Activity{
		Kind:     fleet.AuditChange,
		Action:   c.Op.Name,
		Outcome:  outcome,
		Operator: c.Caller.Operator,
		Parent:   c.Caller.Parent,
		Address:  c.Request.RemoteAddr,
		Target:   cmp.Or(c.target, TargetOf(c.Body)),
		Detail:   map[string]string{},
	}
	if c.Op.Class == ops.Guarded {
		a.Kind = fleet.AuditRead
	}
	if c.Op.Name == policy.StartSession {
		a.Action = actionRelay
	}
	if c.Action != "" {
		a.Action = c.Action
	}

	if c.Op.Name == ops.SignalExecution.Name {
		describeSignal(&a, c.Body)
	}

	// The voter cannot verify what a client reports about itself, so these details are "claimed".
	if command := c.Request.Header.Get(client.CommandHeader); commandPattern.MatchString(command) {
		a.Detail["ClaimedCommand"] = command
	}
	a.SetDetail(fleet.DetailClaimedAddress, clientaddr.From(c.Request.Context()))

	if c.Scope != nil {
		a.NameIssuer(c.Scope.By)

		// List the hosts that the request names by ID.
		for _, name := range namesOf(c.Body) {
			id := fleet.NodeID(name)
			if len(a.Hosts) < entry.MaxLineHosts && c.Scope.Store.Node(id) != nil {
				a.Hosts = append(a.Hosts, raftfsm.AuditHosts(c.Scope.Store.View, id)...)
			}
		}
	}
	return a
}

// describeSignal adds what a signal was meant to do, because one operation starts, stops and answers runs.
func describeSignal(a *fleet.Activity, body []byte) {
	signal, err := entry.ParseSignal(body)
	if err != nil {
		return // it is rejected as invalid, whatever it meant
	}
	a.SetDetail("Signal", signal.Action)
	a.SetDetail("Type", signal.Type)
	a.SetDetail("Role", signal.Role)
}

// NoteSuccess runs before the first byte of a response, so that no data is sent without an
// audit record.
func (c *Call) NoteSuccess() {
	if needsNote(c.Op) && c.Outcome == "" {
		c.Outcome = fleet.OutcomeSuccess
		c.AddNote(c.Activity(c.Outcome))
	}
}

// indeterminateKinds are the errors after which a change may still be committed.
var indeterminateKinds = []fleet.Kind{fleet.Other, fleet.NoQuorum, fleet.NotLeader, fleet.Unavailable, fleet.Unknown}

// NoteFailure records a denial, or that a change or a guarded read was refused. It leaves out
// the message, which can quote the request.
func (c *Call) NoteFailure(err error) {
	kind := fleet.KindOf(err)
	denied := kind == fleet.Denied || kind == fleet.Unauthenticated
	indeterminate := slices.Contains(indeterminateKinds, kind)
	isChange := c.Op.Class == ops.Signed
	alwaysNoted := needsNote(c.Op)

	switch {
	case denied && c.Outcome != fleet.OutcomeDenied:
		// This can follow a note of success, if a stream loses its permission.
		c.Outcome = fleet.OutcomeDenied
	case c.Outcome != "":
		return // already recorded
	case !alwaysNoted && !isChange:
		return // an ordinary read is recorded only if it is denied
	case !alwaysNoted && indeterminate:
		return // if the change is committed after all, its log entry records it
	case isChange && indeterminate:
		c.Outcome = outcomeUnknown
	default:
		c.Outcome = fleet.OutcomeFailed
	}

	a := c.Activity(c.Outcome)
	if denied {
		a.Kind = fleet.AuditDenial
		c.addDeniedHosts(&a)
	}
	a.Detail["Error"] = ErrorCode(err)
	c.AddNote(a)
}

// ErrorCode names an error for the audit trail, without its message.
func ErrorCode(err error) string {
	e := respond.Public(err)
	return cmp.Or(e.Code, e.Kind.String())
}

// maxTarget limits the length of the target field in a log line.
const maxTarget = 200

// TargetOf returns the names and IDs in a request, for logging. It never includes values.
func TargetOf(body []byte) string {
	text := strings.Join(namesOf(body), " ")
	if len(text) > maxTarget {
		text = strings.ToValidUTF8(text[:maxTarget], "") + "…"
	}
	return text
}

// namesOf returns the names and IDs in the body of any request. It decodes the body into the union
// of the fields in which requests name something, so all other fields, such as values, are ignored.
// For example, {"Name": "/db/password", "Value": "..."} yields only "/db/password".
func namesOf(body []byte) []string {
	var names struct {
		Name, InstanceId, ResourceId, CommandId, ActivationId, DocumentName, DefaultInstanceName, ExecutionId, Path, Host string

		InstanceIds []string
		Names       []string
		Nodes       []string
		Targets     []fleet.Target
		Items       []struct{ Name string }
		Candidates  []struct{ InstanceId string }
		Remove      json.RawMessage // a host list in a quorum change, or a bool in a backup schedule

		Request []byte                     // nested signed request for definitions
		Parts   []struct{ Request []byte } // likewise, for a change
	}
	_ = json.Unmarshal(body, &names) // an unparsable request is rejected anyway, and has no names
	if names.Request != nil {
		return namesOf(names.Request)
	}

	all := []string{
		names.Name, names.InstanceId, names.ResourceId, names.CommandId, names.ActivationId,
		names.DocumentName, names.DefaultInstanceName, names.ExecutionId, names.Path, names.Host,
	}
	all = slices.Concat(all, names.InstanceIds, names.Names, names.Nodes)
	for _, t := range names.Targets {
		all = append(all, t.Key+"="+strings.Join(t.Values, ","))
	}
	for _, part := range names.Parts {
		all = append(all, namesOf(part.Request)...)
	}
	for _, item := range names.Items {
		all = append(all, item.Name)
	}
	for _, host := range names.Candidates {
		all = append(all, host.InstanceId)
	}

	var removed []string
	_ = json.Unmarshal(names.Remove, &removed) // in some operations, Remove is not a list of names
	all = append(all, removed...)
	return slices.DeleteFunc(all, func(s string) bool { return s == "" })
}
