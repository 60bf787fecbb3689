package api

import (
	"cmp"
	"context"
	"slices"
	"strings"

	"fleet/node/api/client"
	"fleet/node/api/respond"
	"fleet/node/fleet"
	"fleet/node/identity"
	"fleet/node/lib/clientaddr"
	"fleet/node/lib/lazyregexp"
	"fleet/node/spec/policy"
	"fleet/node/trust/ops"
	"fleet/raftfsm"
	"fleet/raftfsm/entry"
	"fleet/raftfsm/state"
)

// This file adds audit records for activities that have no log entry: denials, rejected
// requests and guarded reads.

const (
	actionConnect = "Connect"
	actionRelay   = "RelaySession" // the StartSession route; the session itself is a command

	outcomeUnknown = "Unknown"

	maxClaimedName = 128 // bytes of an unverified operator name that a note keeps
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

func (s *Server) addNote(a fleet.Activity) {
	if s.cfg.Notes != nil {
		s.cfg.Notes.Add(a)
	}
}

// activity describes the call by names and IDs, never by values.
func (c *call) activity(outcome string) fleet.Activity {
	a := fleet.Activity{
		Kind:     fleet.AuditChange,
		Action:   c.op.Name,
		Outcome:  outcome,
		Operator: c.caller.operator,
		Parent:   c.caller.parent,
		Address:  c.req.RemoteAddr,
		Target:   cmp.Or(c.target, targetOf(c.body)),
		Detail:   map[string]string{},
	}
	if c.op.Class == ops.Guarded {
		a.Kind = fleet.AuditRead
	}
	if c.op.Name == policy.StartSession {
		a.Action = actionRelay
	}
	if c.action != "" {
		a.Action = c.action
	}

	if command := c.req.Header.Get(client.CommandHeader); commandPattern.MatchString(command) {
		a.Detail["ClaimedCommand"] = command
	}
	a.SetDetail(fleet.DetailClaimedAddress, clientaddr.From(c.req.Context()))

	if c.scope != nil {
		for _, name := range namesOf(c.body) {
			id := fleet.NodeID(name)
			if len(a.Hosts) < entry.MaxLineHosts && c.scope.Store.Node(id) != nil {
				a.Hosts = append(a.Hosts, raftfsm.AuditHosts(c.scope.Store.View, id)...)
			}
		}
	}
	return a
}

// noteSuccess runs before the first byte of a response, so that no data is sent without an
// audit record.
func (c *call) noteSuccess() {
	if needsNote(c.op) && c.outcome == "" {
		c.outcome = fleet.OutcomeSuccess
		c.addNote(c.activity(c.outcome))
	}
}

// indeterminateKinds are the errors after which a change may still be committed.
var indeterminateKinds = []fleet.Kind{fleet.Other, fleet.NoQuorum, fleet.NotLeader, fleet.Unavailable, fleet.Unknown}

// noteFailure records a denial, or that a change or a guarded read was refused. It leaves out
// the message, which can quote the request.
func (c *call) noteFailure(err error) {
	kind := fleet.KindOf(err)
	denied := kind == fleet.Denied || kind == fleet.Unauthenticated
	indeterminate := slices.Contains(indeterminateKinds, kind)
	signed := c.op.Class == ops.Signed

	switch {
	case denied && c.outcome != fleet.OutcomeDenied:
		// This can follow a note of success, if a stream loses its permission.
		c.outcome = fleet.OutcomeDenied
	case c.outcome != "":
		return // already recorded
	case !needsNote(c.op) && !signed:
		return
	case !needsNote(c.op) && indeterminate:
		return // if the change is committed after all, its log entry records it
	case signed && indeterminate:
		c.outcome = outcomeUnknown
	default:
		c.outcome = fleet.OutcomeFailed
	}

	a := c.activity(c.outcome)
	if denied {
		a.Kind = fleet.AuditDenial
	}
	a.Detail["Error"] = errorCode(err)
	c.addNote(a)
}

// checkAttempt wraps checkAccess. If the caller marks the check as an actual attempt, a
// negative result is returned as a denial.
func checkAttempt(ctx context.Context, c *call, store *state.Store, req *fleet.CheckAccessRequest) (*fleet.CheckAccessResult, error) {
	result, err := checkAccess(ctx, c, store, req)
	if err != nil || result.Allowed {
		return result, err
	}
	isAttempt := req.Operator == "" && c.header.Get(client.AttemptHeader) != ""
	if !isAttempt {
		return result, nil
	}

	// The audit record names the attempted operation instead of CheckAccess.
	document, _ := fleet.CutSelector(req.Document)
	c.action = req.Operation
	c.target = document[:min(len(document), maxTarget)]
	return nil, policy.Denied("operator %q may not %s: %s", c.caller.operator, req.Operation, result.Reason)
}

func errorCode(err error) string {
	e := respond.Public(err)
	return cmp.Or(e.Code, e.Kind.String())
}

// noteRejection records a rejected connection. Anyone can claim a name, so the line has an
// operator only if their key, even a revoked one, signed for this very connection.
func (s *Server) noteRejection(ctx context.Context, address string, p *identity.SignedProof, binding fleet.Digest, why error) {
	if kind := fleet.KindOf(why); kind != fleet.Unauthenticated && kind != fleet.Denied && kind != fleet.Expired {
		return
	}

	claimed := string(p.Operator[:min(len(p.Operator), maxClaimedName)])
	a := fleet.Activity{
		Kind:    fleet.AuditDenial,
		Action:  actionConnect,
		Outcome: fleet.OutcomeDenied,
		Address: address,
		Detail: map[string]string{
			"Error":           errorCode(why),
			"ClaimedOperator": strings.ToValidUTF8(claimed, ""),
			"Key":             p.Key.String(),
		},
	}

	forThisConnection := p.Operation == identity.OperationConnect && p.Body == binding
	if store, err := s.cfg.Control.Read(ctx, true); err == nil && forThisConnection {
		if o := signerOf(store, p); o != nil {
			a.Operator, a.Parent = o.Name, o.Parent
		}
	}
	s.addNote(a)
}

// signerOf returns the current or former operator or lease that signed a proof, or nil.
func signerOf(store *state.Store, p *identity.SignedProof) *fleet.Operator {
	known := []*fleet.Operator{store.Operator(p.Operator)}
	if l := store.Lease(p.Key); l != nil {
		known = append(known, l.Holder())
	}
	for _, f := range store.FormerOperators() {
		known = append(known, &f.Operator)
	}

	signed := func(k fleet.PublicKey) bool { return k.ID() == p.Key && p.Verify(k) == nil }
	for _, o := range known {
		if o != nil && o.Name == p.Operator && slices.ContainsFunc(o.Keys, signed) {
			return o
		}
	}
	return nil
}
