package commands

import (
	"bytes"
	"context"
	"errors"
	"fmt"
	"io"
	"maps"
	"strings"
	"testing"
	"testing/synctest"
	"time"

	"fleet/node"
	"fleet/node/command/archive"
	"fleet/node/feature/s3export"
	"fleet/node/feature/sinks"
	"fleet/node/fleet"
	"fleet/node/lib/testcheck"
	"fleet/node/peer/rpc"
	"fleet/node/sim"
	"fleet/node/system/outbound/s3test"
	"fleet/node/system/process"
	"fleet/raftfsm/entry"
)

func isRejected(err error) bool {
	var failure *sinks.Error
	return errors.As(err, &failure) && failure.Rejected
}

func TestUploadOutput(t *testing.T) {
	t.Parallel()
	server := s3test.StartPublic(t) // no authentication, because request signatures would carry the simulated time
	synctest.Test(t, func(t *testing.T) {
		long := strings.Repeat("0123456789\n", 10000)
		f := sim.NewWith(t, 1, 1, sim.Options{Configure: func(name string, c *node.Config) {
			run := c.Starter
			c.Starter = func(ctx context.Context, spec process.Spec) (process.Exit, error) {
				// Put the large output on stdout, so that its blob is fetched before the first upload.
				// Simulated time stops while a real connection is open.
				io.WriteString(spec.Stdout, long)
				io.WriteString(spec.Stderr, name)
				return run(ctx, spec)
			}
		}})
		defer f.StopAll()
		c := f.Client()
		defer c.Close()
		id := f.Send(c)
		f.AwaitCommand(id)
		voter, host := f.Nodes["n1"].Voter(), f.Nodes["n2"].ID()
		row := f.Invocation(id, "n2")
		upload := func(prefix string, id fleet.CommandID) error {
			u, err := s3export.New(voter, sinks.Config{Notification: fleet.Notification{Proxy: "none", S3: &fleet.S3Sink{
				Location: "s3://bucket/" + prefix, Endpoint: server.Endpoint,
			}}})
			testcheck.NoError(t, err)
			defer u.Close() // an idle connection would stop the simulated clock
			return u.Output(t.Context(), id, host, "")
		}
		key := func(prefix, stream string) string {
			return fmt.Sprintf("%s/%s/%s/awsrunShellScript/0.awsrunShellScript/%s", prefix, id, host, stream)
		}
		testcheck.NoError(t, upload("new", id))
		testcheck.NoError(t, upload("new/", id))

		f.AdvanceClocks(entry.SealedAfter)
		time.Sleep(3 * archive.Every)
		if !archivedOn(f, "n1", id) {
			t.Fatal("the command was not archived")
		}
		testcheck.NoError(t, upload("archived", id))

		detail, err := voter.Detail(t.Context(), voter.Store().Command(id), &row)
		testcheck.NoError(t, err)
		for _, n := range f.Nodes {
			testcheck.NoError(t, n.Blobs().Remove(detail.Steps[0].Stdout.Blob))
		}
		if err := upload("lost", id); !isRejected(err) {
			t.Errorf("output that no host has: %v", err)
		}
		f.Crash("n2")
		if err := upload("lost", id); err == nil || isRejected(err) {
			t.Errorf("output that an offline host may have: %v", err)
		}
		if err := upload("pruned", "00000000-0000-4000-8000-000000000000"); !isRejected(err) {
			t.Errorf("a pruned command: %v", err)
		}
		want := map[string]string{
			key("new", "stdout"): long + "hello from n2\n", key("new", "stderr"): "n2",
			key("archived", "stdout"): long + "hello from n2\n", key("archived", "stderr"): "n2",
			key("lost", "stderr"): "n2",
		}
		if got := server.Objects(t); !maps.Equal(got, want) {
			t.Errorf("got %.150q", got)
		}
	})
}

func TestCompleteRecording(t *testing.T) {
	t.Parallel()
	synctest.Test(t, func(t *testing.T) {
		f := sim.New(t, 3, 0)
		defer f.StopAll()
		const whole, gap, none = "00000000-0000-4000-8000-000000000001", "00000000-0000-4000-8000-000000000002", "00000000-0000-4000-8000-000000000003"
		store := func(id fleet.CommandID, n uint32, voters ...string) {
			for _, name := range voters {
				from := f.Nodes[map[string]string{"n1": "n2", "n2": "n3", "n3": "n1"}[name]].Voter()
				_, err := rpc.MethodCopyRecord.Call(t.Context(), from.Member.RPC, rpc.QuorumHost(f.Nodes[name].ID()), &rpc.RecordRequest{Command: id, N: n, Sealed: fmt.Append(nil, "chunk", n)})
				testcheck.NoError(t, err)
			}
		}
		store(whole, 0, "n1", "n2")
		store(whole, 1, "n2", "n3")
		store(gap, 1, "n1", "n3")
		check := func(id fleet.CommandID, chunks int, kind fleet.Kind) {
			t.Helper()
			var got bytes.Buffer
			err := f.Nodes["n1"].Voter().CompleteRecording(t.Context(), id, &got)
			if chunks > 0 && (err != nil || strings.Count(got.String(), "chunk") != chunks) || chunks == 0 && fleet.KindOf(err) != kind {
				t.Errorf("got %q, %v", got.String(), err)
			}
		}
		check(whole, 2, 0)
		check(gap, 1, 0) // no voter has more of the recording
		check(none, 0, fleet.NotFound)
		f.Crash("n2")
		check(whole, 2, 0)
		check(gap, 0, fleet.Unavailable)
		f.Crash("n3")
		check(whole, 0, fleet.Unavailable)
		check(none, 0, fleet.Unavailable)
	})
}
