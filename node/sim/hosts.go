package sim

// This file starts and stops single hosts.

import (
	"context"
	"io"
	"log/slog"
	"maps"
	"net"
	"os"
	"path/filepath"
	"strconv"
	"time"

	"fleet/node"
	"fleet/node/agent/part"
	"fleet/node/cluster/enrollment"
	"fleet/node/fleet"
	"fleet/node/lib/failpoint"
	"fleet/node/lib/lifecycle"
	"fleet/node/system/process"
)

// Port is the port on which every host listens.
const Port = 7790

// RestartDelay is RestartSec of the service file, for tests that imitate a service manager.
const RestartDelay = 5 * time.Second

// DataDir returns a host's data directory.
func (f *Fleet) DataDir(name string) string { return filepath.Join(f.Dir, name) }

// Address returns a host's current "ip:port".
func (f *Fleet) Address(name string) string {
	return net.JoinHostPort(f.Hosts[name].Addr().String(), strconv.Itoa(Port))
}

// ID returns a host's node ID, even if the host is not running.
func (f *Fleet) ID(name string) fleet.NodeID {
	f.T.Helper()
	_, info, err := enrollment.OpenDir(f.DataDir(name))
	f.must(err, "read the ID of "+name)
	return info.Node
}

// Running returns a copy of Nodes. Any goroutine may call it.
func (f *Fleet) Running() map[string]*Node {
	f.mu.Lock()
	defer f.mu.Unlock()
	return maps.Clone(f.Nodes)
}

// Start starts the agent of an enrolled host, for the first time or again. It does not wait until
// the host is ready.
func (f *Fleet) Start(name string) {
	f.T.Helper()
	f.must(f.TryStart(name), "start "+name)
}

// TryStart is like Start, but returns the error if the agent rejects its data directory.
func (f *Fleet) TryStart(name string) error {
	f.T.Helper()
	f.revive(name)

	listener, err := f.Hosts[name].Listen("tcp", Port)
	f.must(err, "open the TCP port of "+name)
	packets, err := f.Hosts[name].ListenPacket(Port)
	f.must(err, "open the UDP port of "+name)

	// The option Parts gets the same Node as the test, so that a part can keep it.
	n := &Node{}
	cfg := f.config(name, n)
	cfg.Listener, cfg.Packet = listener, packets
	if f.Configure != nil {
		f.Configure(name, &cfg)
	}

	built, err := node.New(cfg)
	if err != nil {
		listener.Close()
		packets.Close()
		return err
	}
	*n = *Inspect(built)
	f.must(n.Start(f.T.Context()), "start the services of "+name)

	f.mu.Lock()
	defer f.mu.Unlock()
	f.Nodes[name] = n
	return nil
}

// config connects a host to the simulation's network, clock, processes and failpoints.
func (f *Fleet) config(name string, n *Node) node.Config {
	cfg := node.Config{
		DataDir: f.DataDir(name),
		Version: "test",
		Level:   f.Levels[name],
		Direct:  f.Direct,
		Logger:  f.logger(name),
		Dial:    f.Hosts[name].DialContext,
		Now:     f.Clock(name),
		At:      func(p failpoint.Point, id fleet.CommandID) { f.atFailpoint(name, p, id) },
		Sync:    func(file *os.File) error { return f.syncJournal(name, file) },
		Starter: func(ctx context.Context, spec process.Spec) (process.Exit, error) {
			return f.FakeProcess(ctx, name, spec)
		},
	}

	if !f.DetectAddresses {
		cfg.Advertise = f.Address(name)
	}
	if f.Parts != nil {
		cfg.Simulation.Parts = func(unfinished *node.Node) []part.Named {
			*n = *Inspect(unfinished)
			return f.Parts(n)
		}
	}
	return cfg
}

func (f *Fleet) logger(name string) *slog.Logger {
	out, level := io.Discard, slog.LevelWarn
	if os.Getenv("FLEET_TEST_LOG") != "" {
		out, level = f.T.Output(), slog.LevelDebug
	}
	return slog.New(slog.NewTextHandler(out, &slog.HandlerOptions{Level: level})).With("host", name)
}

// AwaitReady waits until a voter has answered a host.
func (f *Fleet) AwaitReady(name string) {
	f.T.Helper()
	n := f.Nodes[name]
	select {
	case <-n.Ready():
	case <-n.Done():
		f.T.Fatalf("%s stopped with the error %v, want it to become ready", name, n.Err())
	case <-time.After(time.Minute):
		f.T.Fatalf("no voter has answered %s for a minute, want it to become ready", name)
	}
}

// Crash stops a host without notifying its peers. TryKill is more exact about what reaches the disk.
func (f *Fleet) Crash(name string) {
	n := f.Nodes[name]
	f.Hosts[name].Down()
	f.Forget(name)

	n.Lifecycle.End(lifecycle.ErrStopped)
	<-n.Done()
	f.Hosts[name].Up()
}

// Forget removes a host from Nodes. Call it after stopping an agent in some other way than Crash.
func (f *Fleet) Forget(name string) {
	f.mu.Lock()
	defer f.mu.Unlock()
	delete(f.Nodes, name)
}
