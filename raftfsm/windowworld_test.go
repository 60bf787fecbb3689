package raftfsm

// Builders for windows, freezes, signals and derived entries.

import (
	"time"

	"fleet/node/fleet"
	"fleet/node/identity"
	"fleet/node/lib/testcheck"
	"fleet/node/spec/policy"
	"fleet/raftfsm/entry"
	"fleet/raftfsm/state"
)

// DeriveNext wraps engine.Next, and treats hosts labeled rack=2 as offline. derivehook_test.go
// sets it, to avoid an import cycle.
var DeriveNext func(v state.View, execution, window string, wall, stamp int64, index uint64) (*entry.Derive, error)

// derived returns the next entry of an execution, or else of a window, as the first two
// voters sign it. It is nil if there is nothing to do.
func (w *world) derived(execution, window string) *entry.Derive {
	w.tb.Helper()
	return w.derivedAt(execution, window, w.now)
}

func (w *world) derivedAt(execution, window string, wall int64) *entry.Derive {
	w.tb.Helper()
	store := w.fsm.Store()
	e, err := DeriveNext(store.View, execution, window, wall, max(w.now, store.LastStamp()), w.index)
	return w.signedByQuorum(e, err)
}

// signedByQuorum stamps and signs the result of a derivation, which can be nil.
func (w *world) signedByQuorum(e *entry.Derive, err error) *entry.Derive {
	w.tb.Helper()
	if testcheck.NoError(w.tb, err); e == nil {
		return nil
	}
	store := w.fsm.Store()
	var voters []int
	for n := range 10 {
		if len(voters) < store.Trust().K && store.Trust().IsVoter(nodeID(n), key('Q', n).Public()) {
			voters = append(voters, n)
		}
	}
	e.Stamp = w.now
	return signedBy(e, voters...)
}

// endSteps fails the unfinished hosts of an execution's commands.
func (w *world) endSteps(id string) {
	for _, c := range w.fsm.Store().OpenCommands() {
		for i := range c.Targets {
			if c.Execution == id {
				w.must(w.results(c, fleet.Invocation{Index: uint32(i), State: fleet.Failed, Code: 1}))
			}
		}
	}
}

// voters replaces the voters with some hosts.
func (w *world) voters(epoch uint32, hosts ...int) *entry.Trust {
	t := identity.Trust{Fleet: fleetID, Version: w.fsm.Store().Trust().Version + 1, Epoch: epoch, K: identity.ThresholdFor(len(hosts))}
	for _, n := range hosts {
		t.Voters = append(t.Voters, identity.TrustVoter{Node: nodeID(n), Key: key('Q', n).Public()})
		t.Issuers = append(t.Issuers, identity.TrustIssuer{Node: nodeID(n), Key: key('I', n).Public()})
	}
	b, err := identity.SignTrust(rootKey, t)
	testcheck.NoError(w.tb, err)
	return &entry.Trust{Stamp: w.now, Trust: b}
}

// window stores a window that runs a script on all hosts every hour; edit changes it.
func (w *world) window(name string, edit func(*fleet.Window)) *entry.Define {
	return w.defineAs(fleet.WindowType, name, windowContent(w, "rate(1 hour)", edit), nil)
}

func windowContent(w *world, schedule string, edit func(*fleet.Window)) []byte {
	content := &fleet.Window{
		Schedule: schedule, Duration: "30m",
		Targets: []fleet.WindowTarget{{All: true}}, Tasks: []fleet.WindowTask{{Name: "a", Script: "true"}},
	}
	if edit != nil {
		edit(content)
	}
	return encodeJSON(w.tb, content)
}

// freeze stores a freeze of all windows that starts now.
func (w *world) freeze(d time.Duration) *entry.Define {
	now := time.Unix(0, w.now).UTC()
	freeze := fleet.Freeze{Periods: []fleet.FreezePeriod{{From: now, Until: now.Add(d)}}}
	return w.defineAs(fleet.FreezeType, "freeze", encodeJSON(w.tb, freeze), nil)
}

// togglePause pauses or resumes a window.
func (w *world) togglePause(name string) *entry.Define {
	i := entry.DefineItemV1{Name: name, Labels: []entry.LabelMoveV1{{Label: fleet.PausedLabel, To: 1}}}
	if d := w.fsm.Store().Definition(fleet.WindowType, name); d != nil {
		i.Expect, i.Labels[0].To = d.Newest().N, d.Newest().N
		if from := d.Labelled(fleet.PausedLabel); from != 0 {
			i.Labels[0].From, i.Labels[0].To = from, 0
		}
	}
	request := entry.DefineV1{Items: []entry.DefineItemV1{i}}
	return &entry.Define{Authority: w.authority(policy.DefineWindow, "", request), Type: fleet.WindowType}
}

func (w *world) signal(r entry.SignalV1) *entry.Signal {
	return &entry.Signal{Authority: w.authority(policy.SignalExecution, "", r)}
}

func (w *world) startRun(name string) *entry.Signal {
	return w.signal(entry.SignalV1{Action: fleet.SignalStart, Type: fleet.WindowType, Name: name})
}

func (w *world) rollout(edit func(*fleet.Window)) *entry.Signal {
	return w.signal(entry.SignalV1{Action: fleet.SignalStart, Type: fleet.RolloutType, Content: string(windowContent(w, "", edit))})
}

func (w *world) stopRun(id string) *entry.Signal {
	return w.signal(entry.SignalV1{Action: fleet.SignalStop, ExecutionId: id})
}

// signedBy returns a copy of an entry with the signatures of some quorum keys.
func signedBy(e *entry.Derive, voters ...int) *entry.Derive {
	signed := *e
	signed.Signatures = nil
	for _, n := range voters {
		k := key('Q', n)
		signature := identity.KeySignature{Key: k.Public().ID(), Signature: k.Sign(identity.UseDerived, e.Record)}
		signed.Signatures = append(signed.Signatures, signature)
	}
	return &signed
}

// firstRecord starts a pending execution of a window with a command on host 1. It derives
// nothing, so that the golden files do not depend on the built-in documents.
func (w *world) firstRecord(id string) *entry.Derive {
	store := w.fsm.Store()
	e, trust := store.Execution(id).Execution, store.Trust()
	version := store.Window(e.Name)
	command := &entry.DerivedCommand{Request: encodeJSON(w.tb, bobsCommand()), Document: []byte(document), Version: "1", ExecutionSeconds: 100}
	e.Sequence, e.Version, e.Source, e.Owner = 1, version.N, version.Index, version.Operator
	e.Status, e.Started, e.StartBy = fleet.ExecutionInProgress, w.now, w.now+1800*second
	e.Steps = []fleet.ExecutionStep{{
		Task: "a", Status: e.Status, Command: fleet.CommandID(fleet.DerivedID(id)),
		Digest: command.Digest(), Started: w.now, NotAfter: e.StartBy,
	}}
	record := entry.Derived{Fleet: fleetID, Epoch: trust.Epoch, TrustVersion: trust.Version, Stamp: w.now, Index: w.index, Execution: e}
	return signedBy(&entry.Derive{Stamp: w.now, Record: record.Encode(), Command: command}, 0, 1)
}
