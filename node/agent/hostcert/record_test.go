package hostcert

import (
	"testing"
	"time"

	"fleet/node/agent/agenttest"
	"fleet/node/cluster/enrollment"
	"fleet/node/fleet"
	"fleet/node/identity"
	"fleet/node/lib/testcheck"
)

// Gossip would drop a host with an invalid record, so the host keeps the one that it has.
func TestRejectsInvalidRecord(t *testing.T) {
	withCredentials(t, func(t *testing.T, f *fixture) {
		id, now := f.Self.ID(), time.Now()

		for name, record := range map[string][]byte{
			"another host's":       f.record(f.Issuer, agenttest.ID("web1"), now),
			"an unlisted issuer's": f.record(f.NewIssuer("other"), id, now),
			"an expired":           f.record(f.Issuer, id, now.Add(-enrollment.RecordValidity-time.Hour)),
			"a postdated":          f.record(f.Issuer, id, now.Add(365*day)),
			"a truncated":          f.Record[:len(f.Record)-1],
			"an empty":             nil,
		} {
			f.credentials.SetRecord(record)
			f.wantRecord("its old record instead of "+name+" record", f.Record)
		}
	})
}

// A record is current while it is valid and has the host's address.
func TestRecordCurrent(t *testing.T) {
	withCredentials(t, func(t *testing.T, f *fixture) {
		wantCurrent := func(when string, c *Credentials, want bool) {
			t.Helper()
			if got := c.RecordCurrent(); got != want {
				t.Errorf("%s: the record is current: %t, want %t", when, got, want)
			}
		}
		wantCurrent("after the enrollment", f.credentials, true)
		wantCurrent("without a record", New(Config{}), false)

		f.Addresses.SetDetected("10.0.0.9:7790")
		wantCurrent("at another address", f.credentials, false)

		f.Addresses.SetDetected(agenttest.Address)
		time.Sleep(enrollment.RecordValidity + time.Hour)
		wantCurrent("after it expired", f.credentials, false)
	})
}

// The clone guard needs the host's last address even if its record has expired or is missing.
func TestEnrolledAt(t *testing.T) {
	withCredentials(t, func(t *testing.T, f *fixture) {
		time.Sleep(enrollment.RecordValidity + time.Hour)
		f.Addresses.SetDetected("10.0.0.9:7790")
		withoutRecord := New(Config{Self: f.Self, Addresses: f.Addresses})

		if got := f.credentials.EnrolledAt(); got != agenttest.Address {
			t.Errorf("with an expired record: got %q, want %q", got, agenttest.Address)
		}
		if got := withoutRecord.EnrolledAt(); got != "" {
			t.Errorf("without a record or a saved address: got %q, want none", got)
		}

		const saved = "10.0.0.5:7790"
		f.Addresses.Places.Merge([]enrollment.Peer{{Node: f.Self.ID(), Address: saved}})
		if got := withoutRecord.EnrolledAt(); got != saved {
			t.Errorf("with a saved address: got %q, want %q", got, saved)
		}
	})
}

// signOwn has the host sign its record as a voter, and returns the record.
func (f *fixture) signOwn() identity.NodeRecord {
	f.t.Helper()
	testcheck.NoError(f.t, f.credentials.SignOwnRecord(f.Member()))
	record, err := f.credentials.Verify(f.credentials.Record())
	testcheck.NoError(f.t, err)
	return record
}

// A voter that moves signs its own record. Peers keep the record with the higher epoch, so it must
// rise even within one second.
func TestOwnRecordSupersedesTheLast(t *testing.T) {
	withCredentials(t, func(t *testing.T, f *fixture) {
		f.Follow()
		first := f.signOwn()

		const moved = "10.0.0.9:7790"
		f.Addresses.SetDetected(moved)
		second := f.signOwn()

		if second.Epoch != first.Epoch+1 || second.Addr.String() != moved {
			t.Errorf("got epoch %d at %s, want epoch %d at %s", second.Epoch, second.Addr, first.Epoch+1, moved)
		}
	})
}

// A voter whose clock is ahead signs with the other voters' time, or they would reject the record.
func TestOwnRecordUsesTheVotersTime(t *testing.T) {
	withCredentials(t, func(t *testing.T, f *fixture) {
		time.Sleep(2 * day)
		f.Follow()
		theirTime := time.Now().Add(-day)
		f.credentials.cfg.WallClocks.Heard(f.Self.Voters()[0], theirTime, time.Now())

		record := f.signOwn()

		if got, want := int64(record.Epoch), theirTime.Unix(); got != want {
			t.Errorf("got epoch %d, want %d", got, want)
		}
	})
}

// A member cannot sign with an issuing key that trust.json does not list.
func TestOwnRecordNeedsTrustedIssuer(t *testing.T) {
	withCredentials(t, func(t *testing.T, f *fixture) {
		f.Follow()
		f.Member().SetIssuer(f.NewIssuer("unlisted"))

		err := f.credentials.SignOwnRecord(f.Member())

		testcheck.Error(t, err, fleet.Unavailable, "not in trust.json")
		f.wantRecord("its old record", f.Record)
	})
}

// A record that another voter has signed is valid, but does not count as signed by the host itself.
func TestSignedRecord(t *testing.T) {
	withCredentials(t, func(t *testing.T, f *fixture) {
		leader := f.NewIssuer("ctl1")
		f.ChangeTrust(func(trust *identity.Trust) {
			trust.Issuers = append(trust.Issuers, identity.TrustIssuer{Node: agenttest.ID("ctl1"), Key: leader.Key.Public()})
		})
		if !f.credentials.SignedRecord() {
			t.Error("the first record does not count as the host's own, want it to")
		}

		fromLeader := f.record(leader, f.Self.ID(), time.Now())
		f.credentials.SetRecord(fromLeader)

		f.wantRecord("the leader's record", fromLeader)
		if f.credentials.SignedRecord() {
			t.Error("the leader's record counts as the host's own, want it not to")
		}
	})
}
