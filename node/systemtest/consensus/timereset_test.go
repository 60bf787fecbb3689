package consensus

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
	"fleet/node/sim"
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
func issueLease(f *sim.Fleet, name string, now time.Time) *usedLease {
	f.T.Helper()
	key, err := identity.GenerateKey()
	testcheck.NoError(f.T, err)
	public := key.Public()
	body, err := json.Marshal(fleet.CreateLeaseRequest{Name: name, PublicKey: public[:], Roles: []string{"viewer"}, Until: now.Add(time.Hour).Unix()})
	testcheck.NoError(f.T, err)

	proof := identity.Proof{
		Fleet: f.Credential.Fleet, Operator: f.Credential.Operator, Operation: "CreateLease", Body: fleet.Sum(body),
		NotAfter: now.Add(9 * time.Minute).UnixNano(),
	}
	rand.Read(proof.Nonce[:])
	l := &usedLease{cred: f.Credential, request: entry.Authority{Request: body, Proof: identity.SignProof(f.Credential.Key, proof)}, signedAt: now}
	l.cred.Operator, l.cred.Key = fleet.OperatorName(name), key

	testcheck.NoError(f.T, l.propose(f))
	testcheck.NoError(f.T, l.connect(f))
	return l
}

// propose appends the request to the log, without the checks of an honest leader.
func (l *usedLease) propose(f *sim.Fleet) error {
	leader := f.Nodes[f.AwaitLeader()].Voter()
	request := l.request
	request.Stamp = leader.Stamp().UnixNano()
	answer, err := leader.Propose(f.T.Context(), &entry.CreateLease{Authority: request})
	if err != nil {
		return err
	}
	return answer.Err
}

func (l *usedLease) connect(f *sim.Fleet) error {
	cred := l.cred
	cred.Addresses = f.Credential.Addresses
	c, err := client.Open(f.T.Context(), cred, client.Options{Dial: f.OperatorHost.DialContext, Now: f.Clock(sim.Operator)})
	if err == nil {
		c.Close()
	}
	return err
}

// wantDead checks that the lease cannot connect, and that its request cannot be replayed although it is
// within its lifetime.
func (l *usedLease) wantDead(f *sim.Fleet, when string) {
	f.T.Helper()
	if age := f.Clock(sim.Operator)().Sub(l.signedAt); age < 0 || age > 9*time.Minute {
		f.T.Fatalf("%s: the request of %s is %s old, so a rejection would prove nothing", when, l.cred.Operator, age)
	}
	if err := l.propose(f); fleet.KindOf(err) != fleet.Expired {
		f.T.Errorf("%s: replaying the request of %s returned %v, want it to be expired", when, l.cred.Operator, err)
	}
	if err := l.connect(f); fleet.KindOf(err) != fleet.Unauthenticated {
		f.T.Errorf("%s: connecting as %s returned %v, want a rejection", when, l.cred.Operator, err)
	}
}

func fleetWarningCodes(f *sim.Fleet, c *client.Client) (codes []string) {
	var status fleet.GetStatusResult
	f.CallWith(c, "GetStatus", fleet.GetStatusRequest{}, &status)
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
		f := sim.New(t, 3, 1)
		defer f.StopAll()
		time.Sleep(5 * time.Second)
		early := issueLease(f, "early", time.Now())

		// The jump.
		f.AdvanceClocks(year)
		f.Await(time.Minute, "an entry a year ahead", func() bool {
			leader := f.Nodes[f.AwaitLeader()].Voter()
			_, err := leader.Propose(t.Context(), &entry.Retire{Stamp: leader.Stamp().UnixNano()})
			return err == nil
		})
		f.AdvanceClocks(-year)
		time.Sleep(30 * time.Second)

		// Until the reset, the fleet works by its own time, and says so.
		c := f.Client()
		fleetTime, err := c.TimeForExpiry(t.Context())
		testcheck.NoError(t, err)
		late := issueLease(f, "late", fleetTime)
		window := &fleet.Window{
			Schedule: "rate(5 minutes)", Duration: "4m",
			Targets: []fleet.WindowTarget{{All: true}}, Tasks: []fleet.WindowTask{{Name: "a", Script: "true"}},
		}
		_, err = windows.Put(t.Context(), c, "often", window, "", fleetTime)
		testcheck.NoError(t, err)
		f.AwaitCommand(f.Send(c))
		if codes := fleetWarningCodes(f, c); !slices.Contains(codes, warning.TimeAhead.Code) {
			t.Errorf("before the reset, status has the warnings %v, want %s", codes, warning.TimeAhead.Code)
		}
		c.Close()

		// The reset.
		for _, name := range voters {
			f.Crash(name)
		}
		file, root := f.RootKey()
		done, err := enrollment.RecoverFleet(t.Context(), enrollment.RecoverOptions{
			DataDir: f.DataDir("n1"), Root: root, File: file, ResetTime: true, Now: f.Clock("n1"), Dial: f.Hosts["n1"].DialContext,
			Confirm: func(*enrollment.Recoverable) error { return nil },
		})
		testcheck.NoError(t, err)
		testcheck.NoError(t, file.NoteTrust(done.TrustVersion))
		resetAt := time.Now()
		if got := done.TimeReset; !slices.Equal(got.Leases, []fleet.OperatorName{"late"}) || got.Commands != 1 {
			t.Errorf("the reset reports %+v, want the lease late and one command", got)
		}
		f.Start("n1")
		early.wantDead(f, "on the recovered voter")

		// The other voters come back, get the snapshot, and one of them takes over.
		f.Start("n2")
		f.Start("n3")
		time.Sleep(time.Minute)
		c = f.Client()
		defer c.Close()
		f.ChangeQuorum(c, f.PlanGrowth(c, 3))
		f.Await(time.Minute, "three voters", f.VotersAre(voters...))
		f.Crash("n1")
		successor := f.Nodes[f.AwaitLeaderOtherThan("n1")].Voter()
		f.Await(time.Minute, "the new leader to compare its clock, and accept entries", func() bool {
			_, err := successor.Propose(t.Context(), &entry.Retire{Stamp: successor.Stamp().UnixNano()})
			return err == nil
		})
		early.wantDead(f, "under a new leader")
		f.Start("n1")

		if counts := f.CheckInvariants(f.Send(c)); counts[fleet.Success] != 4 {
			t.Errorf("a command after the reset ended with %v, want 4 successes", counts)
		}
		if codes := fleetWarningCodes(f, c); slices.Contains(codes, warning.TimeAhead.Code) {
			t.Errorf("after the reset, status still has the warnings %v", codes)
		}
		leader := f.Nodes[f.AwaitLeader()].Voter()
		f.Await(6*time.Minute, "a successful run of the window", func() bool {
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
		f.AdvanceClocks(time.Until(late.signedAt))
		time.Sleep(30 * time.Second)
		late.wantDead(f, "a year later")
	})
}

// Fleet time is 90 minutes ahead of the corrected clocks. Lists, connections and new leases must all
// go by fleet time.
func TestExpiryAgreesWhileTimeIsAhead(t *testing.T) {
	testcheck.Long(t)
	t.Parallel()
	synctest.Test(t, func(t *testing.T) {
		f := sim.New(t, 1, 0)
		defer f.StopAll()
		early := issueLease(f, "early", time.Now())
		f.AdvanceClocks(90 * time.Minute)
		issueLease(f, "marker", f.Clock(sim.Operator)()) // commits the wrong time
		f.AdvanceClocks(-90 * time.Minute)
		c := f.Client()
		defer c.Close()

		now, err := c.TimeForExpiry(t.Context())
		testcheck.NoError(t, err)
		issueLease(f, "new", now)

		leases, err := access.Leases(t.Context(), c, fleet.DescribeLeasesRequest{Ended: true})
		testcheck.NoError(t, err)
		statuses := map[fleet.OperatorName]string{}
		for _, l := range leases {
			statuses[l.Name] = l.Status
		}
		if statuses["early"] != fleet.LeaseExpired || statuses["new"] != fleet.LeaseActive {
			t.Errorf("the leases are %v, want early to be expired and new to be active", statuses)
		}
		if err := early.connect(f); fleet.KindOf(err) != fleet.Unauthenticated {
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
		f := sim.New(t, 1, 1)
		defer f.StopAll()
		f.Crash("n2")
		f.SetSkew("n2", -20*365*24*time.Hour)
		f.Start("n2")
		time.Sleep(2 * time.Minute)

		var codes []string
		for _, w := range f.Nodes["n2"].LocalStatus().Warnings {
			codes = append(codes, w.Code)
		}
		if got := strings.Join(codes, " "); got != warning.ClockOff.Code {
			t.Errorf("the host warns of %q, want only %s", got, warning.ClockOff.Code)
		}
	})
}
