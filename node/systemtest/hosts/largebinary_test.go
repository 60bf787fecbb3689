package node

import (
	"bytes"
	"io"
	"net/netip"
	"os"
	"strings"
	"testing"
	"testing/synctest"
	"time"

	"fleet/node/api/client"
	"fleet/node/document"
	"fleet/node/fleet"
	"fleet/node/lib/testcheck"
	"fleet/node/peer/rpc"
	"fleet/node/protocol/upgradeorder"
	"fleet/node/ssm"
)

// uploadBinary uploads a binary to n1.
func (b *simulation) uploadBinary(content []byte) (upgradeorder.Program, error) {
	n1 := netip.AddrPortFrom(b.hosts["n1"].Addr(), simulationPort).String()
	c, err := client.Open(b.t.Context(), b.cred, client.Options{Dial: b.host.DialContext, Addresses: []string{n1}})
	if err != nil {
		b.t.Fatal(err)
	}
	defer c.Close()
	p := upgradeorder.Program{Platform: upgradeorder.ThisPlatform(), Digest: fleet.Sum(content), Size: int64(len(content))}
	return p, c.PutProgram(b.t.Context(), p.Digest, p.Size, func() (io.ReadCloser, error) { return io.NopCloser(bytes.NewReader(content)), nil })
}

// A binary larger than any output reaches two voters and is installed on a host.
func TestLargeBinary(t *testing.T) {
	testcheck.Long(t)
	t.Parallel()
	synctest.Test(t, func(t *testing.T) {
		b := newSimulation(t, 3, 1)
		defer b.stopAll()
		service := b.installed()["n4"]
		host, content := b.nodes["n4"], append([]byte("2.0.0"), bytes.Repeat([]byte{' '}, rpc.MaxBlob)...)

		b.until("n1 knows the host", func() bool { return b.nodes["n1"].CommittedState().Node(host.ID()) != nil })
		head := rpc.BlobHead{Digest: fleet.Sum(content), Size: int64(len(content))}
		for _, body := range [][]byte{content, nil} { // the declared size alone must cause the rejection
			_, err := rpc.MethodPutBlob.Call(t.Context(), host.rpc, rpc.QuorumHost(b.nodes["n1"].ID()), head, bytes.NewReader(body))
			if fleet.KindOf(err) != fleet.TooLarge {
				t.Fatalf("uploading %d bytes of it as output: got %v, want TooLarge", len(body), err)
			}
		}

		p, err := b.uploadBinary(content)
		if err != nil {
			t.Fatal(err)
		}
		c := b.client()
		defer c.Close()
		builtin, _, _ := document.Builtin(upgradeorder.Document)
		b.mustCall(c, "SendCommand", ssm.SendCommandRequest{
			DocumentName: upgradeorder.Document, DocumentHash: fleet.Sum(builtin).String(), DocumentHashType: "Sha256", InstanceIds: []string{string(host.ID())},
			Parameters: upgradeorder.Order{Programs: []upgradeorder.Program{p}, Healthy: 20 * time.Second}.Parameters(),
		}, &ssm.SendCommandResult{})
		select {
		case <-host.Restart():
		case <-time.After(time.Minute):
			t.Fatal("the host did not install the binary")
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
			b := newSimulationWith(t, 3, 0, simulationOptions{config: func(name string, c *Config) {
				if name != roomy {
					c.DiskBudget = 1 << 20
				}
			}})
			defer b.stopAll()
			for range 2 {
				began := time.Now()
				_, err := b.uploadBinary(make([]byte, 2<<20))
				if err == nil || !strings.Contains(err.Error(), want) || !strings.Contains(fleet.HintOf(err), "disk-budget") || time.Since(began) > 10*time.Second {
					t.Errorf("after %s: got %v, want %q", time.Since(began), err, want)
				}
			}
		})
	}
}
