package hosts

import (
	"bytes"
	"io"
	"net/netip"
	"os"
	"strings"
	"testing"
	"testing/synctest"
	"time"

	"fleet/node"
	"fleet/node/api/client"
	"fleet/node/document"
	"fleet/node/fleet"
	"fleet/node/lib/testcheck"
	"fleet/node/peer/rpc"
	"fleet/node/protocol/upgradeorder"
	"fleet/node/sim"
	"fleet/node/ssm"
)

// uploadBinary uploads a binary to n1.
func uploadBinary(f *sim.Fleet, content []byte) (upgradeorder.Program, error) {
	n1 := netip.AddrPortFrom(f.Hosts["n1"].Addr(), sim.Port).String()
	c, err := client.Open(f.T.Context(), f.Credential, client.Options{Dial: f.OperatorHost.DialContext, Addresses: []string{n1}})
	testcheck.NoError(f.T, err)
	defer c.Close()

	p := upgradeorder.Program{Platform: upgradeorder.ThisPlatform(), Digest: fleet.Sum(content), Size: int64(len(content))}
	open := func() (io.ReadCloser, error) { return io.NopCloser(bytes.NewReader(content)), nil }
	return p, c.PutProgram(f.T.Context(), p.Digest, p.Size, open)
}

// A binary larger than any output reaches two voters and is installed on a host.
func TestLargeBinary(t *testing.T) {
	testcheck.Long(t)
	t.Parallel()
	synctest.Test(t, func(t *testing.T) {
		f := sim.New(t, 3, 1)
		defer f.StopAll()
		service := installServices(f)["n4"]
		host, content := f.Nodes["n4"], append([]byte("2.0.0"), bytes.Repeat([]byte{' '}, rpc.MaxBlob)...)

		f.Await(10*time.Minute, "n1 knows the host", func() bool { return f.Nodes["n1"].CommittedState().Node(host.ID()) != nil })
		head := rpc.BlobHead{Digest: fleet.Sum(content), Size: int64(len(content))}
		for _, body := range [][]byte{content, nil} { // the declared size alone must cause the rejection
			_, err := rpc.MethodPutBlob.Call(t.Context(), host.RPC(), rpc.QuorumHost(f.Nodes["n1"].ID()), head, bytes.NewReader(body))
			if fleet.KindOf(err) != fleet.TooLarge {
				t.Fatalf("uploading %d bytes of it as output: got %v, want TooLarge", len(body), err)
			}
		}

		p, err := uploadBinary(f, content)
		testcheck.NoError(t, err)
		c := f.Client()
		defer c.Close()
		builtin, _, _ := document.Builtin(upgradeorder.Document)
		f.CallWith(c, "SendCommand", ssm.SendCommandRequest{
			DocumentName: upgradeorder.Document, DocumentHash: fleet.Sum(builtin).String(), DocumentHashType: "Sha256",
			InstanceIds: []string{string(host.ID())},
			Parameters:  upgradeorder.Order{Programs: []upgradeorder.Program{p}, Healthy: 20 * time.Second}.Parameters(),
		}, &ssm.SendCommandResult{})

		select {
		case <-host.Restart():
		case <-time.After(time.Minute):
			t.Fatal("the host did not restart within a minute, want it to install the binary")
		}
		if got, err := os.ReadFile(service.Program()); !bytes.Equal(got, content) {
			t.Errorf("installed %d bytes, want %d: %v", len(got), len(content), err)
		}
		<-service.guard
	})
}

// An upload that two voters cannot store fails without retries, and again when repeated.
func TestBinaryOverDiskBudget(t *testing.T) {
	testcheck.Long(t)
	t.Parallel()
	for want, roomy := range map[string]string{"has no room for a binary": "", "no second voter can store": "n1"} {
		synctest.Test(t, func(t *testing.T) {
			f := sim.NewWith(t, 3, 0, sim.Options{Configure: func(name string, c *node.Config) {
				if name != roomy {
					c.DiskBudget = 1 << 20
				}
			}})
			defer f.StopAll()

			for range 2 {
				began := time.Now()
				_, err := uploadBinary(f, make([]byte, 2<<20))
				if err == nil || !strings.Contains(err.Error(), want) {
					t.Errorf("the upload returned %v, want %q", err, want)
				}
				if hint := fleet.HintOf(err); !strings.Contains(hint, "disk-budget") {
					t.Errorf("the hint is %q, want it to name disk-budget", hint)
				}
				if took := time.Since(began); took > 10*time.Second {
					t.Errorf("the upload failed after %s, want within 10s", took)
				}
			}
		})
	}
}
