package coverage

// Standing work is anything that keeps acting without an operator's request, such as a maintenance
// window. This file, executions.go and eventsources.go turn each such definition into a Work, which records:
//
//   - Stopped: why it does nothing. Work.markStopped keeps the first reason, and ignores a nil error.
//   - Parts: the hosts that it covers.
//   - elements: phrases for its pieces, such as "task restart". The preview of an edit compares
//     these lists, and names the pieces that disappear.
//
// A broken definition is a finding, not a failure, so the functions here record errors and continue.

import (
	"fmt"
	"slices"
	"time"

	"fleet/node/cluster/statewriter"
	"fleet/node/command/engine"
	"fleet/node/fleet"
	"fleet/node/spec/definition"
	"fleet/node/spec/policy"
	"fleet/node/spec/recording"
	"fleet/node/spec/snapshot"
	"fleet/node/spec/warning"
	"fleet/node/trust/ops"
	"fleet/raftfsm/state"
)

// describers add a definition to a survey, if it is standing work.
var describers = map[string]func(*Survey, *fleet.Definition){
	fleet.WindowType:          (*Survey).addWindow,
	fleet.AssociationType:     (*Survey).addAssociation,
	fleet.RunbookType:         (*Survey).addRunbook,
	fleet.GrantType:           (*Survey).addGrant,
	fleet.NotificationType:    (*Survey).addNotification,
	fleet.RecordingPolicyType: (*Survey).addRecording,
	fleet.FreezeType:          (*Survey).addFreeze,
	fleet.ProviderType:        (*Survey).addProvider,
	fleet.RoleType:            (*Survey).addRole,
	fleet.SnapshotType:        (*Survey).addSnapshot,
}

const (
	paused    = "it is paused"
	longPause = 7 * 24 * time.Hour
)

// noNextRun is the argument of checkOwner for work whose next run is not known.
var noNextRun time.Time

// addOwned adds a definition that works with the permissions of a version's owner. The owner is
// nil if they are gone.
func (s *Survey) addOwned(d *fleet.Definition, version *fleet.DefinitionVersion) (*Work, *fleet.Operator) {
	w := s.add(d.Type, d.Name)
	w.setOwner(state.OwnerName(version))
	s.notePause(w, d)

	owner, err := s.store.ActiveOwner(version, s.in.Stamp)
	w.markStopped(err)
	if err == nil {
		w.Until = owner.Until
	}
	return w, owner
}

// notePause stops work whose definition has the paused label, and warns if that was set long ago.
func (s *Survey) notePause(w *Work, d *fleet.Definition) {
	for _, label := range d.Labels {
		if label.Label != fleet.PausedLabel || !w.Owned {
			continue
		}
		request := s.store.DefineRequest(label.Index) // the request that set the label
		if request == nil {
			continue
		}

		w.Stopped = paused
		if s.in.Stamp-request.Stamp > int64(longPause) {
			w.warn(warning.PausedLong.With(w.Noun, w.Name, timeText(request.Stamp), w.Command))
		}
	}
}

func (w *Work) setOwner(name fleet.OperatorName) {
	w.Owner = name
	w.remedy = fmt.Sprintf("change its owner with: fleet %s put %s --owner NAME", w.Command, w.Name)
}

// byLabels is the Reach of work that covers every host that it matches.
func byLabels(matches func(labels map[string]string) bool) engine.Reach {
	return func(n *fleet.Node) engine.Standing {
		if matches(n.Labels) {
			return engine.Covered
		}
		return engine.Unmatched
	}
}

func (s *Survey) addGrant(d *fleet.Definition) {
	w, owner := s.addOwned(d, d.Newest())
	readSecrets := policy.Request{Operation: ops.GetSecrets.Name, Name: d.Name}
	if owner != nil && !policy.Of(owner).Allows(readSecrets) {
		w.markStopped(fmt.Errorf("its owner %s may not read its secrets", w.Owner))
	}
	s.checkOwner(w, noNextRun)

	g, err := definition.ParseGrant(s.store.DefinedContent(d.Newest().Content))
	if err != nil {
		w.markStopped(err)
		return
	}
	var parts engine.Parts
	for _, r := range g.Readers {
		parts = append(parts, engine.Part{Name: "the entry for " + r.Hosts(), Reach: byLabels(r.Is)})
		for _, user := range r.Users {
			w.elements = append(w.elements, "the account "+user+" on "+r.Hosts())
		}
	}
	s.setParts(w, parts...)
}

func (s *Survey) addRecording(d *fleet.Definition) {
	w := s.add(d.Type, d.Name)
	p, err := recording.Parse(s.store.DefinedContent(d.Newest().Content))
	if err != nil {
		w.markStopped(err)
		return
	}
	isRecorded := func(labels map[string]string) bool { return recording.Covers(p, labels) }
	s.setParts(w, engine.Part{Reach: byLabels(isRecorded)})
}

// addSnapshot adds a snapshot that is kept on named hosts, because removing them loses its files.
// Any other snapshot is kept on the voters, and a new voter fetches its own copy.
func (s *Survey) addSnapshot(d *fleet.Definition) {
	content, err := snapshot.Parse(s.store.DefinedContent(d.Newest().Content))
	if err != nil || len(content.Stores) == 0 {
		return
	}

	w := s.add(d.Type, d.Name)
	w.remedy = "first move it with: fleet snapshot set " + d.Name + " --store SET"
	if !slices.ContainsFunc(content.Stores, func(id fleet.NodeID) bool { return s.store.Node(id) != nil }) {
		w.markStopped(fleet.Errorf(fleet.Conflict, "none of its store hosts is in the fleet, so its files are lost"))
	}
	w.Parts = engine.Parts{{Reach: byHostIDs(content.Stores)}}
}

// byHostIDs is the Reach of work that covers exactly these hosts.
func byHostIDs(ids []fleet.NodeID) engine.Reach {
	return func(n *fleet.Node) engine.Standing {
		if slices.Contains(ids, n.ID) {
			return engine.Covered
		}
		return engine.Unmatched
	}
}

// addFreeze adds a freeze with several periods, such as a holiday calendar, and warns before they
// run out. A freeze with one period is meant to end, so it is not standing work.
func (s *Survey) addFreeze(d *fleet.Definition) {
	for _, f := range s.freezes() {
		if f.name != d.Name || len(f.Periods) < 2 {
			continue
		}
		w := s.add(d.Type, d.Name)
		for _, p := range f.Periods {
			w.Until = max(w.Until, p.Until.UnixNano())
		}
		if expiresSoon(s.in.Time, d.Newest().Stamp, w.Until) {
			w.warn(warning.CalendarEnding.With(w.Name, timeText(w.Until)))
		}
	}
}

func (s *Survey) addProvider(d *fleet.Definition) {
	w := s.add(d.Type, d.Name)
	w.remedy = "change the provider; then check it with: fleet sso test " + d.Name
	p, _, err := s.store.Provider(d.Name)
	if err != nil {
		w.markStopped(err)
		return
	}
	w.markStopped(statewriter.ProviderProblem(s.store.View, p, s.in.Stamp))
	s.checkCA(w, p.CA)
	if p.LDAP != nil && p.LDAP.ConsoleCA != p.CA {
		s.checkCA(w, p.LDAP.ConsoleCA)
	}
}

// addRole adds a role that depends on its approvers.
func (s *Survey) addRole(d *fleet.Definition) {
	if approvers := s.store.ApproversAt(d.Name, state.Present); approvers != nil {
		w := s.add(d.Type, d.Name)
		w.remedy = fmt.Sprintf("name other approvers: fleet role put %s --from %[1]s --approver NAMES", d.Name)
		const unknownRequester = ""
		w.markStopped(engine.ApproversProblem(s.store.View, approvers, unknownRequester, s.in.Stamp))
	}
}
