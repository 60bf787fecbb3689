package paramexpiry

import (
	"context"
	"log/slog"
	"testing"
	"testing/synctest"
	"time"

	"fleet/node/fleet"
	"fleet/node/identity"
	"fleet/node/lib/testcheck"
	"fleet/node/spec/parampolicy"
	"fleet/raftfsm"
	"fleet/raftfsm/entry"
	"fleet/raftfsm/state"
)

const day = 24 * time.Hour

// jumps maps an uptime to how far the wall clock jumps then.
type jumps map[time.Duration]time.Duration

// A fakeVoter leads until it proposes a deletion.
type fakeVoter struct {
	Host // nil; Lead calls only the methods below

	key    identity.PrivateKey
	store  *state.Store
	others []fleet.NodeID
	stop   context.CancelFunc

	started     time.Time
	wallAtStart time.Time
	jumps       jumps
}

func (v *fakeVoter) Store() *state.Store                             { return v.store }
func (v *fakeVoter) QuorumKey() identity.PrivateKey                  { return v.key }
func (v *fakeVoter) OtherVoters() []fleet.NodeID                     { return v.others }
func (v *fakeVoter) Stamp() time.Time                                { return v.Now() }
func (*fakeVoter) SetConditions(context.Context, []entry.Note) error { return nil }

func (v *fakeVoter) Now() time.Time {
	uptime := time.Since(v.started)
	now := v.wallAtStart.Add(uptime)
	for at, size := range v.jumps {
		if uptime >= at {
			now = now.Add(size)
		}
	}
	return now
}

func (v *fakeVoter) Propose(context.Context, entry.Body) (raftfsm.Answer, error) {
	v.stop()
	return raftfsm.Answer{}, nil
}

// stateWithPolicy returns a state with a parameter that expires on January 20. The voter with the
// given key can sign its deletion alone.
func stateWithPolicy(t *testing.T, key identity.PrivateKey) *state.Store {
	proof := identity.Proof{Fleet: "0123456789abcdef0123456789abcdef", Operator: "ann", Operation: "Define", NotAfter: january(2).UnixNano()}

	store := state.New()
	txn := store.Write()
	txn.SetFeatures(entry.MaxLevel, january(1).UnixNano())
	txn.PutTrust(&identity.Trust{K: 1, Voters: []identity.TrustVoter{{Key: key.Public()}}})
	txn.PutDefineRequest(&state.DefineRequest{Proof: identity.SignProof(key, proof)})
	putParameter(t, txn, parampolicy.Pending, january(1))
	txn.Commit()
	return store
}

func TestExpiryWaitsWhileTheClockIsInDoubt(t *testing.T) {
	const every = 30 * time.Minute
	key, err := identity.GenerateKey()
	testcheck.NoError(t, err)
	store := stateWithPolicy(t, key)

	for _, tt := range []struct {
		name   string
		start  time.Time
		jumps  jumps
		others []fleet.NodeID
		want   time.Duration // the uptime at the deletion
	}{
		{name: "steady clock", start: january(15), want: 5 * day},
		{name: "corrected jump", start: january(15), jumps: jumps{day: 30 * day, day + day/2: -30 * day}, want: 5 * day},
		{name: "lasting jump", start: january(15), jumps: jumps{day: 30 * day}, want: 2 * day},
		{name: "second jump", start: january(15), jumps: jumps{day / 2: time.Hour, day: 30 * day}, want: 2 * day},
		{name: "due despite the jump", start: january(19), jumps: jumps{day / 2: 30 * day}, want: day},
		{name: "wrong at the start", start: january(25), jumps: jumps{time.Hour: -10 * day}, want: 5 * day},
		{name: "expired while off", start: january(25), want: time.Hour},
		{name: "other voters check the clock", start: january(25), others: []fleet.NodeID{"other"}, want: every},
	} {
		synctest.Test(t, func(t *testing.T) {
			ctx, stop := context.WithTimeout(t.Context(), 10*day)
			defer stop()
			voter := &fakeVoter{key: key, store: store, others: tt.others, stop: stop, started: time.Now(), wallAtStart: tt.start, jumps: tt.jumps}
			part := &Part{Host: voter, Every: every, Log: slog.New(slog.DiscardHandler)}

			part.Lead(ctx)
			if got := time.Since(voter.started); got != tt.want {
				t.Errorf("%s: deleted after %s, want %s", tt.name, got, tt.want)
			}
		})
	}
}
