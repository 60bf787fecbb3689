package automation

import (
	"context"
	"flag"
	"fmt"
	"log/slog"
	"net"
	"path/filepath"
	"slices"
	"sync"
	"sync/atomic"
	"syscall"
	"testing"
	"time"

	"fleet/node/agent/voter"
	"fleet/node/command/runcmd"
	"fleet/node/feature/drain"
	"fleet/node/feature/inventory"
	"fleet/node/feature/statemanager"
	"fleet/node/fleet"
	"fleet/node/identity"
	"fleet/node/lib/sleep"
	"fleet/node/lib/testcheck"
	"fleet/node/peer/rpc"
	"fleet/node/sim"
	"fleet/node/spec/liveness"
	"fleet/node/ssm"
	"fleet/raftfsm/entry"
)

var lightHosts = flag.Int("light-hosts", 10, "hosts in TestUnchangedAssociationsWriteNoLogEntries")

// crowd is many enrolled hosts that run only the associations component. Their heartbeats call
// the voters' handler directly, their other calls use RPC without TLS, and their runs start no
// process.
type crowd struct {
	*sim.Node // a voter that supplies the state common to all hosts

	voters             []*voter.Voter
	beats, runs, sends atomic.Int64
}

// A lightHost is one host of a crowd.
type lightHost struct {
	*crowd
	id     fleet.NodeID
	dir    string
	client *rpc.Client
	keeper *statemanager.Reconciler
}

func (h *lightHost) ID() fleet.NodeID            { return h.id }
func (h *lightHost) RPC() *rpc.Client            { return h.client }
func (h *lightHost) File(name string) string     { return filepath.Join(h.dir, name) }
func (h *lightHost) Runner() statemanager.Runner { return h }
func (h *lightHost) Refresh(...string)           { h.sends.Add(1) }
func (*lightHost) Log(string) *slog.Logger       { return slog.New(slog.DiscardHandler) }
func (*lightHost) Add(inventory.Collector)       {}
func (*lightHost) SweepLocal([]fleet.CommandID)  {}

func (*lightHost) Running(fleet.CommandID) bool                           { return false }
func (*lightHost) Pending(fleet.CommandID) (waiting string, pending bool) { return "", false }

func (h *lightHost) RunLocal(_ context.Context, l runcmd.Local) error {
	err := l.Starting()
	if err == nil {
		h.runs.Add(1)
		l.Done(runcmd.Outcome{State: fleet.Success})
	}
	return err
}

// beat sends one heartbeat to a voter.
func (h *lightHost) beat(ctx context.Context, voter *voter.Voter) {
	trust := h.Trust()
	req := &rpc.HeartbeatRequest{
		Version: "test", TrustVersion: trust.Version, TrustEpoch: trust.Epoch,
		ViewIndex: voter.Member.FSM.Applied(), Boot: "boot", Assignments: h.keeper.Digest(),
		Capabilities: fleet.OwnCapabilities(),
	}
	if resp, err := voter.Responder.Respond(ctx, identity.Peer{Node: h.id, Role: fleet.RoleAgent}, req); err == nil {
		h.beats.Add(1)
		h.keeper.ObserveDigest(voter.ID(), resp.Assignments)
	}
}

// enrolWeb enrolls hosts with the label role=web through the log.
func (f *stateFleet) enrolWeb(n int) (ids []fleet.NodeID) {
	var token identity.JoinToken
	leader := f.Nodes[f.AwaitLeader()].Voter()
	for i := range n {
		if i%1000 == 0 {
			token = f.token(1000, ssm.Tag{Key: "role", Value: "web"})
		}

		key, err := identity.GenerateKey()
		testcheck.NoError(f.T, err)
		request, err := identity.NewJoinRequest(identity.JoinPayload{
			Fleet: f.Credential.Fleet, Activation: token.Activation, Key: key.Public(), Name: fmt.Sprint("web", i),
			Address: fmt.Sprintf("10.1.%d.%d:%d", i/250, i%250+1, sim.Port), Epoch: uint32(f.Now().Unix()),
		}, key, token.Code)
		testcheck.NoError(f.T, err)

		answer, err := leader.Propose(f.T.Context(), &entry.Enrol{Stamp: leader.Stamp().UnixNano(), Request: request})
		testcheck.NoError(f.T, err)
		testcheck.NoError(f.T, answer.Err)
		ids = append(ids, fleet.NodeIDOf(key.Public()))
	}
	return ids
}

// startCrowd runs the associations component of each enrolled host until stop is called.
func (f *stateFleet) startCrowd(ids []fleet.NodeID) (c *crowd, hosts []*lightHost, stop func()) {
	c = &crowd{Node: f.Nodes["n1"]}
	ctx, cancel := context.WithCancel(f.T.Context())
	var wg sync.WaitGroup
	byAddress, listeners := map[string]fleet.NodeID{}, map[fleet.NodeID]string{}

	for i, id := range ids {
		h := &lightHost{crowd: c, id: id, dir: f.DataDir(string(id))}
		machine := f.Net.Host(fmt.Sprintf("10.1.%d.%d", i/250, i%250+1))
		h.client = rpc.NewClient(func(ctx context.Context, voter fleet.NodeID, _ fleet.Role) (net.Conn, error) {
			return machine.DialContext(ctx, "tcp", listeners[voter])
		})
		h.keeper = statemanager.New(h, h, drain.New(h))
		byAddress[machine.Addr().String()] = id
		hosts = append(hosts, h)
	}

	// Each voter serves the crowd on a second port, and identifies a host by its address.
	for name, n := range f.Nodes {
		l, err := f.Hosts[name].Listen("tcp", sim.Port+1)
		testcheck.NoError(f.T, err)
		s := rpc.NewServer(n.Config.Logger, rpc.Methods, func(conn net.Conn) (identity.Peer, bool) {
			address, _, err := net.SplitHostPort(conn.RemoteAddr().String())
			return identity.Peer{Node: byAddress[address], Role: fleet.RoleAgent}, err == nil
		})
		sim.QuorumPart[*statemanager.Assigner](n.Voter()).Answer(s)
		c.voters = append(c.voters, n.Voter())
		listeners[n.ID()] = l.Addr().String()
		wg.Go(func() { _ = s.Serve(ctx, l) })
	}

	// The heartbeats of the hosts are spread evenly over the interval.
	for i, h := range hosts {
		wg.Go(func() { _ = h.keeper.Run(ctx) })
		wg.Go(func() {
			defer h.client.Close()
			offset := liveness.HeartbeatInterval * time.Duration(i) / time.Duration(len(hosts))
			for wait := offset; sleep.For(ctx, wait); wait = liveness.HeartbeatInterval {
				h.beat(ctx, c.voters[i%3])
				h.beat(ctx, c.voters[(i+1)%3])
			}
		})
	}

	return c, hosts, func() {
		cancel()
		wg.Wait()
	}
}

// cpuOf returns the processor time that the whole process uses while work runs.
func cpuOf(t *testing.T, work func()) time.Duration {
	t.Helper()
	var before, after syscall.Rusage
	testcheck.NoError(t, syscall.Getrusage(syscall.RUSAGE_SELF, &before))
	work()
	testcheck.NoError(t, syscall.Getrusage(syscall.RUSAGE_SELF, &after))
	return time.Duration(after.Utime.Nano() + after.Stime.Nano() - before.Utime.Nano() - before.Stime.Nano())
}

// Scheduled runs that change nothing cost the quorum nothing: the log grows no faster with ten
// associations than with none. This is also a benchmark: use -v and -light-hosts.
func TestUnchangedAssociationsWriteNoLogEntries(t *testing.T) {
	testcheck.Longest(t)
	var entries []uint64
	for _, n := range []int{0, 10} {
		withState(t, 3, 0, sim.Options{}, func(f *stateFleet) {
			for i := range n {
				name := fmt.Sprint("a", i)
				f.rollOut(name, func() { f.associate(name, webHosts(name, "rate(2 minutes)")) })
			}
			c, hosts, stop := f.startCrowd(f.enrolWeb(*lightHosts))
			defer stop()
			time.Sleep(30 * time.Second)

			// In two minutes, each host runs each association once.
			fsm := c.voters[0].Member.FSM
			index, beats, runs, sends := fsm.Applied(), c.beats.Load(), c.runs.Load(), c.sends.Load()
			time.Sleep(2 * time.Minute)
			index, beats, runs, sends = fsm.Applied()-index, c.beats.Load()-beats, c.runs.Load()-runs, c.sends.Load()-sends
			entries = append(entries, index)
			if runs != int64(n*len(hosts)) || sends != 0 {
				f.T.Errorf("%d runs and %d inventory reports, want %d and none", runs, sends, n*len(hosts))
			}

			round := cpuOf(f.T, func() {
				for _, h := range slices.Repeat(hosts, 5) {
					h.beat(f.T.Context(), c.voters[0])
				}
			})
			f.T.Logf("%d hosts, %d associations, 2 minutes: %d log entries, %d runs, %d inventory reports, %d heartbeats at %s of CPU",
				len(hosts), n, index, runs, sends, beats, round/time.Duration(5*len(hosts)))
			if n == 0 {
				return
			}

			index, began := fsm.Applied(), time.Now()
			change := cpuOf(f.T, func() {
				f.pause("a0", true)
				f.Await(time.Minute, "all hosts have the new list", func() bool {
					hosts = slices.DeleteFunc(hosts, func(h *lightHost) bool { return h.keeper.Runs("a0").Next == 0 })
					return len(hosts) == 0
				})
			})
			f.T.Logf("a pause reached all hosts in %s, with %d log entries and %s of CPU for voters and hosts",
				time.Since(began), fsm.Applied()-index, change)
		})
	}

	if len(entries) == 2 && entries[1] > entries[0] {
		t.Errorf("got %d log entries with associations, want at most the %d without", entries[1], entries[0])
	}
}
