package raftfsm

import (
	"bytes"
	"io"
	"strings"
	"testing"

	"fleet/node/fleet"
	"fleet/node/identity"
	"fleet/node/lib/testcheck"
	"fleet/node/spec/parampolicy"
	"fleet/node/ssm"
	"fleet/raftfsm/entry"
)

const temporaryName = "/temporary"

func (w *world) temporary() *fleet.Definition {
	return w.fsm.Store().Definition(expiringType, temporaryName)
}

// expirationAt returns the annotations of a parameter with an Expiration policy.
func expirationAt(tb testing.TB, status string, at int64) map[string]string {
	policy := parampolicy.Policy{Status: status, Type: parampolicy.Expiration, Text: `{"Attributes":{"Timestamp":"` + ssm.ISO(at) + `"}}`}
	return map[string]string{fleet.PoliciesAnnotation: string(encodeJSON(tb, parampolicy.List{policy}))}
}

// expiring returns a new version of a parameter, with an Expiration policy.
func (w *world) expiring(status string, at int64) *entry.Define {
	i := item(temporaryName, 0, "value")
	i.Annotations = expirationAt(w.tb, status, at)
	if d := w.temporary(); d != nil {
		i.Expect = d.Newest().N
	}

	request := entry.DefineV1{Items: []entry.DefineItemV1{i}}
	return &entry.Define{Authority: w.authority("DefineParameter", "", request), Type: expiringType, Contents: [][]byte{[]byte("value")}}
}

// expireUnsigned returns the entry that a leader proposes below entry.Level8.
func (w *world) expireUnsigned() *entry.ExpireParameter {
	return &entry.ExpireParameter{Stamp: w.now, Name: temporaryName}
}

// expire returns the entry with the signatures of all voters.
func (w *world) expire() *entry.ExpireParameter {
	var keys []identity.PrivateKey
	for n := range 10 {
		if w.fsm.Store().Trust().IsVoter(nodeID(n), key('Q', n).Public()) {
			keys = append(keys, key('Q', n))
		}
	}
	return w.expireSignedBy(keys...)
}

func (w *world) expireSignedBy(keys ...identity.PrivateKey) *entry.ExpireParameter {
	w.tb.Helper()
	removal, err := ExpiryEffect(w.fsm.Store().View, w.temporary(), w.now)
	testcheck.NoError(w.tb, err)

	a := &removal.Attestation
	for _, k := range keys {
		a.Signatures = append(a.Signatures, identity.KeySignature{Key: k.Public().ID(), Signature: k.Sign(identity.UseEffect, a.Statement)})
	}
	return &entry.ExpireParameter{Stamp: w.now, Name: temporaryName, Removal: removal}
}

// A parameter is deleted once, when its policy is due, and followers accept the result.
func TestExpireParameter(t *testing.T) {
	for level, expire := range map[uint32]func(*world) *entry.ExpireParameter{
		entry.Level7: (*world).expireUnsigned,
		entry.Level8: (*world).expire,
	} {
		w := newWorld(t)
		trail := w.keepTrail()
		w.must(&entry.Features{Stamp: w.now, Level: level})
		w.must(w.expiring(parampolicy.Pending, w.now+60*second))
		w.refused(expire(w), fleet.Conflict)

		follower, err := restore(snapshotOf(t, w.fsm))
		testcheck.NoError(t, err)
		trail.take(t)

		w.now += 60 * second
		due := expire(w)
		w.must(due)
		w.must(due)
		if v := w.temporary().Newest(); !v.Removed || v.N != 2 {
			t.Errorf("level %d: the newest version is %+v, want the tombstone 2", level, v)
		}
		if lines := trail.take(t); len(lines) != 1 || lines[0].Detail["Policy"] != parampolicy.Expiration {
			t.Errorf("level %d: got the audit lines %+v, want one for the policy", level, lines)
		}

		testcheck.NoError(t, follower.Restore(io.NopCloser(bytes.NewReader(snapshotOf(t, w.fsm)))))
		mustRoundTrip(t, w.fsm)
	}
}

// The tombstone of a parameter that expired before the upgrade stays valid in snapshots after it.
func TestEarlierExpiryAfterTheUpgrade(t *testing.T) {
	w := newWorld(t)
	w.must(&entry.Features{Stamp: w.now, Level: entry.Level7})
	w.must(w.expiring(parampolicy.Pending, w.now))
	w.must(w.expireUnsigned())
	w.level()

	follower, err := restore(snapshotOf(t, w.fsm))
	testcheck.NoError(t, err)
	w.must(w.value("/other", "1"))
	testcheck.NoError(t, follower.Restore(io.NopCloser(bytes.NewReader(snapshotOf(t, w.fsm)))))
}

// A compromised leader of three voters stamps an entry with a time after the policy's date. No second
// voter signs that, and signatures that it has collected for anything else are of no use.
func TestLeaderCannotExpireEarly(t *testing.T) {
	const day = 24 * 3600 * second
	leader, other := key('Q', 0), key('Q', 1)

	w := newWorld(t)
	w.level()
	w.must(&entry.Trust{Stamp: w.now, Trust: trustJSON(t, rootKey, 2, 0, 3)})
	w.must(w.expiring(parampolicy.Pending, w.now+day))

	w.now += day
	w.refused(w.expireUnsigned(), fleet.Unauthenticated)
	w.refused(w.expireSignedBy(leader), fleet.Unauthenticated)
	w.refused(w.expireSignedBy(leader, leader), fleet.Unauthenticated)
	w.refused(w.expireSignedBy(leader, key('Q', 9)), fleet.Unauthenticated)

	heldBack := w.expireSignedBy(leader, other)
	heldBack.Stamp += day
	w.refused(heldBack, fleet.Conflict)

	// Fleet time may be ahead of the voters' clocks, so that even a new date looks due to Apply.
	beforeExtension := w.expireSignedBy(leader, other)
	extended := entry.DefineItemV1{Name: temporaryName, Expect: 1, Annotations: expirationAt(t, parampolicy.Pending, w.now-second)}
	request := entry.DefineV1{Items: []entry.DefineItemV1{extended}}
	w.must(&entry.Define{Authority: w.authority("DefineParameter", "", request), Type: expiringType})
	w.refused(beforeExtension, fleet.Conflict)

	w.must(w.expireSignedBy(leader, other))
}

// The leader cannot do in a snapshot what the log denies: it writes the tombstone of an earlier release,
// which needs no voters, and dates the snapshot ahead.
func TestSnapshotCannotExpireEarly(t *testing.T) {
	due := start + 24*3600*second
	w := newWorld(t)
	w.level()
	w.must(w.expiring(parampolicy.Pending, due))
	follower, err := restore(snapshotOf(t, w.fsm))
	testcheck.NoError(t, err)

	forged := *w.temporary()
	forged.Versions = []fleet.DefinitionVersion{{N: 2, Removed: true, Operator: "ada", Stamp: due, Index: w.index + 1}}
	w.now = due
	w.tamper(func(s *step) { s.PutDefinition(&forged) })

	err = follower.Restore(io.NopCloser(bytes.NewReader(snapshotOf(t, w.fsm))))
	if err == nil || !strings.Contains(err.Error(), "does not match its signed request") {
		t.Errorf("got %v, want the tombstone rejected", err)
	}
}

func TestUpgradeExpiresNothing(t *testing.T) {
	const storedByOldRelease = ""

	w := newWorld(t)
	w.must(&entry.Features{Stamp: w.now, Level: entry.Level7 - 1})
	w.must(w.expiring(storedByOldRelease, w.now-second))
	w.refused(w.expireUnsigned(), fleet.Unavailable)

	w.level()
	w.refused(w.expire(), fleet.Conflict)
}

func TestForgedExpiry(t *testing.T) {
	w := newWorld(t)
	w.must(&entry.Features{Stamp: w.now, Level: entry.Level7})
	w.must(w.expiring(parampolicy.Pending, w.now))
	w.must(w.expireUnsigned())

	for name, forge := range map[string]func(*fleet.Definition){
		"before it was due": func(d *fleet.Definition) { d.Newest().Stamp -= 60 * second },
		"in the future":     func(d *fleet.Definition) { d.Newest().Stamp += 60 * second },
		"by someone else":   func(d *fleet.Definition) { d.Newest().Operator = "other" },
		"unsigned policy":   func(d *fleet.Definition) { d.Annotations[0].Value += " " },
	} {
		if _, err := restore(w.forgedDefinitions(forge)); err == nil {
			t.Errorf("%s: the snapshot was accepted", name)
		}
	}
}

func TestSnapshotCannotReviveAPolicy(t *testing.T) {
	w := newWorld(t)
	w.level()
	w.must(w.expiring(parampolicy.Pending, w.now))
	replaced := w.temporary().Annotations
	w.must(w.expiring(parampolicy.Pending, w.now+60*second))

	forged := w.forgedDefinitions(func(d *fleet.Definition) { d.Annotations = replaced })
	if err := w.fsm.Restore(io.NopCloser(bytes.NewReader(forged))); err == nil {
		t.Error("the snapshot was accepted")
	}
}

// forgedDefinitions returns a snapshot in which forge has changed each definition.
func (w *world) forgedDefinitions(forge func(*fleet.Definition)) []byte {
	forgeAndKeep := func(d *fleet.Definition) bool {
		forge(d)
		return true
	}
	return rewrite(w.tb, snapshotOf(w.tb, w.fsm), edit(w.tb, tableDefinitions, forgeAndKeep))
}
