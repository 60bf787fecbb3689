package commands

import (
	"context"
	"errors"
	"os"
	"path/filepath"
	"testing"
	"testing/synctest"
	"time"

	"golang.org/x/crypto/ssh"

	"fleet/node"
	"fleet/node/api/client"
	"fleet/node/fleet"
	"fleet/node/identity"
	"fleet/node/lib/testcheck"
	"fleet/node/operator/sessions"
	"fleet/node/sim"
	"fleet/node/system/process"
)

// failCommands simulates logins in which every command fails at once, with exit code 255.
func failCommands(testEnded <-chan struct{}) func(string, *node.Config) {
	return func(_ string, c *node.Config) {
		c.Starter = func(_ context.Context, spec process.Spec) (process.Exit, error) {
			_, err := spec.Stdin.Write([]byte{0})
			err = errors.Join(err, spec.Stdin.Close())
			<-testEnded
			return process.Exit{}, err
		}
	}
}

// execOn makes the calls of "fleet exec", and returns the time until the exit code arrives.
func execOn(f *sim.Fleet, host, cache string, seen *identity.Trust, oneProgram bool) time.Duration {
	t := f.T
	t.Helper()
	ctx, cancel := context.WithCancel(t.Context())
	defer cancel()

	began := time.Now()
	o := sessions.Options{Dial: f.OperatorHost.DialContext, OneProgram: oneProgram}
	opts := client.Options{Dial: o.Dial, SeenTrust: seen.Raw(), KeepTrust: func(fleet.PublicKey, *identity.Trust) {}}
	if oneProgram {
		o.Prepare(ctx, f.Credential, &opts, host, cache)
	}
	api, err := client.Open(ctx, f.Credential, opts)
	testcheck.NoError(t, err)
	defer api.Close()

	s, err := sessions.Open(ctx, api, host, o)
	testcheck.NoError(t, err)
	defer s.Close()
	conn, err := s.Client(ctx, func(error) {})
	testcheck.NoError(t, err)

	remote, err := conn.NewSession()
	testcheck.NoError(t, err)
	testcheck.NoError(t, remote.Setenv("LANG", "C"))
	if exit, ok := errors.AsType[*ssh.ExitError](remote.Run("true")); !ok || exit.ExitStatus() != 255 {
		t.Fatalf("got %v, want the simulated login's exit code", exit)
	}
	return time.Since(began)
}

// TestSessionRoundTrips counts the round trips from the first packet to a command's result, in
// virtual time.
func TestSessionRoundTrips(t *testing.T) {
	testcheck.Long(t)
	t.Parallel()
	const trip = 600 * time.Millisecond
	for _, c := range []struct {
		name               string
		farHost, firewall  bool
		ssh, first, cached int // the most round trips with an SSH client, and in one program without and with a cached address
	}{
		{name: "distant client", ssh: 14, first: 7, cached: 5},
		{name: "distant host", farHost: true, ssh: 10, first: 4, cached: 4},
		{name: "distant client, outbound-only host", firewall: true, ssh: 17, first: 10, cached: 10},
		{name: "distant outbound-only host", farHost: true, firewall: true, ssh: 12, first: 6, cached: 6},
	} {
		t.Run(c.name, func(t *testing.T) {
			synctest.Test(t, func(t *testing.T) {
				f := sim.NewWith(t, 3, 1, sim.Options{Configure: failCommands(t.Context().Done())})
				defer f.StopAll()
				admin := f.Client()
				defer admin.Close()

				seen, cache, far := f.Trust(admin), t.TempDir(), f.OperatorHost
				if c.farHost {
					far = f.Hosts["n4"]
				}
				f.Net.SetLatency(0)
				far.SetDistance(trip / 2)
				f.Hosts["n4"].Firewall(c.firewall)

				for i, want := range []int{c.ssh, c.first, c.cached} {
					time.Sleep(2 * time.Minute) // the fleet adapts to the firewall, and idle connections close
					took := execOn(f, "n4", cache, seen, i > 0)
					t.Logf("session %d: %.2f round trips", i+1, took.Seconds()/trip.Seconds())
					if got := int(took.Round(trip) / trip); got > want {
						t.Errorf("session %d took %d round trips, want at most %d", i+1, got, want)
					}
				}
			})
		})
	}
}

// A cached address is only a hint, even if another host of the fleet answers there.
func TestSessionIgnoresWrongCachedHost(t *testing.T) {
	t.Parallel()
	synctest.Test(t, func(t *testing.T) {
		f := sim.NewWith(t, 1, 1, sim.Options{Configure: failCommands(t.Context().Done())})
		defer f.StopAll()
		admin := f.Client()
		defer admin.Close()

		seen, cache := f.Trust(admin), t.TempDir()
		execOn(f, "n2", cache, seen, true)
		files, err := filepath.Glob(filepath.Join(cache, ".hosts", "*"))
		if err != nil || len(files) != 1 {
			t.Fatalf("the cache has the files %v (%v), want one", files, err)
		}

		n1, n2 := string(f.ID("n1")), string(f.ID("n2"))
		right := n2 + " " + f.Address("n2") + "\n"
		for _, wrong := range []string{n1 + " " + f.Address("n1"), n2 + " " + f.Address("n1"), n2 + " 10.0.7.7:7790", "damaged"} {
			testcheck.NoError(t, os.WriteFile(files[0], []byte(wrong), 0o600))
			execOn(f, "n2", cache, seen, true)
			if got, err := os.ReadFile(files[0]); string(got) != right {
				t.Errorf("after %q, the cache has %q (%v), want %q", wrong, got, err, right)
			}
		}
	})
}

// A client that already knows the voters sends a lookup while it connects, so that its first call
// takes no time. Opening still fails for an unknown operator.
func TestPrefetch(t *testing.T) {
	t.Parallel()
	synctest.Test(t, func(t *testing.T) {
		f := sim.New(t, 1, 0)
		defer f.StopAll()
		admin := f.Client()
		defer admin.Close()
		seen, lookup := f.Trust(admin).Raw(), fleet.DescribeNodesRequest{Nodes: []string{"n1"}, Brief: true}
		opts := client.Options{Dial: f.OperatorHost.DialContext, Prefetch: &lookup, KeepTrust: func(fleet.PublicKey, *identity.Trust) {}}

		for _, known := range []bool{false, true} {
			if known {
				opts.SeenTrust = seen
			}
			api, err := client.Open(t.Context(), f.Credential, opts)
			testcheck.NoError(t, err)

			for call := range 2 {
				var found fleet.DescribeNodesResult
				began := time.Now()
				testcheck.NoError(t, api.CallStale(t.Context(), "DescribeNodes", lookup, &found))
				prefetched, want := time.Since(began) == 0, known && call == 0
				if prefetched != want {
					t.Errorf("known voter: %t, call %d: prefetched is %t, want %t", known, call, prefetched, want)
				}
				if len(found.Nodes) != 1 {
					t.Errorf("known voter: %t, call %d: got %d hosts, want 1", known, call, len(found.Nodes))
				}
			}
			api.Close()
		}

		stranger := f.Credential
		stranger.Operator = "stranger"
		_, err := client.Open(t.Context(), stranger, opts)
		testcheck.Error(t, err, fleet.Unauthenticated, "is not known to the fleet")
	})
}
