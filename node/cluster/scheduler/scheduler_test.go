package scheduler

import (
	"context"
	"encoding/json"
	"errors"
	"log/slog"
	"slices"
	"strings"
	"testing"
	"testing/synctest"
	"time"

	"github.com/hashicorp/raft"

	"fleet/node/command/cosign"
	"fleet/node/command/engine"
	"fleet/node/fleet"
	"fleet/node/identity"
	"fleet/node/lib/testcheck"
	"fleet/node/peer/presence"
	"fleet/node/peer/rpc"
	"fleet/node/peer/rpc/rpctest"
	"fleet/raftfsm"
	"fleet/raftfsm/entry"
	"fleet/raftfsm/state"
)

func key(name string) identity.PrivateKey { return identity.KeyFromSeed(fleet.Sum([]byte(name))) }

var self = fleet.NodeIDOf(key("host").Public())

// voter is the only host of a fleet. It applies proposals immediately.
type voter struct {
	Host
	t       *testing.T
	fsm     *raftfsm.FSM
	client  *rpc.Client
	offline bool
}

func (v *voter) FSM() *raftfsm.FSM                              { return v.fsm }
func (v *voter) QuorumRPC() *rpc.Client                         { return v.client }
func (*voter) Now() time.Time                                   { return time.Now() }
func (*voter) Stamp() time.Time                                 { return time.Now() }
func (*voter) QuorumKey() identity.PrivateKey                   { return key("quorum") }
func (*voter) Eligible(context.Context) ([]fleet.NodeID, error) { return nil, nil }
func (*voter) LostAfter() time.Duration                         { return time.Minute }
func (*voter) Log(string) *slog.Logger                          { return slog.New(slog.DiscardHandler) }

func (v *voter) Presence(context.Context) map[fleet.NodeID]presence.Seen {
	if v.offline {
		return nil
	}
	return map[fleet.NodeID]presence.Seen{self: {LastSeen: time.Now(), Associations: true}}
}

func (v *voter) Propose(_ context.Context, body entry.Body) (raftfsm.Answer, error) {
	b, err := entry.Encode(body)
	return v.fsm.Apply(&raft.Log{Index: v.fsm.Applied() + 1, Data: b}).(raftfsm.Answer), err
}

func (v *voter) apply(body entry.Body) {
	answer, err := v.Propose(v.t.Context(), body)
	testcheck.NoError(v.t, errors.Join(err, answer.Err))
}

const (
	hourly      = `{"Schedule":"cron(0 * * * ? *)","Duration":"30m","Targets":[{"All":true}],"Tasks":[{"Name":"t","Script":"true"}]}`
	association = `{"Schedule":"rate(30 minutes)","Targets":[{"All":true}],"Script":"true"}`
)

// define stores the definition "x". Empty content removes it.
func (v *voter) define(typ, content string) {
	item, e := entry.DefineItemV1{Name: "x", Remove: content == ""}, &entry.Define{Type: typ}
	if d := v.fsm.Store().Definition(typ, "x"); d != nil {
		item.Expect = d.Newest().N
	}
	if content != "" {
		item.SHA256, e.Contents = fleet.Sum([]byte(content)).String(), [][]byte{[]byte(content)}
	}
	b, err := json.Marshal(entry.DefineV1{Items: []entry.DefineItemV1{item}})
	testcheck.NoError(v.t, err)
	e.Authority = entry.Authority{Stamp: time.Now().UnixNano(), Request: b, Proof: identity.SignProof(key("ada"), identity.Proof{
		Fleet: v.fsm.Store().Fleet().ID, Operator: "ada", Key: key("ada").Public().ID(), Operation: e.Operation(),
		Body: fleet.Sum(b), Nonce: [16]byte{byte(v.fsm.Applied())}, NotAfter: time.Now().Add(time.Minute).UnixNano(),
	})}
	v.apply(e)
}

// simulate starts a test at midnight in virtual time, with an hourly window that is first due at 01:00.
func simulate(t *testing.T, test func(*testing.T, *voter, *Scheduler)) {
	synctest.Test(t, func(t *testing.T) {
		root, now := key("root"), time.Now()
		v := &voter{t: t, fsm: raftfsm.New(fleet.IDOf(root.Public()))}
		trust, err := identity.SignTrust(root, identity.Trust{
			Fleet: fleet.IDOf(root.Public()), Version: 1, K: 1, FirstOperator: &identity.TrustOperator{Name: "ada", Key: key("ada").Public()},
			Voters: []identity.TrustVoter{{Node: self, Key: key("quorum").Public()}}, Issuers: []identity.TrustIssuer{{Node: self, Key: key("issuer").Public()}},
		})
		testcheck.NoError(t, err)
		certificate, err := identity.NewRootCertificate(root, "test", now)
		testcheck.NoError(t, err)
		v.apply(&entry.Genesis{Payload: identity.SignGenesis(root, identity.GenesisPayload{
			Trust: trust, RootCertificate: certificate, FleetName: "test", GossipKey: slices.Repeat([]byte{9}, 32),
			Operator: fleet.Operator{Name: "ada", Keys: []fleet.PublicKey{key("ada").Public()}, May: []string{"*"}, Created: now.UnixNano()},
			Node:     fleet.Node{ID: self, Name: "host", Key: key("host").Public(), Address: "10.0.0.1:7790", AddressEpoch: uint32(now.Unix()), Enrolled: now.UnixNano()},
		})})
		v.apply(&entry.Features{Stamp: now.UnixNano(), Level: entry.MinLevel})
		v.define(fleet.WindowType, hourly)
		test(t, v, New(v, nil))
	})
}

func lead(t *testing.T, s *Scheduler, d time.Duration) {
	ctx, cancel := context.WithTimeout(t.Context(), d)
	defer cancel()
	s.Lead(ctx)
}

func TestDueJobsFollowTheClockAndTheState(t *testing.T) {
	simulate(t, func(t *testing.T, v *voter, s *Scheduler) {
		due, outdated, midnight := dueTimes{}, outdatedAssociations{}, time.Now()
		check := func(name string, at, wantWait time.Duration, want ...job) {
			store := v.fsm.Store().Snapshot()
			got, wait := due.jobs(store, midnight.Add(at))
			changed, _ := outdated.jobs(store, midnight.Add(at))
			if got = append(got, changed...); !slices.Equal(got, want) || wait != wantWait {
				t.Errorf("%s: got %+v and a wait of %s, want %+v and %s", name, got, wait, want, wantWait)
			}
		}
		check("idle", 0, idleCheck)
		check("almost due", time.Hour-time.Second, time.Second)
		check("due", time.Hour, idleCheck, job{window: "x"})
		check("still due", time.Hour, idleCheck, job{window: "x"})
		check("clock set back", 20*time.Minute, idleCheck)
		v.define(fleet.WindowType, strings.Replace(hourly, "cron(0", "cron(15", 1))
		check("rescheduled", 20*time.Minute, idleCheck, job{window: "x"})
		v.define(fleet.WindowType, "")
		check("removed", time.Hour, idleCheck)
		v.define(fleet.AssociationType, association)
		check("new association", time.Hour, idleCheck, job{association: "x"})
		lead(t, s, time.Second)
		check("rollout started", time.Hour, idleCheck, job{execution: v.fsm.Store().Rollouts("x").Open.ID})
	})
}

func TestNewLeaderStartsARunOnce(t *testing.T) {
	for name, c := range map[string]struct {
		offline  bool
		at, term time.Duration
		want     int
	}{
		"not due":                       {false, 0, time.Minute, 0},
		"due":                           {false, time.Hour, time.Second, 1},
		"offline host may still report": {true, time.Hour, 59 * time.Second, 0},
		"offline host is skipped":       {true, time.Hour, 2 * time.Minute, 1},
	} {
		simulate(t, func(t *testing.T, v *voter, s *Scheduler) {
			v.offline = c.offline
			time.Sleep(c.at)
			lead(t, s, c.term)
			lead(t, New(v, nil), c.term)
			if got := len(v.fsm.Store().Executions()); got != c.want {
				t.Errorf("%s: got %d runs, want %d", name, got, c.want)
			}
		})
	}
}

func TestWarnings(t *testing.T) {
	simulate(t, func(t *testing.T, v *voter, s *Scheduler) {
		check := func(name string, want ...string) {
			if got := s.FleetWarnings(); !slices.EqualFunc(got, want, func(w fleet.Warning, code string) bool { return w.Code == code }) {
				t.Errorf("%s: got %v, want %v", name, got, want)
			}
		}
		time.Sleep(time.Hour)
		check("just due")
		time.Sleep(45 * time.Minute)
		check("no leader", "WindowStuck")
		lead(t, s, time.Second)
		check("leader after the cutoff", "WindowMissed")
		v.offline = true
		lead(t, s, time.Hour)
		check("host offline in one run")
		lead(t, s, time.Hour)
		check("host offline in two runs", "HostsMissWindow")
		v.define(fleet.WindowType, "")
		check("window removed")
		s.obstacles[job{association: "x"}] = obstacle{since: time.Now(), err: engine.ErrWaiting}
		s.obstacles[job{execution: "e"}] = obstacle{since: time.Now(), err: errSettling}
		check("brief obstacles")
		time.Sleep(stuckAfter)
		check("lasting obstacles", "RolloutWaiting")
	})
}

func TestPausedAutomationIsNotStuck(t *testing.T) {
	simulate(t, func(t *testing.T, v *voter, s *Scheduler) {
		txn := v.fsm.Store().Write()
		txn.PutCondition(&state.Condition{Key: state.AutomationCondition, Value: state.AutomationPaused, Since: time.Now().UnixNano()})
		txn.Commit()
		if lead(t, s, 65*time.Minute); len(s.FleetWarnings())+len(v.fsm.Store().Executions()) > 0 {
			t.Errorf("warnings %v, runs %v", s.FleetWarnings(), v.fsm.Store().Executions())
		}
	})
}

func TestSign(t *testing.T) {
	const skew = cosign.Freshness + time.Second
	for name, c := range map[string]struct {
		early       time.Duration // before the window, by the voter's clock
		wall, stamp time.Duration // how far the leader is ahead
		entries     uint64        // log entries that the voter lacks
		refusal     fleet.Kind
	}{
		"due":                     {},
		"waits for its own clock": {early: maxWait, wall: maxWait},
		"due only for the leader": {early: maxWait + time.Second, wall: maxWait + time.Second, refusal: fleet.Conflict},
		"not due":                 {early: time.Second, refusal: fleet.Conflict},
		"wall clock ahead":        {wall: skew, refusal: fleet.Expired},
		"fleet time behind":       {stamp: -skew, refusal: fleet.Expired},
		"log not applied":         {entries: 1, refusal: fleet.Unavailable},
	} {
		simulate(t, func(t *testing.T, v *voter, s *Scheduler) {
			time.Sleep(time.Hour - c.early)
			ctx, cancel := context.WithTimeout(t.Context(), time.Minute)
			defer cancel()
			now := time.Now()
			resp, err := s.Sign(ctx, identity.Peer{}, &rpc.DeriveRequest{
				Window: "x", Index: v.fsm.Applied() + c.entries, Time: now.Add(c.wall).UnixNano(), Stamp: now.Add(c.stamp).UnixNano(),
			})
			if fleet.KindOf(err) != c.refusal || (resp != nil) != (c.refusal == fleet.Other) {
				t.Errorf("%s: got %v, %v; want refusal %v", name, resp, err, c.refusal)
			}
			if resp != nil && time.Since(now) != c.early {
				t.Errorf("%s: signed after %s, want %s", name, time.Since(now), c.early)
			}
		})
	}
}

func TestLeaderNeedsASecondSignatureOfTheSameRecord(t *testing.T) {
	for record, want := range map[string]bool{"same": true, "different": false} {
		var network rpctest.Net
		network.Serve(t, "b", func(s *rpc.Server) {
			rpc.MethodDerive.Handle(s, func(context.Context, identity.Peer, *rpc.DeriveRequest) (*rpc.DeriveResponse, error) {
				return sign(key("b"), &entry.Derive{Record: []byte(record)}), nil
			})
		})
		s := New(&voter{fsm: raftfsm.New(""), client: network.Client(t, identity.Peer{Node: self, Role: fleet.RoleQuorum})}, nil)
		trust := &identity.Trust{K: 2, Voters: []identity.TrustVoter{{Node: self, Key: key("quorum").Public()}, {Node: "b", Key: key("b").Public()}, {Node: "offline"}}}
		e := &entry.Derive{Record: []byte("same")}
		if err := s.collectSignatures(t.Context(), trust, e, &rpc.DeriveRequest{Window: "x"}); (err == nil) != want || (len(e.Signatures) == 2) != want {
			t.Errorf("%s record: got %d signatures, %v; want success %t", record, len(e.Signatures), err, want)
		}
	}
}
