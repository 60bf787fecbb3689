package raftfsm

import (
	"slices"
	"testing"
	"time"

	"fleet/node/fleet"
	"fleet/node/identity"
	"fleet/node/lib/testcheck"
	"fleet/raftfsm/entry"
	"fleet/raftfsm/state"
)

// wantUnproven reads the state back as a backup, and compares what is reported.
func (w *world) wantUnproven(want ...string) {
	w.tb.Helper()
	restored, err := restore(snapshotOf(w.tb, w.fsm))
	testcheck.NoError(w.tb, err)

	store := restored.Store()
	if got := Unproven(store.View, store.Trust()); !slices.Equal(got, want) {
		w.tb.Errorf("got %q, want %q", got, want)
	}
}

func (w *world) setTrust(t *identity.Trust) {
	w.tamper(func(s *step) { s.PutTrust(t) })
}

// One voter forges a login under the first trust.json, in which it was the only voter. Everything that
// the login created and that is still in effect is reported as unproven.
func TestUnprovenLogin(t *testing.T) {
	w := teams(t)
	alone := w.fsm.Store().Trust()
	w.must(w.voters(0, 0, 6, 7))
	w.must(w.provider("corp", "admin"))
	w.must(w.putOperator("bot", entry.PutOperatorV1{Service: true, Roles: []string{"web"}}))
	w.now += second
	w.must(w.login("alice@corp", "admin"))
	w.allow("alice@corp", w.sendTo(1, webHost))
	w.wantUnproven()
	current, replica := w.fsm.Store().Trust(), w.replicaAt(len(w.log))

	// The first voter signs alone, under the first trust.json.
	w.setTrust(alone)
	w.must(w.login("eve@corp", "admin"))
	owned := map[string]string{fleet.OwnerAttribute: "bot"}
	w.allow("eve@corp", w.sendTo(2, webHost))
	w.allow("eve@corp", w.sendTo(3, webHost))
	w.must(w.results(w.command(3), fleet.Invocation{State: fleet.Failed, Code: 1}))
	w.allow("eve@corp", w.defineAs(fleet.WindowType, "nightly", []byte("{}"), owned))
	w.allow("eve@corp", w.defineAs(fleet.AssociationType, "motd", []byte("{}"), owned))
	w.allow("eve@corp", w.defineAs(entry.DocumentType, "deploy", []byte("{}"), nil))
	w.allow("eve@corp", w.label(webHost, "tier=1"))
	w.allow("eve@corp", w.target("all", nil))
	w.deny("eve@corp", w.holder("mallory", "admin"), "a lease cannot change operators")
	w.wantUnproven() // the only voter of a fleet is trusted
	w.setTrust(current)

	const reason = ": only one voter vouches for its author, eve@corp"
	w.wantUnproven(
		"PutTarget all"+reason,
		"association motd"+reason,
		"command "+uuid(2)+reason,
		"document deploy"+reason,
		"label tier=1 on "+w.fsm.Store().NodeName(nodeID(webHost))+reason,
		"window nightly"+reason,
	)

	// A voter with a state of its own rejects the same bytes as a Raft snapshot.
	testcheck.Error(t, restoreInto(replica, snapshotOf(t, w.fsm)), fleet.Corrupt, "does not match the voters' signatures")
}

func TestUnprovenLabelOfRun(t *testing.T) {
	w := teams(t)
	alone := w.fsm.Store().Trust()
	w.must(w.voters(0, 0, 6, 7))

	request, voter := w.label(webHost, "role=db").Request, key('Q', 0)
	signers := entry.Signers{Fleet: fleetID, Epoch: alone.Epoch, TrustVersion: alone.Version, Stamp: w.now}
	statement := entry.Effect{Signers: signers, Kind: entry.KindAddTags, Body: fleet.Sum(request)}.Encode()
	signature := identity.KeySignature{Key: voter.Public().ID(), Signature: voter.Sign(identity.UseEffect, statement)}
	w.tamper(func(s *step) {
		s.PutSigningTrust(alone)
		s.PutRequest(&state.Request{
			Kind: entry.KindAddTags, Object: labelObject(nodeID(webHost), s.index), Stamp: s.stamp, Request: request,
			Attestation: &entry.Attestation{Statement: statement, Signatures: []identity.KeySignature{signature}},
		})
	})
	w.forgeLabels(webHost, "role=db")
	w.wantUnproven("label role=db on " + w.fsm.Store().NodeName(nodeID(webHost)) + ": only one voter vouches for the run that set it")
}

func TestUnprovenLabel(t *testing.T) {
	w := teams(t)
	w.forgeLabels(webHost, "role=web tier=1")
	w.wantUnproven("label tier=1 on " + w.fsm.Store().NodeName(nodeID(webHost)) + ": it has no signature")

	w.must(w.label(webHost, "tier=1"))
	w.wantUnproven()
}

func TestUnprovenTarget(t *testing.T) {
	w := teams(t)
	w.forgeLabels(webHost, "role=db")
	w.must(w.send(1, func(r *entry.SendCommandV1) {
		r.Targets = []fleet.Target{{Key: "tag:role", Values: []string{"db"}}}
	}))
	w.forgeLabels(webHost, "role=web")
	w.wantUnproven("command " + uuid(1) + ": its signed targets do not match " + w.fsm.Store().NodeName(nodeID(webHost)))
}

// With a root key of its own, the first voter could invent the second signer of a login.
func TestSigningTrustOfForeignRoot(t *testing.T) {
	w := teams(t)
	alone, ownRoot := w.fsm.Store().Trust(), key('X', 1)
	w.must(w.voters(0, 0, 6, 7))

	approvals := identity.Approvals{Voters: [][]byte{alone.ApproveRoot(key('Q', 0), ownRoot.Public())}}
	succession, err := alone.Succeed(rootKey.Public(), "acme", ownRoot, approvals, time.Unix(0, w.now))
	testcheck.NoError(t, err)
	draft := *w.fsm.Store().Trust()
	draft.Succession = succession
	raw, err := identity.SignTrust(ownRoot, draft)
	testcheck.NoError(t, err)
	forged, err := identity.ParseTrust(raw, rootKey.Public())
	testcheck.NoError(t, err)

	w.tamper(func(s *step) { s.PutSigningTrust(forged) })
	_, err = restore(snapshotOf(t, w.fsm))
	testcheck.Error(t, err, fleet.Corrupt, "a root key that the fleet never had")
}
