package raftfsm

// The audit trail is a function of the log: every voter derives the same lines from an
// entry, and the state holds the hash of the last one. What a line contains is therefore
// part of the feature level, like any other decision in this package.
//
// The audit functions run after an entry's handler. They read what it left in the step: s.by is the
// operator who signed the entry, and s.object is the name of what it created or changed.

import (
	"fmt"
	"maps"
	"slices"
	"strings"
	"time"

	"fleet/node/fleet"
	"fleet/raftfsm/entry"
	"fleet/raftfsm/state"
)

// Trail stores audit lines. Its failures must not stop the log, so it reports them itself.
type Trail interface {
	// Append adds a line without blocking. After a restart, log replay repeats some lines.
	Append(seq uint64, line []byte)

	// Sync makes the lines durable.
	Sync()
}

// SetTrail sets the destination of audit lines. It must be called before the first entry is applied.
func (f *FSM) SetTrail(t Trail) { f.trail = t }

// audit appends the audit lines of an accepted entry to the hash chain. answer is what the entry's
// handler returned. The lines are first collected in s.records, and then numbered and hashed together.
func (s *step) audit(body entry.Body, answer any, trail Trail) {
	if s.Features() < auditTrailLevel {
		return
	}

	head := s.Audit()
	if head.Seq == 0 { // the trail is empty, and its first line must identify the fleet
		start := fleet.Activity{
			Kind:   fleet.AuditEvent,
			Action: fleet.ActionStartAudit,
			Target: string(s.fleet),
			Detail: detail{"Name": s.Fleet().Name},
		}
		s.records = append([]fleet.AuditRecord{{Activity: start}}, s.records...)
	}

	s.auditEntry(body, answer)
	s.addAuditOrigins(body)
	s.addCommandApprovals()
	if len(s.records) > 0 {
		s.appendAuditLines(head, trail)
	}
}

// appendAuditLines numbers s.records, and chains them to head: each line holds the hash of the one before.
func (s *step) appendAuditLines(head state.Audit, trail Trail) {
	now := auditTime(s.LastStamp())
	for i := range s.records {
		r := &s.records[i]
		r.Seq = head.Seq + 1
		r.Time = now
		r.Index = s.index
		r.Prev = head.Hash.String()
		if t := s.Trust(); t != nil && t.Epoch > 1 && s.Features() >= auditEpochLevel {
			r.Epoch = t.Epoch
		}

		line := entry.EncodeLine(r)
		head.Seq = r.Seq
		head.Hash = fleet.Sum(line)
		if trail != nil {
			trail.Append(r.Seq, line)
		}
	}
	s.PutAudit(head)
}

type detail = map[string]string

func (s *step) record(a fleet.Activity) {
	s.records = append(s.records, fleet.AuditRecord{Activity: a})
}

func auditTime(stamp int64) string {
	if stamp == 0 {
		return ""
	}
	return time.Unix(0, stamp).UTC().Format(fleet.AuditTimeLayout)
}

// AuditHosts names enrolled or removed hosts for an audit line.
func AuditHosts(v state.View, ids ...fleet.NodeID) []fleet.AuditHost {
	hosts := make([]fleet.AuditHost, len(ids))
	for i, id := range ids {
		hosts[i] = fleet.AuditHost{ID: id, Name: string(id)}
		if n := v.Node(id); n != nil {
			hosts[i].Name = n.Name
		} else if r := v.Removal(id); r != nil {
			hosts[i].Name = r.Node.Name
		}
	}
	return hosts
}

// auditEntry records who asked for an entry, and what it did to commands and executions.
func (s *step) auditEntry(body entry.Body, answer any) {
	changes := s.Changes()

	// base has the requester, and is the template for this entry's lines. s.by is nil if the entry
	// is unsigned, or repeats a request that was already applied.
	base := fleet.Activity{Kind: fleet.AuditChange, Outcome: fleet.OutcomeSuccess}
	if s.by != nil {
		base.Operator = s.by.Name
		base.Parent = s.by.Parent
	}

	if e, ok := body.(authority); ok && s.by != nil {
		base.Address = e.Signed().Source
		s.auditSignedEntry(body, answer, base)
	} else {
		s.auditUnsignedEntry(body, answer, base)
	}
	s.auditChanges(changes, base)
}

// auditSignedEntry records an entry that an operator signed.
func (s *step) auditSignedEntry(body entry.Body, answer any, a fleet.Activity) {
	switch e := body.(type) {
	case *entry.SendCommand: // see auditNewCommand
		return
	case *entry.Define:
		s.auditDefine(e, a)
		return
	case *entry.AppointOperator:
		a.Operator = fleet.RootOperator
	}

	a.Action = body.Kind().Operation()
	a.Target = s.object
	if l, _ := answer.(*state.Lease); l != nil {
		if l.Login != nil && body.Kind() == entry.KindCreateLease {
			s.recordLogin(l, a.Address)
			return
		}
		a.Target = string(l.Name) // s.object is the lease's key
	}

	a.Detail = requestDetail(body.(authority))
	s.addRequestDetails(a.Detail)
	if signal, ok := body.(*entry.Signal); ok {
		s.addApprovalRequest(&a, signal)
	}

	// If the object is a current or removed host, the line also gets its name.
	if id := fleet.NodeID(s.object); s.Node(id) != nil || s.Removal(id) != nil {
		a.Hosts = AuditHosts(s.View, id)
	}
	s.record(a)
}

// requestDetail returns the signed request of an entry as the audit trail shows it.
func requestDetail(body authority) detail {
	if e, ok := body.(*entry.Signal); ok {
		// The content of a rollout can hold passwords. The lines of its commands describe it.
		if req, err := entry.ParseSignal(e.Request); err == nil && req.Content != "" {
			return detail{
				"Type":   req.Type,
				"SHA256": fleet.Sum([]byte(req.Content)).String(),
				"Name":   req.Name,
				"Role":   req.Role,
				"Reason": req.Comment,
			}
		}
	}
	return detail{"Request": string(body.Signed().Request)}
}

// auditDefine records one line for each definition that an entry changed.
func (s *step) auditDefine(e *entry.Define, a fleet.Activity) {
	for _, item := range s.request.(*entry.DefineV1).Items {
		a.Action = e.Operation()
		a.Target = item.Name
		a.Detail = s.defineDetail(e.Type, &item)
		s.record(a)
	}
}

// defineDetail describes the change that an applied item made to its definition.
func (s *step) defineDetail(typ string, item *entry.DefineItemV1) detail {
	definition := s.Definition(typ, item.Name)
	if item.Remove || definition == nil {
		return detail{"Operation": "Delete"}
	}

	newest := definition.Newest()
	d := detail{
		"Version":     fmt.Sprint(newest.N),
		"Type":        newest.Attributes["Type"],
		"Description": newest.Attributes["Description"],
		"Owner":       newest.Attributes[fleet.OwnerAttribute],
		"Operation":   auditedDefineOperation(item, definition),
	}

	if typ != "Parameter" { // a digest would reveal a short value
		d["SHA256"] = item.SHA256
	}
	switch typ {
	case fleet.RoleType, fleet.GrantType, fleet.RecordingPolicyType, fleet.FreezeType, fleet.ProviderType,
		fleet.SnapshotType, fleet.SnapshotLabelType, fleet.SnapshotDefaultType, fleet.BundleSignerType, fleet.AdvisoriesType,
		fleet.RiskAcceptanceType, fleet.HardeningContentType, fleet.HardeningGroupType, fleet.HardeningExceptionType:
		d["Content"] = string(s.DefinedContent(item.Digest()))
	case fleet.NotificationType:
		// A notification can contain credentials, so only selected fields are shown.
		d["Content"] = describeNotification(s.DefinedContent(item.Digest()), s.Features())
	}

	var labels []string
	for _, l := range item.Labels {
		labels = append(labels, fmt.Sprintf("%s=%d", l.Label, l.To))
	}
	d["Labels"] = strings.Join(labels, ",")

	annotations := slices.Sorted(maps.Keys(item.Annotations))
	annotations = append(annotations, item.DropAnnotations...)
	d["Annotations"] = strings.Join(annotations, ",")
	return d
}

// auditedDefineOperation names the kind of change that item made. definition is its result.
func auditedDefineOperation(item *entry.DefineItemV1, definition *fleet.Definition) string {
	hasContent := item.SHA256 != ""
	switch {
	case !hasContent && len(item.Labels) == 0:
		return "Annotate"
	case !hasContent:
		return "Label"
	case len(definition.Versions) == 1:
		return "Create"
	default:
		return "Update"
	}
}

// auditUnsignedEntry records an entry that came from the root key, a host or the leader.
//
// A retried entry is accepted but changes nothing, so it gets no line. For a host's entry, the
// answer is then a row with the index of an earlier entry.
func (s *step) auditUnsignedEntry(body entry.Body, answer any, a fleet.Activity) {
	switch e := body.(type) {
	case *entry.Trust:
		t := s.Trust()
		a.Action = fleet.ActionChangeTrust
		a.Operator = fleet.RootOperator
		a.Hosts = AuditHosts(s.View, t.VoterIDs()...)
		a.Detail = detail{"Version": fmt.Sprint(t.Version), "Epoch": fmt.Sprint(t.Epoch)}

	case *entry.Enrol, *entry.Address:
		n := answer.(*fleet.Node)
		if n == nil || n.Index != s.index { // a retry
			return
		}
		a.Action = fleet.ActionChangeAddress
		a.Target = string(n.ID)
		a.Address = n.Address
		a.Hosts = AuditHosts(s.View, n.ID)
		if body.Kind() == entry.KindEnrol {
			a.Action = fleet.ActionJoin
			a.Detail = detail{"Activation": string(n.Activation), "Replaces": string(n.Replaces)}
		}

	case *entry.Leave:
		r := answer.(*fleet.Removal)
		if r == nil || r.Index != s.index { // a retry
			return
		}
		a.Action = fleet.ActionLeave
		a.Target = string(r.Node.ID)
		a.Hosts = AuditHosts(s.View, r.Node.ID)

	case *entry.GossipKey:
		if len(e.Proof) == 0 { // no operator requested this step
			a.Kind = fleet.AuditEvent
		} else if s.by == nil { // a retry
			return
		}
		a.Action = fleet.ActionGossipKey
		a.Detail = detail{"Version": fmt.Sprint(s.GossipKeys().Version)}

	case *entry.SecretKey:
		a.Kind = fleet.AuditEvent
		a.Action = fleet.ActionSecretKey
		a.Detail = detail{"Version": fmt.Sprint(s.SecretKey().N)}

	case *entry.Features:
		a.Kind = fleet.AuditEvent
		a.Action = fleet.ActionRaiseLevel
		a.Detail = detail{"Level": fmt.Sprint(e.Level)}

	default:
		return
	}
	s.record(a)
}
