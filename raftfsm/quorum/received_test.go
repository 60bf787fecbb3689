package quorum

import (
	"context"
	"errors"
	"io"
	"log/slog"
	"net"
	"os"
	"path/filepath"
	"strings"
	"testing"
	"time"

	"github.com/hashicorp/raft"

	"fleet/node/fleet"
	"fleet/node/lib/memnet"
	"fleet/node/lib/testcheck"
	"fleet/raftfsm"
)

// forwardOnly rejects a snapshot that is older than its state. Like raftfsm.FSM,
// it accepts the same snapshot when it is empty.
type forwardOnly struct {
	*registers
	restoring func()
}

func (f *forwardOnly) Restore(in io.ReadCloser) error {
	if f.restoring != nil {
		f.restoring()
	}
	next := newRegisters()
	if err := next.Restore(in); err != nil {
		return err
	}
	if next.get("version") < f.get("version") {
		return errors.New("older than the known state")
	}
	f.mu.Lock()
	defer f.mu.Unlock()
	f.values, f.applied = next.values, next.applied
	return nil
}

// A snapshot from the leader that the state machine rejects must not stay on disk, even after a crash.
// At the next start, the empty state machine would accept it.
func TestReceivedSnapshot(t *testing.T) {
	simulate(t, "is stored only if Restore accepts it", func(t *testing.T) {
		network := memnet.New(1)
		defer network.Close()
		voter, leader := network.Host("10.0.0.1"), network.Host("10.0.0.2")
		self, log := nodeID(1), slog.New(slog.DiscardHandler)
		config := func(host *memnet.Host) Config {
			l, err := host.Listen("tcp", raftPort)
			testcheck.NoError(t, err)
			return Config{Self: self, Listener: l, Timing: DefaultTiming, Logger: log, Fatal: func(err error) { t.Error(err) },
				Dial: func(ctx context.Context, _ fleet.NodeID) (net.Conn, error) {
					return host.DialContext(ctx, "tcp", "10.0.0.1:7790")
				}}
		}

		// The test plays the leader.
		sender := raft.NewNetworkTransportWithConfig(&raft.NetworkTransportConfig{
			Stream: newStreamLayer(t.Context(), config(leader)), Timeout: time.Minute, Logger: newRaftLogger(log)})
		defer sender.Close()
		send := func(index uint64, state string) error {
			return sender.InstallSnapshot(raft.ServerID(self), raft.ServerAddress(self), &raft.InstallSnapshotRequest{
				RPCHeader:       raft.RPCHeader{ProtocolVersion: raft.ProtocolVersionMax, ID: []byte(nodeID(2)), Addr: []byte(nodeID(2))},
				SnapshotVersion: raft.SnapshotVersionMax, Term: 1, LastLogIndex: index, LastLogTerm: 1, Size: int64(len(state)),
				Configuration: raft.EncodeConfiguration(raft.Configuration{}),
			}, &raft.InstallSnapshotResponse{}, strings.NewReader(state))
		}
		start := func(dir string) (*Quorum, *forwardOnly) {
			cfg, fsm := config(voter), &forwardOnly{registers: newRegisters()}
			cfg.Dir, cfg.FSM = dir, fsm
			q, err := Open(cfg)
			testcheck.NoError(t, err)
			return q, fsm
		}

		dir, crashed := filepath.Join(t.TempDir(), "quorum"), filepath.Join(t.TempDir(), "quorum")
		testcheck.NoError(t, Create(dir, false, self))
		q, fsm := start(dir)
		testcheck.NoError(t, send(10, `{"Values":{"version":"2"}}`))

		fsm.restoring = func() { // what a crash during Restore would leave on disk
			if err := errors.Join(os.RemoveAll(crashed), os.CopyFS(crashed, os.DirFS(dir))); err != nil {
				t.Error(err)
			}
		}
		for i := range uint64(keptSnapshots) { // enough to displace the accepted one
			if err := send(20+i, `{"Values":{"version":"1"}}`); err == nil || !strings.Contains(err.Error(), "older than the known state") {
				t.Errorf("sending an older state: got %v, want it rejected as older", err)
			}
		}
		testcheck.NoError(t, q.Close(t.Context()))

		wantOnlyAccepted := func(when, dir string) {
			files, err := os.ReadDir(filepath.Join(dir, snapshotsDir))
			if err != nil || len(files) != 1 || !strings.HasPrefix(files[0].Name(), "1-10-") {
				t.Errorf("%s: got the snapshots %v, %v; want only that of entry 10", when, files, err)
			}
		}
		wantOnlyAccepted("after the rejection", dir)

		for when, dir := range map[string]string{"after a restart": dir, "after a crash": crashed} {
			q, fsm := start(dir)
			if got := fsm.get("version"); got != "2" {
				t.Errorf("%s: the state has version %q, want 2", when, got)
			}
			testcheck.NoError(t, q.Close(t.Context()))
			wantOnlyAccepted(when, dir)
		}
	})
}

// A host whose snapshot cannot be read does not start, and reports why.
func TestStartFromUnreadableSnapshot(t *testing.T) {
	for snapshot, want := range map[string]string{
		"FLEETFSM\x7f":   "written by a newer release",
		"not a snapshot": "not a snapshot: invalid header",
	} {
		dir, self := filepath.Join(t.TempDir(), "quorum"), nodeID(1)
		testcheck.NoError(t, Create(dir, false, self))
		testcheck.NoError(t, addSnapshot(dir, self, 1, func(w io.Writer) error { _, err := io.WriteString(w, snapshot); return err }))
		network := memnet.New(1)
		l, err := network.Host("10.0.0.1").Listen("tcp", raftPort)
		testcheck.NoError(t, err)

		_, err = Open(Config{Dir: dir, Self: self, FSM: raftfsm.New(""), Listener: l, Logger: slog.New(slog.DiscardHandler)})
		if err == nil || !strings.Contains(err.Error(), want) {
			t.Errorf("got %v, want %q", err, want)
		}
		network.Close()
	}
}
