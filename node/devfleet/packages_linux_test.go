package devfleet

import (
	"cmp"
	"context"
	"crypto/rand"
	"net"
	"os"
	"path/filepath"
	"strconv"
	"strings"
	"sync/atomic"
	"testing"
	"time"

	"fleet/node/api/client"
	"fleet/node/fleet"
	"fleet/node/identity"
	"fleet/node/lib/testcheck"
	"fleet/node/operator/packages"
	"fleet/node/operator/run"
	"fleet/node/operator/stores"
	"fleet/node/operator/targets"
	"fleet/node/spec/distributor/distributortest"
)

type countedConn struct {
	net.Conn
	sent *atomic.Int64
}

func (c countedConn) Write(b []byte) (int, error) {
	n, err := c.Conn.Write(b)
	c.sent.Add(int64(n))
	return n, err
}

// FLEET_PACKAGE_MB=200 runs this test with a package of that size on 21 hosts.
func TestSoftwarePackage(t *testing.T) {
	testcheck.Long(t)
	size, nodes := int64(2e6), 4
	if mb, err := strconv.ParseInt(cmp.Or(os.Getenv("FLEET_PACKAGE_MB"), "0"), 10, 32); err != nil {
		t.Fatal(err)
	} else if mb > 0 {
		size, nodes = mb*1e6, fastNodes+1 // short timeouts do not survive the load
	}
	f, ctx, dir, installed := startFleet(t, nodes, 3), t.Context(), filepath.Join(t.TempDir(), "agent"), t.TempDir()
	var sent atomic.Int64
	dial := func(ctx context.Context, network, address string) (net.Conn, error) {
		conn, err := new(net.Dialer).DialContext(ctx, network, address)
		if err != nil {
			return nil, err
		}
		return countedConn{conn, &sent}, nil
	}
	api, err := client.Open(ctx, f.Credential(), client.Options{Dial: dial, KeepTrust: func(fleet.PublicKey, *identity.Trust) {}})
	testcheck.NoError(t, err)
	defer api.Close()
	hosts, err := targets.Describe(ctx, api, fleet.DescribeNodesRequest{})
	testcheck.NoError(t, err)

	payload, marker := make([]byte, size), installed+`/"$AWS_SSM_INSTANCE_ID"`
	put := func(version, script string, copies int64) {
		t.Helper()
		testcheck.NoError(t, distributortest.Write(dir, version, map[string]string{"payload": string(payload), "install.sh": script, "update.sh": script, "uninstall.sh": "rm " + marker}))
		source, err := packages.Folder(dir)
		testcheck.NoError(t, err)
		sent.Store(0)
		_, _, err = packages.Put(ctx, api, source, stores.Transfer{Dial: dial, Now: time.Now, Progress: func(string) {}})
		testcheck.NoError(t, err)
		if t.Logf("put %s: the client sent %d bytes", version, sent.Load()); sent.Load() < copies*size || sent.Load() > copies*size+size/20+300e3 {
			t.Errorf("want %d copies of %d bytes", copies, size)
		}
	}
	configure := func(action, how, failure, want string) {
		t.Helper()
		start := time.Now()
		sent.Store(0)
		parameters, succeeded := map[string][]string{"name": {"agent"}, "action": {action}, "installationType": {how}}, 0
		_, failures, err := run.Each(ctx, api, hosts, "AWS-ConfigureAWSPackage", parameters, run.Options{MaxErrors: fleet.Unlimited}, func(fleet.CommandID, *fleet.InvocationEvent) error {
			succeeded++
			return nil
		})
		t.Logf("%s (%s): %d of %d hosts succeeded in %s, and the client sent %d bytes %q", action, how, succeeded, nodes, time.Since(start).Round(time.Millisecond), sent.Load(), failures)
		if err != nil || failure == "" && succeeded != nodes || failure != "" && (succeeded != 0 || len(failures) != 1 || !strings.HasSuffix(failures[0], failure)) || sent.Load() > 300e3 {
			t.Fatalf("got %v; want the failure %q", err, failure)
		}
		for _, h := range hosts {
			if got, _ := os.ReadFile(filepath.Join(installed, string(h.InstanceId))); string(got) != want {
				t.Fatalf("%s has %q, want %q", h.Name, got, want)
			}
		}
	}
	records := func(text string) string {
		return "[ $(wc -c <payload) = " + strconv.FormatInt(size, 10) + " ] && printf " + text + " >>" + marker
	}
	const reinstall, inPlace = "Uninstall and reinstall", "In-place update"

	rand.Read(payload)
	put("1.0", records("one"), 1)
	put("1.0", records("one"), 0)
	put("1.0.1", records("one"), 0)
	configure("Install", reinstall, "", "one")
	configure("Install", reinstall, "", "one")
	rand.Read(payload)
	put("2.0", records("two"), 1)
	configure("Install", inPlace, "", "onetwo")
	rand.Read(payload)
	put("3.0", records("three")+"; exit 5", 1)
	configure("Install", reinstall, "install.sh of agent 3.0: exit code 5; rolled back to 2.0", "two")
	configure("Uninstall", reinstall, "", "")
}
