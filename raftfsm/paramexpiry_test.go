package raftfsm

import (
	"bytes"
	"io"
	"testing"

	"fleet/node/fleet"
	"fleet/node/lib/testcheck"
	"fleet/node/spec/parampolicy"
	"fleet/node/ssm"
	"fleet/raftfsm/entry"
)

const temporaryName = "/temporary"

func (w *world) temporary() *fleet.Definition {
	return w.fsm.Store().Definition(expiringType, temporaryName)
}

// expiring returns a new version of a parameter, with an Expiration policy.
func (w *world) expiring(status string, at int64) *entry.Define {
	policy := parampolicy.Policy{Status: status, Type: parampolicy.Expiration, Text: `{"Attributes":{"Timestamp":"` + ssm.ISO(at) + `"}}`}

	i := item(temporaryName, 0, "value")
	i.Annotations = map[string]string{fleet.PoliciesAnnotation: string(encodeJSON(w.tb, parampolicy.List{policy}))}
	if d := w.temporary(); d != nil {
		i.Expect = d.Newest().N
	}

	request := entry.DefineV1{Items: []entry.DefineItemV1{i}}
	return &entry.Define{Authority: w.authority("DefineParameter", "", request), Type: expiringType, Contents: [][]byte{[]byte("value")}}
}

func (w *world) expire() *entry.ExpireParameter {
	return &entry.ExpireParameter{Stamp: w.now, Name: temporaryName}
}

func TestExpireParameter(t *testing.T) {
	w := newWorld(t)
	trail := w.keepTrail()
	w.level()
	w.must(w.expiring(parampolicy.Pending, w.now+60*second))
	w.refused(w.expire(), fleet.Conflict)

	follower, err := restore(snapshotOf(t, w.fsm))
	testcheck.NoError(t, err)
	trail.take(t)

	w.now += 60 * second
	w.must(w.expire())
	w.must(w.expire())
	if v := w.temporary().Newest(); !v.Removed || v.N != 2 {
		t.Errorf("the newest version is %+v, want the tombstone 2", v)
	}
	if lines := trail.take(t); len(lines) != 1 || lines[0].Detail["Policy"] != parampolicy.Expiration {
		t.Errorf("got the audit lines %+v, want one for the policy", lines)
	}

	testcheck.NoError(t, follower.Restore(io.NopCloser(bytes.NewReader(snapshotOf(t, w.fsm)))))
	checkEnvelope(t, w.fsm, entry.ParameterPolicyLevel-1)
}

func TestUpgradeExpiresNothing(t *testing.T) {
	const storedByOldRelease = ""

	w := newWorld(t)
	w.must(&entry.Features{Stamp: w.now, Level: entry.ParameterPolicyLevel - 1})
	w.must(w.expiring(storedByOldRelease, w.now-second))
	w.refused(w.expire(), fleet.Unavailable)

	w.level()
	w.refused(w.expire(), fleet.Conflict)
}

func TestForgedExpiry(t *testing.T) {
	w := newWorld(t)
	w.level()
	w.must(w.expiring(parampolicy.Pending, w.now))
	w.must(w.expire())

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
