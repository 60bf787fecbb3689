package raftfsm

// The audit trail is a function of the log: every voter derives the same lines from an
// entry, and the state holds the hash of the last one. What a line contains is therefore
// part of the feature level, like any other decision in this package.

import (
	"errors"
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

// audit appends the audit lines of an accepted entry to the hash chain.
func (s *step) audit(body entry.Body, answer any, trail Trail) {
	if s.Features() < entry.AuditLevel {
		return
	}
	head := s.Audit()
	if head.Seq == 0 {
		start := fleet.Activity{Kind: fleet.AuditEvent, Action: fleet.ActionStartAudit, Target: string(s.fleet), Detail: detail{"Name": s.Fleet().Name}}
		s.records = append([]fleet.AuditRecord{{Activity: start}}, s.records...)
	}
	s.describe(body, answer)
	s.describeOrigins(body)
	if len(s.records) == 0 {
		return
	}
	now := auditTime(s.LastStamp())
	for i := range s.records {
		r := &s.records[i]
		r.Seq, r.Time, r.Index, r.Prev = head.Seq+1, now, s.index, head.Hash.String()
		if t := s.Trust(); t != nil && t.Epoch > 1 && s.Features() >= entry.RecoveryLevel {
			r.Epoch = t.Epoch
		}
		line := entry.EncodeLine(r)
		head.Seq, head.Hash = r.Seq, fleet.Sum(line)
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

// describe records who asked for an entry, and what it did to commands and executions.
func (s *step) describe(body entry.Body, answer any) {
	changes := s.Changes()
	asked := fleet.Activity{Kind: fleet.AuditChange, Outcome: fleet.OutcomeSuccess}
	if s.by != nil {
		asked.Operator, asked.Parent = s.by.Name, s.by.Parent
	}
	if e, ok := body.(authority); ok && s.by != nil {
		asked.Address = e.Signed().Source
		s.describeSigned(body, answer, asked)
	} else {
		s.describeUnsigned(body, answer, asked)
	}
	s.describeChanges(changes, asked)
}

func (s *step) describeSigned(body entry.Body, answer any, a fleet.Activity) {
	switch e := body.(type) {
	case *entry.SendCommand: // see describeCommand
		return
	case *entry.Define:
		s.describeDefine(e, a)
		return
	case *entry.AppointOperator:
		a.Operator = fleet.RootOperator
	}
	a.Action, a.Target = body.Kind().Operation(), s.object
	a.Detail = detail{"Request": string(body.(authority).Signed().Request)}
	if l, _ := answer.(*state.Lease); l != nil {
		if l.Login != nil && body.Kind() == entry.KindCreateLease {
			s.recordLogin(l, a.Address)
			return
		}
		a.Target = string(l.Name)
	}
	if e, ok := body.(*entry.Signal); ok {
		// The content of a rollout can hold passwords. The lines of its commands describe it.
		if req, err := entry.ParseSignal(e.Request); err == nil && req.Content != "" {
			a.Detail = detail{"Type": req.Type, "SHA256": fleet.Sum([]byte(req.Content)).String(), "Name": req.Name, "Role": req.Role, "Reason": req.Comment}
		}
	}
	s.describeRequest(a.Detail)
	if id := fleet.NodeID(s.object); s.Node(id) != nil || s.Removal(id) != nil {
		a.Hosts = AuditHosts(s.View, id)
	}
	s.record(a)
}

func (s *step) describeDefine(e *entry.Define, a fleet.Activity) {
	for _, item := range s.request.(*entry.DefineV1).Items {
		a.Action, a.Target, a.Detail = e.Operation(), item.Name, detail{"Operation": "Delete"}
		if d := s.Definition(e.Type, item.Name); !item.Remove && d != nil {
			v := d.Newest()
			a.Detail = detail{
				"Operation": "Update", "Version": fmt.Sprint(v.N), "Type": v.Attributes["Type"],
				"Description": v.Attributes["Description"], "Owner": v.Attributes[fleet.OwnerAttribute],
			}
			switch {
			case item.SHA256 == "" && len(item.Labels) == 0:
				a.Detail["Operation"] = "Annotate"
			case item.SHA256 == "":
				a.Detail["Operation"] = "Label"
			case len(d.Versions) == 1:
				a.Detail["Operation"] = "Create"
			}
			if e.Type != "Parameter" { // a digest would reveal a short value
				a.Detail["SHA256"] = item.SHA256
			}
			switch e.Type {
			case fleet.RoleType, fleet.GrantType, fleet.RecordingPolicyType, fleet.FreezeType, fleet.ProviderType,
				fleet.SnapshotType, fleet.SnapshotLabelType, fleet.BundleSignerType, fleet.AdvisoriesType, fleet.RiskAcceptanceType, fleet.HardeningContentType:
				a.Detail["Content"] = string(s.DefinedContent(item.Digest()))
			case fleet.NotificationType:
				a.Detail["Content"] = describeNotification(s.DefinedContent(item.Digest()), s.Features())
			}
			var labels []string
			for _, l := range item.Labels {
				labels = append(labels, fmt.Sprintf("%s=%d", l.Label, l.To))
			}
			a.Detail["Labels"] = strings.Join(labels, ",")
			a.Detail["Annotations"] = strings.Join(slices.Concat(slices.Sorted(maps.Keys(item.Annotations)), item.DropAnnotations), ",")
		}
		s.record(a)
	}
}

func (s *step) describeUnsigned(body entry.Body, answer any, a fleet.Activity) {
	switch e := body.(type) {
	case *entry.Trust:
		t := s.Trust()
		a.Action, a.Operator, a.Hosts = fleet.ActionChangeTrust, fleet.RootOperator, AuditHosts(s.View, t.VoterIDs()...)
		a.Detail = detail{"Version": fmt.Sprint(t.Version), "Epoch": fmt.Sprint(t.Epoch)}
	case *entry.Enrol, *entry.Address:
		n := answer.(*fleet.Node)
		if n == nil || n.Index != s.index { // a retry
			return
		}
		a.Action, a.Target, a.Address, a.Hosts = fleet.ActionChangeAddress, string(n.ID), n.Address, AuditHosts(s.View, n.ID)
		if body.Kind() == entry.KindEnrol {
			a.Action, a.Detail = fleet.ActionJoin, detail{"Activation": string(n.Activation), "Replaces": string(n.Replaces)}
		}
	case *entry.Leave:
		r := answer.(*fleet.Removal)
		if r == nil || r.Index != s.index {
			return
		}
		a.Action, a.Target, a.Hosts = fleet.ActionLeave, string(r.Node.ID), AuditHosts(s.View, r.Node.ID)
	case *entry.GossipKey:
		if len(e.Proof) == 0 {
			a.Kind = fleet.AuditEvent
		} else if s.by == nil { // a retry
			return
		}
		a.Action, a.Detail = fleet.ActionGossipKey, detail{"Version": fmt.Sprint(s.GossipKeys().Version)}
	case *entry.SecretKey:
		a.Kind, a.Action, a.Detail = fleet.AuditEvent, fleet.ActionSecretKey, detail{"Version": fmt.Sprint(s.SecretKey().N)}
	case *entry.Features:
		a.Kind, a.Action, a.Detail = fleet.AuditEvent, fleet.ActionRaiseLevel, detail{"Level": fmt.Sprint(e.Level)}
	default:
		return
	}
	s.record(a)
}

func auditRows(v state.View, emit func(table string, row any) error) error {
	head := v.Audit()
	if head.Seq == 0 {
		return nil
	}
	if err := emit(tableAudit, &head); err != nil {
		return err
	}
	if err := emitAll(emit, tableConditions, v.Conditions("")); err != nil {
		return err
	}
	return emitAll(emit, tableDeliveries, v.Deliveries())
}

func (r *restorer) loadAudit(row *state.Audit) error {
	switch {
	case r.step.Audit().Seq != 0:
		return errDuplicateRow
	case row.Seq == 0:
		return errors.New("the snapshot has an audit trail that has not started")
	}
	r.step.PutAudit(*row)
	return nil
}

// checkAudit rejects a snapshot that shortens or replaces the known audit trail, or omits the
// delivery state of a notification.
func (r *restorer) checkAudit() error {
	head, known := r.step.Audit(), r.old.Audit()
	if head.Seq != 0 && r.step.Features() < entry.AuditLevel {
		return fmt.Errorf("the snapshot has an audit trail at feature level %d", r.step.Features())
	}
	if head.Seq < known.Seq || head.Seq == known.Seq && head.Hash != known.Hash {
		return fmt.Errorf("the snapshot's audit trail does not continue line %d", known.Seq)
	}
	for _, d := range r.step.Definitions(fleet.NotificationType, "", "", 0) {
		if r.step.Features() >= entry.AuditLevel && d.Newest().Stamp > r.step.RolesSince() && !d.Newest().Removed && r.step.Delivery(d.Name) == nil {
			return fmt.Errorf("notification %s has no delivery", d.Name)
		}
	}
	return nil
}
