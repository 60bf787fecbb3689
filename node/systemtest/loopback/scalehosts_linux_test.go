package loopback

import (
	"bufio"
	"cmp"
	"context"
	"encoding/json"
	"fmt"
	"log/slog"
	"net"
	"os"
	"path/filepath"
	"runtime"
	"runtime/debug"
	"testing"
	"time"

	"golang.org/x/sync/errgroup"

	"fleet/node"
	"fleet/node/cluster/enrollment"
	"fleet/node/fleet"
	"fleet/node/identity"
	"fleet/node/lib/testcheck"
	"fleet/node/system/process"
	"fleet/node/transport"
)

// A hostGroup is the lightweight hosts of one process.
type hostGroup struct {
	Dir, TokenFile, Version string
	First, Count            int
}

const (
	hostGroupVariable = "FLEET_TEST_HOST_GROUP"
	hostsPerGroup     = 1000 // each has about ten open files
	joinsAtOnce       = 32
)

// TestServeHostGroup runs lightweight hosts for BenchmarkScale until its stdin ends.
func TestServeHostGroup(t *testing.T) {
	if os.Getenv(hostGroupVariable) == "" {
		t.Skip("run by: make bench-scale")
	}

	var g hostGroup
	testcheck.NoError(t, json.Unmarshal([]byte(os.Getenv(hostGroupVariable)), &g))
	text, err := os.ReadFile(g.TokenFile)
	testcheck.NoError(t, err)
	token, err := identity.ParseJoinToken(string(text))
	testcheck.NoError(t, err)

	// One host starts before the others, because they share its host list.
	debug.SetGCPercent(200)
	var packer reportPacker
	first, err := g.start(t.Context(), g.First, token, nil, &packer)
	testcheck.NoError(t, err)
	joins, ctx := errgroup.WithContext(t.Context())
	joins.SetLimit(joinsAtOnce)
	for i := 1; i < g.Count; i++ {
		joins.Go(func() error {
			_, err := g.start(ctx, g.First+i, token, first, &packer)
			return err
		})
	}
	testcheck.NoError(t, joins.Wait())

	// A GC stalls a thousand hosts at once, so the benchmark triggers each one with a line on stdin.
	debug.SetGCPercent(-1)
	debug.SetMemoryLimit(1600 << 20)
	for requests := bufio.NewScanner(os.Stdin); requests.Scan(); {
		runtime.GC()
		fmt.Println("ready")
	}
}

// start enrolls a host from its own loopback address, and waits for its first heartbeat.
func (g *hostGroup) start(
	ctx context.Context, i int, token identity.JoinToken, first *node.Node, packer *reportPacker,
) (*node.Node, error) {
	name, ip := fmt.Sprintf("host%05d", i), net.IPv4(127, 39, byte(1+i/250), byte(1+i%250))
	tcp, udp, err := transport.Listen(net.JoinHostPort(ip.String(), "0"))
	if err != nil {
		return nil, err
	}

	dir, address := filepath.Join(g.Dir, name), tcp.Addr().String()
	dial := (&net.Dialer{LocalAddr: &net.TCPAddr{IP: ip}}).DialContext
	_, err = enrollment.Join(ctx, enrollment.JoinOptions{DataDir: dir, Token: token, NodeName: name, Advertise: address, Dial: dial})
	if err != nil {
		return nil, err
	}

	n, err := newLightHost(first, node.Config{
		DataDir: dir, Advertise: address, Listener: tcp, Packet: udp, Dial: dial, Version: g.Version,
		Logger: slog.New(slog.NewTextHandler(os.Stderr, &slog.HandlerOptions{Level: slog.LevelWarn})),
		Starter: func(ctx context.Context, spec process.Spec) (process.Exit, error) {
			if _, err := fmt.Fprintln(spec.Stdout, "answer of", name); err != nil {
				return process.Exit{}, err
			}
			return noop(ctx, spec)
		},
	})
	if err != nil {
		return nil, err
	}
	report, contents, err := packer.pack(n.Fleet(), &simulatedHost{n: i, name: name, id: n.ID()})
	if err != nil {
		return nil, err
	}

	time.Sleep(200 * time.Millisecond) // as long as a service takes to start; the followers learn of the host meanwhile
	startLightHost(n, cmp.Or(first, n), report, contents)
	select {
	case <-n.Ready():
		return n, nil
	case <-time.After(time.Minute):
		return nil, fleet.Errorf(fleet.Unavailable, "no voter answered a heartbeat of %s", name)
	}
}
