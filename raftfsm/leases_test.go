package raftfsm

import (
	"fmt"
	"testing"
	"time"

	"fleet/node/fleet"
	"fleet/node/lib/testcheck"
	"fleet/raftfsm/entry"
)

func (w *world) wantLease(who, status string) {
	w.tb.Helper()
	_, k := principal(who)
	got, store := "deleted", w.fsm.Store()
	if l := store.Lease(k.Public().ID()); l != nil {
		got = store.LeaseStatus(l, w.now)
	}
	if got != status {
		w.tb.Errorf("lease %s is %s, want %s", who, got, status)
	}
}

// wait advances the time and applies the leader's periodic entry.
func (w *world) wait(d time.Duration) {
	w.now += int64(d)
	w.must(&entry.Retire{Stamp: w.now})
}

// A lease never has more permissions or time than its issuer, neither when it is issued nor later.
func TestLeaseStaysWithinParent(t *testing.T) {
	w := teams(t)
	w.deny("wes", w.lease("ci", 60, "db"), "may not grant")
	w.deny("wes", w.lease("ci", 60, "admin"), "may not grant")
	w.deny("wes", w.leaseOf("ci", 60, entry.CreateLeaseV1{May: []string{"SendCommand"}}), "may not grant")
	w.deny("wes", w.lease("ci", 91*24*3600, "web"), "at most 90 days")
	w.deny("wes", w.lease("ci", -1, "web"), "in the past")
	w.must(w.holder("vic", "viewer"))
	w.deny("vic", w.lease("ci", 60, "viewer"), "may not CreateLease")

	w.allow("wes", w.lease("ci", 600, "web"))
	w.allow("ci", w.sendTo(1, webHost))
	w.deny("ci", w.sendTo(2, dbHost), "only on hosts with role=web")

	// The lease follows the issuer's roles and expiry.
	w.must(w.setRoles("wes", "db"))
	w.wantLease("ci", fleet.LeaseSuspended)
	w.deny("ci", w.sendTo(2, webHost), "is suspended")
	w.must(w.putOperator("wes", entry.PutOperatorV1{Roles: []string{"web"}, Until: w.now/second + 30}))
	w.allow("ci", w.sendTo(2, webHost))
	w.deny("wes", w.lease("long", 60, "web"), "outlast their own")
	w.now += 30 * second
	w.deny("ci", w.sendTo(3, webHost), "who issued lease ci, expired")

	// A new operator with the issuer's name does not revive it.
	w.must(w.dismiss("wes"))
	w.must(w.holder("wes#2", "web"))
	w.wantLease("ci", fleet.LeaseRevoked)
	w.deny("ci", w.sendTo(3, webHost), "who issued it, was removed")
	mustRoundTrip(t, w.fsm)
}

func TestWiderRoleSuspendsLease(t *testing.T) {
	w := teams(t)
	w.must(w.role("deploy", rule("role=web", "SendCommand")))
	w.allow("wes", w.lease("ci", 60, "deploy"))
	w.wantLease("ci", fleet.LeaseActive)
	w.must(w.role("deploy", rule("", "SendCommand")))
	w.deny("ci", w.sendTo(1, dbHost), "is suspended")
}

func TestLeaseCannotChangeAccess(t *testing.T) {
	w := teams(t)
	w.must(w.lease("ci", 60, "admin"))
	w.must(w.lease("other", 60, "viewer"))
	for _, body := range []authority{
		w.lease("child", 30, "viewer"), w.lease("ci", 120, "admin"), w.appoint("bob", 1, "SendCommand"), w.setRoles("wes", "db"), w.dismiss("wes"),
		w.role("web", rule("", "Read")),
	} {
		w.deny("ci", body, "a lease cannot change")
	}
	w.deny("ci", w.revoke("other"), "may not revoke another lease")
	w.allow("ci", w.sendTo(1))
	w.allow("other", w.revoke("other"))
}

// Only its issuer renews a lease, with the same key and before it expires. An expired or revoked key
// is never accepted again, but the name becomes free.
func TestLeaseRenewalAndRevocation(t *testing.T) {
	w := teams(t)
	w.allow("wes", w.lease("ci", 60, "web"))
	w.reject(w.lease("ci", 120, "web"), "already exists") // another issuer
	w.deny("wes", w.lease("ci#2", 60, "web"), "already exists")
	w.reject(w.holder("ci#2", "viewer"), "is the name of a lease")
	w.deny("wes", w.lease("dee#2", 60, "web"), "current or former operator")

	w.allow("wes", w.lease("ci", 120, "web"))
	w.now += 119 * second
	w.allow("ci", w.sendTo(1))
	w.now += second
	w.deny("ci", w.sendTo(2), "expired")
	w.deny("wes", w.lease("ci", 60, "web"), "key was already used")

	created := w.as("wes", w.lease("ci#2", 60, "web"))
	w.must(created)
	w.deny("ci", w.sendTo(2), "expired")
	w.deny("dee", w.revoke("ci#2"), "RevokeLease is missing")
	w.grant("rex", rule("role=db", "SendCommand"), rule("", "RevokeLease"))
	w.deny("rex", w.revoke("ci#2"), "without having")
	w.allow("wes", w.revoke("ci#2"))
	w.allow("wes", w.revoke("ci#2"))
	w.must(created) // a retry
	w.deny("ci#2", w.sendTo(2), "was revoked")
	w.deny("wes", w.lease("ci#2", 60, "web"), "key was already used")
	w.must(w.holder("ci#3", "viewer")) // the name is free again
	mustRoundTrip(t, w.fsm)
}

// An ended lease is deleted after KeptLease, unless a stored command needs it. Nothing of it remains in a snapshot.
func TestLeasesArePruned(t *testing.T) {
	w := teams(t)
	w.wait(time.Hour)
	before := len(snapshotOf(t, w.fsm))
	for _, who := range []string{"idle", "revoked", "sender"} {
		w.allow("wes", w.lease(who, 60, "web"))
	}
	w.allow("sender", w.sendTo(1, webHost))
	w.end(1)
	w.must(w.revoke("revoked"))

	w.wait(entry.KeptLease)
	w.wantLease("revoked", fleet.LeaseRevoked)
	w.wait(61 * time.Second)
	w.wantLease("idle", "deleted")
	w.wantLease("revoked", "deleted")
	w.wait(2 * leaseReview)
	w.wantLease("sender", fleet.LeaseExpired)
	mustRoundTrip(t, w.fsm)

	w.wait(entry.KeptFor) // deletes the command
	w.wait(2 * leaseReview)
	w.wantLease("sender", "deleted")
	if after := len(snapshotOf(t, w.fsm)); after != before {
		t.Errorf("the snapshot has %d bytes, and had %d before the leases", after, before)
	}
}

// BenchmarkLeases reports the size and restore time of a snapshot without leases, with
// 10,000 active ones, and after they have expired.
func BenchmarkLeases(b *testing.B) {
	w := teams(b)
	measure := func(name string) {
		snapshot := snapshotOf(b, w.fsm)
		b.Run(name, func(b *testing.B) {
			for b.Loop() {
				_, err := restore(snapshot)
				testcheck.NoError(b, err)
			}
			b.ReportMetric(float64(len(snapshot)), "snapshot-bytes")
		})
	}
	w.wait(time.Hour)
	measure("none")
	for i := range 10000 {
		w.allow("wes", w.lease(fmt.Sprint("ci-", i), 7200, "web"))
	}
	drain := func(d time.Duration) {
		for range 10000/pruneLimit + 1 {
			w.wait(d)
			d = 0
		}
	}
	drain(time.Hour) // prune the nonces
	measure("active")
	drain(time.Hour + entry.KeptLease + time.Second)
	measure("expired")
}
