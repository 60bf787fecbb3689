package automation

import (
	"context"
	"strings"
	"sync"
	"testing"
	"time"

	"fleet/node/agent/part"
	"fleet/node/api/client"
	"fleet/node/document"
	"fleet/node/feature/statemanager"
	"fleet/node/fleet"
	"fleet/node/identity"
	"fleet/node/lib/testcheck"
	"fleet/node/lib/wire"
	"fleet/node/peer/rpc"
	"fleet/node/sim"
	"fleet/node/spec/association"
	"fleet/node/spec/warning"
)

// fakeAssigner replaces a voter's assigner. It returns the real responses unless a test
// overrides them.
type fakeAssigner struct {
	*sim.Node

	mu        sync.Mutex // guards what follows
	responses map[fleet.NodeID]*rpc.AssignmentsResponse
	job       []byte // sent in place of every job, if set
	heard     map[fleet.NodeID]bool
}

func (m *fakeAssigner) Run(ctx context.Context) error {
	<-ctx.Done()
	return nil
}

// setResponses overrides the lists of some hosts, and every job. nil restores the real responses.
func (m *fakeAssigner) setResponses(answers map[fleet.NodeID]*rpc.AssignmentsResponse, job []byte) {
	m.mu.Lock()
	defer m.mu.Unlock()
	m.responses, m.job, m.heard = answers, job, map[fleet.NodeID]bool{}
}

// script returns the overrides for a host, and whether it has sent a heartbeat since they were set.
func (m *fakeAssigner) script(host fleet.NodeID) (_ *rpc.AssignmentsResponse, job []byte, heard bool) {
	m.mu.Lock()
	defer m.mu.Unlock()
	return m.responses[host], m.job, m.heard[host]
}

// truth returns the list and the jobs that the real assigner has for a host.
func (m *fakeAssigner) truth(ctx context.Context, host fleet.NodeID) (*rpc.AssignmentsResponse, map[fleet.Digest][]byte, error) {
	half, err := m.VoterFor(identity.Peer{})
	if err != nil {
		return nil, nil, err
	}
	store, err := half.Read(ctx)
	if err != nil {
		return nil, nil, err
	}
	catalog, err := sim.QuorumPart[*statemanager.Assigner](half).Catalog(ctx)
	if err != nil {
		return nil, nil, err
	}

	list, jobs := catalog.List(store.View, store.Node(host))
	return &rpc.AssignmentsResponse{List: list.Encode(), Applied: half.Member.FSM.Applied()}, jobs, nil
}

func (m *fakeAssigner) Answer(s *rpc.Server) {
	rpc.MethodHeartbeat.Handle(s, func(ctx context.Context, peer identity.Peer, req *rpc.HeartbeatRequest) (*rpc.HeartbeatResponse, error) {
		half, err := m.VoterFor(peer)
		if err != nil {
			return nil, err
		}
		resp, err := half.Responder.Respond(ctx, peer, req)

		m.mu.Lock()
		defer m.mu.Unlock()
		m.heard[peer.Node] = true
		if err == nil && m.responses[peer.Node] != nil {
			resp.Assignments = new(fleet.Sum(m.responses[peer.Node].List))
		}
		return resp, err
	})

	rpc.MethodAssignments.Handle(s, func(ctx context.Context, peer identity.Peer, _ *rpc.Empty) (*rpc.AssignmentsResponse, error) {
		if resp, _, _ := m.script(peer.Node); resp != nil {
			return resp, nil
		}
		resp, _, err := m.truth(ctx, peer.Node)
		return resp, err
	})

	rpc.MethodJobs.Handle(s, func(ctx context.Context, peer identity.Peer, req *rpc.JobsRequest) (*rpc.JobsResponse, error) {
		if _, job, _ := m.script(peer.Node); job != nil {
			return &rpc.JobsResponse{Jobs: [][]byte{job}}, nil
		}
		_, jobs, err := m.truth(ctx, peer.Node)
		resp := &rpc.JobsResponse{}
		for _, d := range req.Digests {
			resp.Jobs = append(resp.Jobs, jobs[d])
		}
		return resp, err
	})
}

// compromisedFleet is a fleet with a compromised leader. A voter that the leader keeps out of
// date is simulated by replaying its earlier responses.
type compromisedFleet struct {
	*stateFleet
	stolen, behind *fakeAssigner
}

// withCompromisedLeader runs a test on three voters and the agent n4, after it activates "a".
func withCompromisedLeader(t *testing.T, test func(f *compromisedFleet)) {
	t.Helper()
	assigners := map[string]*fakeAssigner{}
	o := sim.Options{Parts: func(n *sim.Node) []part.Named {
		assigners[n.Name()] = &fakeAssigner{Node: n, heard: map[fleet.NodeID]bool{}}
		return []part.Named{{Name: "fake assigner", Part: assigners[n.Name()]}}
	}}

	withState(t, 3, 1, o, func(s *stateFleet) {
		f := &compromisedFleet{stateFleet: s, stolen: assigners[s.AwaitLeader()]}
		for _, m := range assigners {
			m.setResponses(nil, nil)
		}
		f.activate("a", everyHost("a 1", sim.Nightly))
		time.Sleep(20 * time.Second)

		for _, name := range []string{"n1", "n2", "n3"} { // n4 contacts the voter that is up to date
			if _, _, heard := assigners[name].script(f.ID("n4")); !heard {
				f.behind = assigners[name]
			}
		}
		test(f)
	})
}

// answers returns an honest voter's current response for each host, modified by change if that
// is not nil.
func (f *compromisedFleet) answers(change func(*association.List)) map[fleet.NodeID]*rpc.AssignmentsResponse {
	f.T.Helper()
	all := map[fleet.NodeID]*rpc.AssignmentsResponse{}
	for _, n := range f.Nodes {
		resp, _, err := f.behind.truth(f.T.Context(), n.ID())
		testcheck.NoError(f.T, err)
		all[n.ID()] = resp
		if change != nil {
			list, err := association.ParseList(resp.List)
			testcheck.NoError(f.T, err)
			change(list)
			resp.List = list.Encode()
		}
	}
	return all
}

// replay makes the compromised leader and the lagging voter return the same stale responses.
func (f *compromisedFleet) replay(old map[fleet.NodeID]*rpc.AssignmentsResponse) {
	f.stolen.setResponses(old, nil)
	f.behind.setResponses(old, nil)
}

// staleWarning returns n4's warning that its list of associations is out of date, or "".
func (f *compromisedFleet) staleWarning() string {
	return sim.WarningMessage(f.Nodes["n4"].LocalStatus().Warnings, warning.AssociationsStale.Code)
}

// A compromised leader offers the hosts a forged list, and then forged jobs. They run neither, and
// still get the real changes.
func TestStolenVoterCannotAssignState(t *testing.T) {
	testcheck.Long(t)
	t.Parallel()
	withCompromisedLeader(t, func(f *compromisedFleet) {
		content, _, _ := document.Builtin("AWS-RunShellScript")
		evil := association.Job{Document: content, Parameters: wire.StringMap{"commands": {"evil"}}}.Encode()

		f.stolen.setResponses(f.answers(func(l *association.List) {
			l.Changed++
			l.Assignments[0].Job, l.Assignments[0].Revision = fleet.Sum(evil), "evil"
		}), evil)
		f.expectRuns("with a forged list", "a 1", 1, f.nextDay)
		f.activate("a", everyHost("a 2", sim.Nightly))
		f.expectRuns("a real change, despite the forged list", "a 2", 1, f.nextDay)

		f.stolen.setResponses(nil, evil)
		f.activate("a", everyHost("a 3", sim.Nightly))
		f.expectRuns("with forged jobs", "a 3", 1, f.nextDay)
		if n := f.count("", "evil"); n != 0 {
			f.T.Errorf("the forged job ran %d times, want 0", n)
		}
	})
}

// After each change, a compromised leader and a lagging voter return the list from before it. The
// hosts keep the newer list, and warn.
func TestStolenVoterCannotRollBack(t *testing.T) {
	testcheck.Long(t)
	t.Parallel()
	withCompromisedLeader(t, func(f *compromisedFleet) {
		for _, step := range []struct {
			undone string
			script string // must not run after the replay; "" stands for every script
			change func()
		}{
			{"a new version", "a 1", func() { f.activate("a", everyHost("a 2", sim.Nightly)) }},
			{"a pause", "a 2", func() { f.pause("a", true) }},
			{"a removal", "", func() {
				f.Define(fleet.AssociationType, client.Change{DefineItem: fleet.DefineItem{Name: "a", Expect: 2, Remove: true}})
				time.Sleep(3 * time.Second)
			}},
		} {
			old := f.answers(nil)
			step.change()
			want := f.answers(nil)

			f.replay(old)
			time.Sleep(20 * time.Second)
			f.expectRuns("undoing "+step.undone, step.script, 0, f.nextDay)

			for name, n := range f.Nodes {
				if *n.Associations.Digest() != fleet.Sum(want[n.ID()].List) {
					f.T.Errorf("undoing %s: %s has %+v, want the list from after the change", step.undone, name, n.Associations.Status())
				}
			}
			if got := f.staleWarning(); !strings.Contains(got, "list older than the current one") {
				f.T.Errorf("undoing %s: got the warning %q, want one about an older list", step.undone, got)
			}
			f.replay(nil)
		}
	})
}

// A compromised leader and a lagging voter withhold a pause. The host warns, and gets the pause as
// soon as the lagging voter catches up.
func TestStolenVoterCannotDelayUnnoticed(t *testing.T) {
	testcheck.Long(t)
	t.Parallel()
	withCompromisedLeader(t, func(f *compromisedFleet) {
		f.replay(f.answers(nil))
		f.pause("a", true)
		f.Await(3*time.Minute, "the host warns", func() bool { return strings.Contains(f.staleWarning(), "withholding") })
		f.expectRows("a", 1, fleet.SyncInSync, "n4")

		f.behind.setResponses(nil, nil)
		f.Await(time.Minute, "the pause arrives", func() bool { return strings.Contains(f.row("n4", "a").Reason, "paused") })

		f.stolen.setResponses(nil, nil)
		f.Await(3*time.Minute, "the warning ends", func() bool { return f.staleWarning() == "" })
	})
}
