package statemanager

import (
	"context"
	"fmt"
	"io"
	"log/slog"
	"net"
	"path/filepath"
	"slices"
	"strings"
	"sync"
	"sync/atomic"
	"testing"
	"testing/synctest"
	"time"

	"fleet/node/command/runcmd"
	"fleet/node/feature/drain"
	"fleet/node/feature/inventory"
	"fleet/node/fleet"
	"fleet/node/identity"
	"fleet/node/lib/mask"
	"fleet/node/lib/memnet"
	"fleet/node/lib/testcheck"
	"fleet/node/peer/rpc"
	"fleet/node/spec/association"
)

const (
	testHost  fleet.NodeID = "mi-00000000000000001"
	testFleet fleet.ID     = "test"
)

var testVoters = []fleet.NodeID{"mi-00000000000000011", "mi-00000000000000012", "mi-00000000000000013"}

// world fakes the host, runner, inventory and voters of a real Reconciler, in virtual time. A
// run prints its document.
type world struct {
	*Reconciler
	t      *testing.T
	dir    string
	client *rpc.Client
	stop   func()
	member context.Context //nolint:containedctx // it is the result of InFleet
	leave  func()
	skew   atomic.Int64 // added to the host's clock
	leap   atomic.Int64 // added to fleet time

	guard   sync.Mutex // guards what follows
	lists   map[fleet.NodeID]*association.List
	jobs    map[fleet.Digest][]byte
	takes   time.Duration
	halted  bool
	started []string // documents
	resumed int
	reports int

	leaderSays rpc.DrainBeginResponse

	slotWait     string // the leader's answer to requests for a slot
	slotError    error  // replaces that answer
	slotRequests []rpc.GoBackRequest
}

func inWorld(t *testing.T, test func(w *world)) {
	t.Helper()
	synctest.Test(t, func(t *testing.T) {
		w := &world{t: t, dir: t.TempDir(), lists: map[fleet.NodeID]*association.List{}, jobs: map[fleet.Digest][]byte{}, takes: time.Second}
		network := memnet.New(1)
		ctx, cancel := context.WithCancel(t.Context())
		w.member, w.leave = context.WithCancel(ctx)
		var servers sync.WaitGroup
		for i, voter := range testVoters {
			l, err := network.Host(fmt.Sprint("10.0.0.", i+1)).Listen("tcp", 1)
			testcheck.NoError(t, err)
			servers.Go(func() { _ = w.voter(voter).Serve(ctx, l) })
		}
		own := network.Host("10.0.1.1")
		w.client = rpc.NewClient(func(ctx context.Context, voter fleet.NodeID, _ fleet.Role) (net.Conn, error) {
			return own.DialContext(ctx, "tcp", fmt.Sprintf("10.0.0.%d:1", slices.Index(testVoters, voter)+1))
		})
		w.start()
		defer func() {
			w.stop()
			cancel()
			_ = w.client.Close()
			servers.Wait()
			network.Close()
			time.Sleep(time.Minute) // for the timers of net/http
		}()
		test(w)
	})
}

func (w *world) voter(id fleet.NodeID) *rpc.Server {
	s := rpc.NewServer(w.Log(""), rpc.Methods, func(net.Conn) (identity.Peer, bool) {
		return identity.Peer{Node: testHost, Role: fleet.RoleAgent}, true
	})
	rpc.MethodAssignments.Handle(s, rpc.IgnorePeer(func(context.Context, *rpc.Empty) (*rpc.AssignmentsResponse, error) {
		w.guard.Lock()
		defer w.guard.Unlock()
		if w.lists[id] == nil {
			return nil, fleet.Errorf(fleet.NoQuorum, "no leader")
		}
		return &rpc.AssignmentsResponse{List: w.lists[id].Encode(), Applied: 100}, nil
	}))
	rpc.MethodOwnRecord.Handle(s, rpc.IgnorePeer(func(context.Context, *rpc.Empty) (*rpc.OwnRecord, error) {
		w.guard.Lock()
		defer w.guard.Unlock()
		if w.lists[id] == nil {
			return nil, fleet.Errorf(fleet.NoQuorum, "no leader")
		}
		return &rpc.OwnRecord{Epoch: 1, Index: w.lists[id].Labels, Name: fmt.Sprint("web", w.lists[id].Labels)}, nil
	}))
	rpc.MethodDrainBegin.Handle(s, rpc.IgnorePeer(func(_ context.Context, req *rpc.DrainBeginRequest) (*rpc.DrainBeginResponse, error) {
		if req.Held {
			return new(rpc.DrainBeginResponse), nil // no runbook has locked the host
		}
		w.guard.Lock()
		defer w.guard.Unlock()
		return new(w.leaderSays), nil
	}))
	rpc.MethodGoBack.Handle(s, rpc.IgnorePeer(func(_ context.Context, req *rpc.GoBackRequest) (*rpc.GoBackResponse, error) {
		w.guard.Lock()
		defer w.guard.Unlock()
		w.slotRequests = append(w.slotRequests, *req)
		return &rpc.GoBackResponse{Wait: w.slotWait}, w.slotError
	}))
	rpc.MethodJobs.Handle(s, rpc.IgnorePeer(func(_ context.Context, req *rpc.JobsRequest) (*rpc.JobsResponse, error) {
		w.guard.Lock()
		defer w.guard.Unlock()
		return &rpc.JobsResponse{Jobs: [][]byte{w.jobs[req.Digests[0]]}}, nil
	}))
	return s
}

func (w *world) start() {
	w.Reconciler = New(w, w, drain.New(w))
	w.hookRunner = func(io.Writer, *mask.Set) drain.Scripts { return fakeScripts{w} }
	ctx, cancel := context.WithCancel(w.t.Context())
	ended := make(chan error)
	go func() { ended <- w.Run(ctx) }()
	w.stop = func() {
		cancel()
		testcheck.NoError(w.t, <-ended)
	}
}

func (w *world) with(change func()) {
	synctest.Wait()
	w.guard.Lock()
	defer w.guard.Unlock()
	change()
}

// assignment returns an assignment whose revision is the start of its document.
func (w *world) assignment(name, document, schedule string) association.Assignment {
	job := association.Job{Document: []byte(document)}.Encode()
	w.with(func() { w.jobs[fleet.Sum(job)] = job })
	return association.Assignment{Name: name, Version: 1, Revision: document[:1], Schedule: association.Schedule{Expression: schedule}, Job: fleet.Sum(job)}
}

func listOf(all ...association.Assignment) *association.List {
	return &association.List{Fleet: testFleet, Node: testHost, Epoch: 1, Changed: time.Now().UnixNano(), Assignments: all}
}

// serve makes voters return a list, or an error if it is nil.
func (w *world) serve(l *association.List, voters ...fleet.NodeID) {
	w.with(func() {
		for _, v := range voters {
			w.lists[v] = l
		}
	})
}

// assign gives the host a list from all voters, and time for the first runs.
func (w *world) assign(all ...association.Assignment) {
	l := listOf(all...)
	w.serve(l, testVoters...)
	w.ObserveDigest(testVoters[0], new(l.Digest()))
	time.Sleep(20 * time.Second)
}

func (w *world) expectStarted(when string, want ...string) {
	w.t.Helper()
	w.with(func() {
		if !slices.Equal(w.started, want) {
			w.t.Errorf("%s: started %q, want %q", when, w.started, want)
		}
		w.started = nil
	})
}

func (w *world) RunLocal(ctx context.Context, l runcmd.Local) error {
	if !l.Resume {
		if err := l.Starting(); err != nil {
			return err
		}
	}
	if l.Hooks != nil && !l.Resume {
		if strings.HasSuffix(string(l.Document), "in sync") {
			endLocal(ctx, l, runcmd.Outcome{State: fleet.Success})
			return nil
		}
		if err := l.Hooks.Before(ctx); err != nil {
			endLocal(ctx, l, runcmd.Outcome{State: fleet.Undeliverable, Reason: err.Error()})
			return nil
		}
	}

	w.guard.Lock()
	if l.Resume {
		w.resumed++
	} else {
		w.started = append(w.started, string(l.Document))
	}
	takes := w.takes
	w.guard.Unlock()
	select {
	case <-ctx.Done():
	case <-time.After(takes):
		_, _ = l.Stdout.Write(l.Document)
		endLocal(ctx, l, runcmd.Outcome{State: fleet.Success})
	}
	return nil
}

func endLocal(ctx context.Context, l runcmd.Local, o runcmd.Outcome) {
	if l.Hooks != nil {
		if err := l.Hooks.After(ctx, o); err != nil {
			o = runcmd.Outcome{State: fleet.Failed, Reason: err.Error()}
		}
	}
	l.Done(o)
}

func (w *world) Refresh(...string) {
	w.guard.Lock()
	defer w.guard.Unlock()
	w.reports++
}

func (w *world) Halted() bool {
	w.guard.Lock()
	defer w.guard.Unlock()
	return w.halted
}

func (w *world) RPC() *rpc.Client           { return w.client }
func (w *world) File(name string) string    { return filepath.Join(w.dir, name) }
func (w *world) InFleet() context.Context   { return w.member }
func (w *world) Left() bool                 { return w.member.Err() != nil }
func (w *world) Runner() Runner             { return w }
func (*world) ID() fleet.NodeID             { return testHost }
func (*world) Fleet() fleet.ID              { return testFleet }
func (*world) Trust() *identity.Trust       { return &identity.Trust{K: 2} }
func (*world) Voters() []fleet.NodeID       { return testVoters }
func (w *world) Now() time.Time             { return time.Now().Add(time.Duration(w.skew.Load())) }
func (*world) Log(string) *slog.Logger      { return slog.New(slog.DiscardHandler) }
func (*world) SweepLocal([]fleet.CommandID) {}
func (*world) Add(inventory.Collector)      {}

func (*world) Pending(fleet.CommandID) (waiting string, pending bool) { return "", false }

func (w *world) FleetTime() (time.Time, bool) {
	return time.Now().Add(time.Duration(w.leap.Load())), true
}

func (w *world) Running(command fleet.CommandID) bool {
	_, pending := w.Pending(command)
	return pending
}
