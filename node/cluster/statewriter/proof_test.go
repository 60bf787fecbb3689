package statewriter

import (
	"testing"
	"time"

	"fleet/node/fleet"
	"fleet/node/identity"
	"fleet/node/lib/testcheck"
	"fleet/node/trust/ops"
	"fleet/raftfsm/entry"
)

// Each proof has one defect. The request is a silence, whose proof Apply never sees, so only the leader
// can reject it.
func TestProofIsVerified(t *testing.T) {
	t.Parallel()
	withLeader(t, "", func(t *testing.T, l *leader) {
		l.addOperator("pat", webTeam...)
		temporary := entry.CreateLeaseV1{Name: "ci", PublicKey: publicKeyOf("ci"), May: []string{"*"}, Until: time.Now().Add(time.Minute).Unix()}
		l.mustSend(call("ada", ops.CreateLease.Name, temporary))
		time.Sleep(2 * time.Minute)

		silence := silenceFor("web1", time.Hour)
		send := func(signer string, change func(*identity.Proof)) error {
			proof := identity.Proof{
				Fleet: l.cfg.FSM.Store().Fleet().ID, Operator: fleet.OperatorName(signer), Key: keyOf(signer).Public().ID(),
				Operation: silence.operation, Body: fleet.Sum(silence.body),
				Nonce: l.newNonce(), NotAfter: time.Now().Add(proofLife).UnixNano(),
			}
			change(&proof)
			return l.send(signed{silence, identity.SignProof(keyOf(signer), proof)})
		}
		asIs := func(*identity.Proof) {}
		validFor := func(d time.Duration) func(*identity.Proof) {
			return func(p *identity.Proof) { p.NotAfter = time.Now().Add(d).UnixNano() }
		}

		for _, tc := range []struct {
			signer  string
			change  func(*identity.Proof)
			kind    fleet.Kind
			message string
		}{
			{"stranger", asIs, fleet.Unauthenticated, "stranger"},
			{"pat", func(p *identity.Proof) { p.Operator = "ada" }, fleet.Unauthenticated, "key"},
			{"pat", asIs, fleet.Denied, ops.SilenceWarning.Name},
			{"ci", asIs, fleet.Unauthenticated, "expired"},
			{"ada", func(p *identity.Proof) { p.Fleet = fleet.IDOf(keyOf("other").Public()) }, fleet.Unauthenticated, "another fleet"},
			{"ada", func(p *identity.Proof) { p.Operation = ops.PutTarget.Name }, fleet.Unauthenticated, "signed for PutTarget"},
			{"ada", func(p *identity.Proof) { p.Body = fleet.Sum(nil) }, fleet.Unauthenticated, "does not match its signature"},
			{"ada", validFor(-time.Nanosecond), fleet.Expired, "request expired"},
			{"ada", validFor(identity.ProofLifetime + time.Nanosecond), fleet.Expired, "dated in the future"},
		} {
			err := l.wantNoEntry(func() error { return send(tc.signer, tc.change) })
			testcheck.Error(t, err, tc.kind, tc.message)
		}

		damaged := l.sign(silence)
		damaged.proof[len(damaged.proof)-1] ^= 1
		testcheck.Error(t, l.wantNoEntry(func() error { return l.send(damaged) }), fleet.Unauthenticated, "sign")

		// Both ends of a proof's lifetime are valid.
		testcheck.NoError(t, send("ada", validFor(0)))
		testcheck.NoError(t, send("ada", validFor(identity.ProofLifetime)))
	})
}
