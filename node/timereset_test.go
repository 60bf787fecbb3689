package node

import (
	"crypto/rand"
	"encoding/json"
	"slices"
	"strings"
	"testing"
	"testing/synctest"
	"time"

	"fleet/node/api/client"
	"fleet/node/cluster/enrollment"
	"fleet/node/fleet"
	"fleet/node/identity"
	"fleet/node/lib/testcheck"
	"fleet/node/operator/access"
	"fleet/node/operator/definitions"
	"fleet/node/operator/windows"
	"fleet/node/spec/warning"
	"fleet/raftfsm/entry"
)

// usedLease is a lease and the signed request that created it, as a stolen leader would keep it.
type usedLease struct {
	cred     identity.Credential
	request  entry.Authority
	signedAt time.Time
}

// issueLease creates a lease that lasts for an hour from now.
func issueLease(b *simulation, name string, now time.Time) *usedLease {
	b.t.Helper()
	key, err := identity.GenerateKey()
	testcheck.NoError(b.t, err)
	public := key.Public()
	body, err := json.Marshal(fleet.CreateLeaseRequest{Name: name, PublicKey: public[:], Roles: []string{"viewer"}, Until: now.Add(time.Hour).Unix()})
	testcheck.NoError(b.t, err)

	proof := identity.Proof{
		Fleet: b.cred.Fleet, Operator: b.cred.Operator, Operation: "CreateLease", Body: fleet.Sum(body),
		NotAfter: now.Add(9 * time.Minute).UnixNano(),
	}
	rand.Read(proof.Nonce[:])
	l := &usedLease{cred: b.cred, request: entry.Authority{Request: body, Proof: identity.SignProof(b.cred.Key, proof)}, signedAt: now}
	l.cred.Operator, l.cred.Key = fleet.OperatorName(name), key

	testcheck.NoError(b.t, l.propose(b))
	testcheck.NoError(b.t, l.connect(b))
	return l
}

// propose appends the request to the log, without the checks of an honest leader.
func (l *usedLease) propose(b *simulation) error {
	leader := b.nodes[b.awaitLeader("")].voter.Load()
	request := l.request
	request.Stamp = leader.Stamp().UnixNano()
	answer, err := leader.Propose(b.t.Context(), &entry.CreateLease{Authority: request})
	if err != nil {
		return err
	}
	return answer.Err
}

func (l *usedLease) connect(b *simulation) error {
	cred := l.cred
	cred.Addresses = b.cred.Addresses
	c, err := client.Open(b.t.Context(), cred, client.Options{Dial: b.host.DialContext, Now: b.clock(operators)})
	if err == nil {
		c.Close()
	}
	return err
}

// wantDead checks that the lease cannot connect, and that its request cannot be replayed although it is
// within its lifetime.
func (l *usedLease) wantDead(b *simulation, when string) {
	b.t.Helper()
	if age := b.clock(operators)().Sub(l.signedAt); age < 0 || age > 9*time.Minute {
		b.t.Fatalf("%s: the request of %s is %s old, so a rejection would prove nothing", when, l.cred.Operator, age)
	}
	if err := l.propose(b); fleet.KindOf(err) != fleet.Expired {
		b.t.Errorf("%s: replaying the request of %s returned %v, want it to be expired", when, l.cred.Operator, err)
	}
	if err := l.connect(b); fleet.KindOf(err) != fleet.Unauthenticated {
		b.t.Errorf("%s: connecting as %s returned %v, want a rejection", when, l.cred.Operator, err)
	}
}

func fleetWarningCodes(b *simulation, c *client.Client) (codes []string) {
	var status fleet.GetStatusResult
	b.mustCall(c, "GetStatus", fleet.GetStatusRequest{}, &status)
	for _, w := range status.Warnings {
		codes = append(codes, w.Code)
	}
	return codes
}

// The clocks jump a year for a few seconds, and the root key then resets fleet time. No lease or used
// request from before may work again: on the recovered voter, on a new leader that has only a snapshot,
// or a year later. Commands, windows and searches of the audit trail must go by the clocks again.
func TestYearAheadAndReset(t *testing.T) {
	testcheck.Long(t)
	t.Parallel()
	synctest.Test(t, func(t *testing.T) {
		const year = 365 * 24 * time.Hour
		voters := []string{"n1", "n2", "n3"}
		b := newSimulation(t, 3, 1)
		defer b.stopAll()
		time.Sleep(5 * time.Second)
		early := issueLease(b, "early", time.Now())

		// The jump.
		b.advanceClocks(year)
		b.wait(time.Minute, "an entry a year ahead", func() bool {
			leader := b.nodes[b.awaitLeader("")].voter.Load()
			_, err := leader.Propose(t.Context(), &entry.Retire{Stamp: leader.Stamp().UnixNano()})
			return err == nil
		})
		b.advanceClocks(-year)
		time.Sleep(30 * time.Second)

		// Until the reset, the fleet works by its own time, and says so.
		c := b.client()
		fleetTime, err := c.TimeForExpiry(t.Context())
		testcheck.NoError(t, err)
		late := issueLease(b, "late", fleetTime)
		window := &fleet.Window{
			Schedule: "rate(5 minutes)", Duration: "4m",
			Targets: []fleet.WindowTarget{{All: true}}, Tasks: []fleet.WindowTask{{Name: "a", Script: "true"}},
		}
		_, err = windows.Put(t.Context(), c, "often", window, "", fleetTime)
		testcheck.NoError(t, err)
		b.await(b.mustSend(c))
		if codes := fleetWarningCodes(b, c); !slices.Contains(codes, warning.TimeAhead.Code) {
			t.Errorf("before the reset, status has the warnings %v, want %s", codes, warning.TimeAhead.Code)
		}
		c.Close()

		// The reset.
		for _, name := range voters {
			b.crash(name)
		}
		file, root := b.rootKey()
		done, err := enrollment.RecoverFleet(t.Context(), enrollment.RecoverOptions{
			DataDir: b.data("n1"), Root: root, File: file, ResetTime: true, Now: b.clock("n1"), Dial: b.hosts["n1"].DialContext,
			Confirm: func(*enrollment.Recoverable) error { return nil },
		})
		testcheck.NoError(t, err)
		testcheck.NoError(t, file.NoteTrust(done.TrustVersion))
		resetAt := time.Now()
		if got := done.TimeReset; !slices.Equal(got.Leases, []fleet.OperatorName{"late"}) || got.Commands != 1 {
			t.Errorf("the reset reports %+v, want the lease late and one command", got)
		}
		b.start("n1")
		early.wantDead(b, "on the recovered voter")

		// The other voters come back, get the snapshot, and one of them takes over.
		b.start("n2")
		b.start("n3")
		time.Sleep(time.Minute)
		c = b.client()
		defer c.Close()
		b.addVoters(c, 3)
		b.wait(time.Minute, "three voters", b.votes(voters...))
		b.crash("n1")
		b.awaitLeader("n1")
		early.wantDead(b, "under a new leader")
		b.start("n1")

		if counts := b.checkInvariants(b.mustSend(c)); counts[fleet.Success] != 4 {
			t.Errorf("a command after the reset ended with %v, want 4 successes", counts)
		}
		if codes := fleetWarningCodes(b, c); slices.Contains(codes, warning.TimeAhead.Code) {
			t.Errorf("after the reset, status still has the warnings %v", codes)
		}
		leader := b.nodes[b.awaitLeader("")].voter.Load()
		b.wait(6*time.Minute, "a successful run of the window", func() bool {
			runs := leader.Store().ExecutionsOf(fleet.WindowType, "often")
			return len(runs) > 0 && runs[0].Status == fleet.ExecutionSuccess
		})

		// The lines from the future must not end a search for the time since the reset.
		period := fleet.AuditPeriod{Since: resetAt.Add(time.Second), Until: time.Now().Add(time.Second)}
		head := leader.Store().Audit().Seq
		lines, err := leader.Trail().Between(t.Context(), period, head)
		if reset := leader.Store().TimeResets().Line(); err != nil || lines.First <= reset || lines.Last != head {
			t.Errorf("the lines since the reset are %+v (%v), want them to start after %d and end at %d", lines, err, reset, head)
		}

		// A year later, the clocks show the time of the jump again.
		_, err = definitions.Remove(t.Context(), c, fleet.WindowType, []string{"often"}) // it would record a year of missed runs
		testcheck.NoError(t, err)
		b.advanceClocks(time.Until(late.signedAt))
		time.Sleep(30 * time.Second)
		late.wantDead(b, "a year later")
	})
}

// Fleet time is 90 minutes ahead of the corrected clocks. Lists, connections and new leases must all
// go by fleet time.
func TestExpiryAgreesWhileTimeIsAhead(t *testing.T) {
	testcheck.Long(t)
	t.Parallel()
	synctest.Test(t, func(t *testing.T) {
		b := newSimulation(t, 1, 0)
		defer b.stopAll()
		early := issueLease(b, "early", time.Now())
		b.advanceClocks(90 * time.Minute)
		issueLease(b, "marker", b.clock(operators)()) // commits the wrong time
		b.advanceClocks(-90 * time.Minute)
		c := b.client()
		defer c.Close()

		now, err := c.TimeForExpiry(t.Context())
		testcheck.NoError(t, err)
		issueLease(b, "new", now)

		leases, err := access.Leases(t.Context(), c, fleet.DescribeLeasesRequest{Ended: true})
		testcheck.NoError(t, err)
		statuses := map[fleet.OperatorName]string{}
		for _, l := range leases {
			statuses[l.Name] = l.Status
		}
		if statuses["early"] != fleet.LeaseExpired || statuses["new"] != fleet.LeaseActive {
			t.Errorf("the leases are %v, want early to be expired and new to be active", statuses)
		}
		if err := early.connect(b); fleet.KindOf(err) != fleet.Unauthenticated {
			t.Errorf("connecting with the expired lease returned %v, want a rejection", err)
		}
	})
}

// A host boots with a clock that is years behind, so it rejects the voters' certificates. Its status
// must name the clock, and not blame the voters.
func TestStatusNamesAClockYearsBehind(t *testing.T) {
	testcheck.Long(t)
	t.Parallel()
	synctest.Test(t, func(t *testing.T) {
		b := newSimulation(t, 1, 1)
		defer b.stopAll()
		b.crash("n2")
		b.skew("n2", -20*365*24*time.Hour)
		b.start("n2")
		time.Sleep(2 * time.Minute)

		var codes []string
		for _, w := range b.nodes["n2"].LocalStatus().Warnings {
			codes = append(codes, w.Code)
		}
		if got := strings.Join(codes, " "); got != warning.ClockOff.Code {
			t.Errorf("the host warns of %q, want only %s", got, warning.ClockOff.Code)
		}
	})
}
