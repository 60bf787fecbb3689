package raftfsm

import (
	"bytes"
	"fmt"
	"io"
	"testing"

	doc "fleet/node/document"
	"fleet/node/fleet"
	"fleet/node/lib/testcheck"
	"fleet/node/spec/policy"
	"fleet/raftfsm/entry"
	"fleet/raftfsm/state"
)

// replicaAt is a replica that has applied the first n entries.
func (w *world) replicaAt(n int) *FSM {
	replica := &world{tb: w.tb, fsm: New(fleetID), quick: true}
	for _, b := range w.log[:n] {
		replica.applyBytes(b)
	}
	return replica.fsm
}

func restoreInto(f *FSM, snapshot []byte) error {
	return f.Restore(io.NopCloser(bytes.NewReader(snapshot)))
}

// tamper changes the state directly, as a compromised leader can.
func (w *world) tamper(change func(*step)) {
	w.index++
	s := &step{Txn: w.fsm.Store().Write(), fleet: fleetID, index: w.index}
	s.setTime(w.now)
	change(s)
	s.SetStamp(s.stamp)
	s.Commit()
}

// force stores the result of a request that Apply would deny, by skipping the signer's role limits.
func force[B authority](w *world, who string, body B, do func(*step, B, *fleet.Operator) (string, error)) {
	w.tb.Helper()
	w.refused(w.as(who, body), fleet.Denied)
	w.tamper(func(s *step) {
		_, err := do(s, body, &fleet.Operator{Name: fleet.OperatorName(who), May: []string{policy.All}})
		testcheck.NoError(w.tb, err)
	})
}

func (w *world) forgeLabels(host int, labels string) {
	w.tamper(func(s *step) {
		n := *s.Node(nodeID(host))
		n.Labels = entry.Labels(tagsOf(labels))
		s.PutNode(&n)
	})
}

func (w *world) forgeLease(change func(*state.Lease)) {
	w.tamper(func(s *step) {
		l := *s.Leases()[0]
		change(&l)
		s.putLease(&l)
	})
}

// Each snapshot goes to a replica that has the state after setUp, and to an empty one.
// The cases marked undetected are the known limits of the verification.
func TestForgedAccess(t *testing.T) {
	testcheck.Long(t)
	const (
		undetected = ""
		outside    = "only on hosts with role=web"
		unsigned   = "no signed request for the label"
	)
	moveToDB := func(w *world) { w.must(w.label(webHost, "role=db")) }
	leased := func(w *world) { w.allow("wes", w.lease("ci", 600, "web")) }
	revoked := func(w *world) { leased(w); w.must(w.revoke("ci")) }
	mover := func(w *world) { w.grant("max", rule("role=web", policy.AddTags), rule("", policy.ChangeAccessLabels)) }
	unrevoke := func(w *world) { w.forgeLease(func(l *state.Lease) { l.Revoked = 0 }) }
	for _, c := range []struct {
		name           string
		setUp, forge   func(*world)
		lagging, empty string
	}{
		{"access label", nil, func(w *world) { w.forgeLabels(dbHost, "role=web") }, unsigned, unsigned},
		{"other label", nil, func(w *world) { w.forgeLabels(dbHost, "role=db rack=1") }, unsigned, undetected},
		{"resurrected label", moveToDB, func(w *world) { w.forgeLabels(webHost, "role=web") }, unsigned, undetected},
		{"label change withheld", nil, func(w *world) { moveToDB(w); w.forgeLabels(webHost, "role=web") }, undetected, undetected},
		{"dropped label", nil, func(w *world) { w.forgeLabels(webHost, "") }, undetected, undetected},
		{"label request of another host", nil, func(w *world) {
			w.must(w.label(webHost, "role=web"))
			w.tamper(func(s *step) {
				row := *s.RequestsBelow(entry.KindAddTags, string(nodeID(webHost)))[0]
				s.DeleteRequest(&row)
				moved := row
				moved.Object = string(nodeID(dbHost)) + "/1"
				s.PutRequest(&moved)
			})
		}, "is stored as", "is stored as"},
		{"label outside the role", nil, func(w *world) { force(w, "wes", w.label(dbHost, "rack=1"), addTags) }, outside, outside},
		{"reserved label", nil, func(w *world) { force(w, "wes", w.label(webHost, "role=db"), addTags) }, "ChangeAccessLabels", "ChangeAccessLabels"},
		{"label that permits itself", mover, func(w *world) { force(w, "max", w.label(dbHost, "role=web"), addTags) }, outside, outside},
		{"label that permits itself on a former host", func(w *world) { mover(w); moveToDB(w) },
			func(w *world) { force(w, "max", w.label(webHost, "role=web"), addTags) }, undetected, undetected},

		{"named target", nil, func(w *world) { force(w, "wes", w.sendTo(1, dbHost), sendCommand) }, outside, outside},
		{"selected target", nil, func(w *world) {
			w.allow("wes", w.sendTo(1))
			w.tamper(func(s *step) {
				c := *w.command(1)
				c.Targets, c.Counts = []fleet.NodeID{nodeID(dbHost)}, append([]uint32{1}, c.Counts[1:]...)
				s.PutCommand(&c)
			})
		}, outside, outside},
		{"former target", moveToDB, func(w *world) { force(w, "wes", w.sendTo(1, webHost), sendCommand) }, outside, undetected},
		{"voter with the label", nil, func(w *world) { force(w, "wes", w.sendTo(1, voterHost), sendCommand) }, "excludes voters", undetected},
		{"document", func(w *world) { w.must(w.holder("pat", "patcher")) },
			func(w *world) { force(w, "pat", w.sendTo(1, dbHost), sendCommand) }, "allows only document", "allows only document"},
		{"cancellation", func(w *world) { w.must(w.sendTo(1, webHost, dbHost)) }, func(w *world) { force(w, "wes", w.cancel(1), cancelCommand) }, outside, outside},
		{"rename", nil, func(w *world) { force(w, "wes", w.rename(dbHost, "mine"), renameNode) }, outside, outside},
		{"name of another host", nil, func(w *world) { force(w, "wes", w.rename(webHost, "host4"), renameNode) }, undetected, undetected},
		{"removal", nil, func(w *world) { force(w, "wes", w.remove(dbHost), removeNode) }, outside, outside},
		{"activation", nil, func(w *world) { force(w, "wes", w.activate(9, "role=db"), createActivation) }, outside, outside},
		{"replacement", nil, func(w *world) { force(w, "wes", w.createReplacing(9, dbHost), createActivation) }, outside, outside},
		{"saved target", nil, func(w *world) { force(w, "wes", w.target("db-all", nil), putTarget) }, "start with web-", "start with web-"},
		{"parameter", nil, func(w *world) { force(w, "wes", w.defineAs("Parameter", "/db/a", []byte("x"), nil), applyDefine) }, "below /web", "below /web"},

		{"role content", nil, func(w *world) {
			w.tamper(func(s *step) {
				a := *s.Appointments()[0]
				a.Contents = w.role("web", rule("", "SendCommand")).Contents
				s.PutAppointment(&a)
			})
		}, "do not match the signed request", "do not match the signed request"},
		{"role beyond its signer", func(w *world) { w.grant("lea", rule("", "DefineRole")) },
			func(w *world) { force(w, "lea", w.role("lea", rule("", "SendCommand")), applyDefine) }, "without having", "without having"},
		{"feature level", nil, func(w *world) { w.tamper(func(s *step) { s.SetFeatures(4, 0) }) },
			fmt.Sprint("below the committed level ", entry.MaxLevel), "roles or leases, which feature level 4 does not support"},

		{"lease content", leased, func(w *world) {
			w.forgeLease(func(l *state.Lease) { l.Request = w.lease("ci", 600, "admin").Request })
		}, "does not match its signature", "does not match its signature"},
		{"lease by a lease", leased, func(w *world) {
			// The error depends on the load order of the leases: the signer is rejected either as unknown
			// or as a lease. Both errors name it.
			force(w, "ci", w.lease("child", 60, "web"), createLease)
		}, `"ci"`, `"ci"`},
		{"command of a lease beyond its parent", nil, func(w *world) {
			force(w, "wes", w.lease("ci", 60, "admin"), createLease)
			w.tamper(func(s *step) {
				_, err := sendCommand(s, w.as("ci", w.sendTo(1)).(*entry.SendCommand), s.Leases()[0].Holder())
				testcheck.NoError(w.tb, err)
			})
		}, "is suspended", "is suspended"},
		{"lease with an operator's name", nil, func(w *world) {
			e := w.as("wes", w.lease("dee#2", 60, "web")).Signed()
			w.tamper(func(s *step) {
				l := &state.Lease{Stamp: s.stamp, Created: s.stamp, Request: e.Request, Proof: e.Proof}
				testcheck.NoError(w.tb, populateLease(l))
				s.putLease(l)
			})
		}, "name of an operator", "name of an operator"},
		{"revocation undone", revoked, unrevoke, "was revoked", undetected},
		{"revocation withheld", leased, func(w *world) { w.must(w.revoke("ci")); unrevoke(w) }, undetected, undetected},
	} {
		t.Run(c.name, func(t *testing.T) {
			w := teams(t)
			if c.setUp != nil {
				c.setUp(w)
			}
			earlier := w.replicaAt(len(w.log))
			w.now += second
			c.forge(w)
			snapshot := snapshotOf(t, w.fsm)
			for f, want := range map[*FSM]string{earlier: c.lagging, New(fleetID): c.empty} {
				if err := restoreInto(f, snapshot); want == undetected {
					testcheck.NoError(t, err)
				} else {
					testcheck.Error(t, err, fleet.Corrupt, want)
				}
			}
		})
	}
}

func TestSnapshotCannotForgetHost(t *testing.T) {
	w := teams(t)
	forged := rewrite(t, snapshotOf(t, w.fsm), edit(t, tableNodes, func(n *fleet.Node) bool { return n.ID != nodeID(webHost) }))
	testcheck.Error(t, restoreInto(w.fsm, forged), fleet.Corrupt, "neither enrolled nor removed")
}

func TestForgedParameterValue(t *testing.T) {
	w, restart := helpDesk(t)
	w.now += second
	e := w.as("hal", restart(nginx(doc.Stored, "/web/port\nid"), use("/web/port", "id"))).(*entry.SendCommand)
	w.tamper(func(s *step) {
		req, err := entry.ParseSendCommand(e.Request)
		testcheck.NoError(t, err)
		c, err := newCommand(e, req, "hal", s.stamp, []fleet.NodeID{nodeID(webHost)})
		testcheck.NoError(t, err)
		s.PutContent(e.Document)
		s.PutCommand(c)
		s.storeRequest(entry.KindSendCommand, e.ID, &e.Authority)
	})
	_, err := restore(snapshotOf(t, w.fsm))
	testcheck.Error(t, err, fleet.Corrupt, "never had the value")
}

func TestRestoreAfterRemovalIsForgotten(t *testing.T) {
	w := teams(t)
	w.must(w.defineAs("Document", "gone", []byte("x"), nil))
	seen := len(w.log)
	w.must(w.defineAs("Document", "gone", nil, nil))
	w.now += int64(entry.KeptRemoval) + second
	w.must(w.defineAs("Document", "other", []byte("x"), nil))
	if w.fsm.Store().Definition("Document", "gone") != nil {
		t.Fatal("the removal is still stored")
	}
	testcheck.NoError(t, restoreInto(w.replicaAt(seen), snapshotOf(t, w.fsm)))
}

// Each of max's requests is permitted by a label that an earlier one set.
func TestRestoreAfterHolderMovesLabels(t *testing.T) {
	w := teams(t)
	w.grant("max", rule("ring=1", policy.AddTags), rule("ring=2", policy.AddTags), rule("", policy.ChangeAccessLabels))
	w.must(w.label(dbHost, "ring=1"))
	for _, label := range []string{"ring=1", "ring=2", "ring=1", "ring=2", "ring=3"} {
		w.allow("max", w.label(dbHost, label))
	}
	snapshot := snapshotOf(t, w.fsm)
	for n := range w.log {
		testcheck.NoError(t, restoreInto(w.replicaAt(n), snapshot))
	}
}

func TestRestoreAfterUsedVersionIsDeleted(t *testing.T) {
	w, restart := helpDesk(t)
	moveLabel := func(newest uint32, move entry.LabelMoveV1) {
		request := entry.DefineV1{Items: []entry.DefineItemV1{{Name: "/web/port", Expect: newest, Labels: []entry.LabelMoveV1{move}}}}
		w.must(&entry.Define{Authority: w.authority("DefineParameter", "", request), Type: "Parameter"})
	}
	moveLabel(1, entry.LabelMoveV1{Label: "old", To: 1})
	for i := range entry.KeptVersions {
		w.must(w.defineAs("Parameter", "/web/port", fmt.Append(nil, i), nil))
	}
	w.now += second
	old := use("/web/port", "80")
	old.Selector = "old"
	w.allow("hal", restart(nginx(doc.Stored, "/web/port:old\n80"), old))
	moveLabel(entry.KeptVersions+1, entry.LabelMoveV1{Label: "old", From: 1})
	mustRoundTrip(t, w.fsm)
}
