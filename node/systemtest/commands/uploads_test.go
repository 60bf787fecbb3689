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

// isRejected reports whether an upload failed for good, so that it is not retried.
func isRejected(err error) bool {
	var failure *sinks.Error
	return errors.As(err, &failure) && failure.Rejected
}

// A voter uploads a host's output to S3, before and after the command is archived. It gives up only
// on output that no host can have any more.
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

		// A trailing slash does not change the keys.
		testcheck.NoError(t, upload("new", id))
		testcheck.NoError(t, upload("new/", id))

		f.AdvanceClocks(entry.SealedAfter)
		time.Sleep(3 * archive.Every)
		if !archivedOn(f, "n1", id) {
			t.Fatal("the command is not archived, want it archived after an hour")
		}
		testcheck.NoError(t, upload("archived", id))

		// Every host loses the blob of stdout. Stderr is in the details, and is still uploaded.
		detail, err := voter.Detail(t.Context(), voter.Store().Command(id), &row)
		testcheck.NoError(t, err)
		for _, n := range f.Nodes {
			testcheck.NoError(t, n.Blobs().Remove(detail.Steps[0].Stdout.Blob))
		}
		if err := upload("lost", id); !isRejected(err) {
			t.Errorf("output that no host has: got %v, want a rejection", err)
		}
		f.Crash("n2")
		if err := upload("lost", id); err == nil || isRejected(err) {
			t.Errorf("output that an offline host may have: got %v, want an error that is retried", err)
		}
		if err := upload("pruned", "00000000-0000-4000-8000-000000000000"); !isRejected(err) {
			t.Errorf("a pruned command: got %v, want a rejection", err)
		}

		want := map[string]string{
			key("new", "stdout"): long + "hello from n2\n", key("new", "stderr"): "n2",
			key("archived", "stdout"): long + "hello from n2\n", key("archived", "stderr"): "n2",
			key("lost", "stderr"): "n2",
		}
		if got := server.Objects(t); !maps.Equal(got, want) {
			t.Errorf("the bucket has %.150q, want %.150q", got, want)
		}
	})
}

// A voter collects the chunks of a recording from the other voters. It answers only if the voters
// that are down cannot have more of it.
func TestCompleteRecording(t *testing.T) {
	t.Parallel()
	synctest.Test(t, func(t *testing.T) {
		f := sim.New(t, 3, 0)
		defer f.StopAll()

		const (
			whole = "00000000-0000-4000-8000-000000000001"
			gap   = "00000000-0000-4000-8000-000000000002" // its first chunk is missing
			none  = "00000000-0000-4000-8000-000000000003"
		)
		senderTo := map[string]string{"n1": "n2", "n2": "n3", "n3": "n1"}
		store := func(id fleet.CommandID, n uint32, voters ...string) {
			for _, name := range voters {
				from := f.Nodes[senderTo[name]].Voter()
				req := &rpc.RecordRequest{Command: id, N: n, Sealed: fmt.Append(nil, "chunk", n)}
				_, err := rpc.MethodCopyRecord.Call(t.Context(), from.Member.RPC, rpc.QuorumHost(f.Nodes[name].ID()), req)
				testcheck.NoError(t, err)
			}
		}

		store(whole, 0, "n1", "n2")
		store(whole, 1, "n2", "n3")
		store(gap, 1, "n1", "n3")

		expectChunks := func(id fleet.CommandID, want int) {
			t.Helper()
			var got bytes.Buffer
			err := f.Nodes["n1"].Voter().CompleteRecording(t.Context(), id, &got)
			if err != nil || strings.Count(got.String(), "chunk") != want {
				t.Errorf("got %q, %v; want %d chunks", got.String(), err, want)
			}
		}
		expectError := func(id fleet.CommandID, want fleet.Kind) {
			t.Helper()
			if err := f.Nodes["n1"].Voter().CompleteRecording(t.Context(), id, io.Discard); fleet.KindOf(err) != want {
				t.Errorf("got %v, want an error of kind %s", err, want)
			}
		}

		expectChunks(whole, 2)
		expectChunks(gap, 1) // no voter has more of the recording
		expectError(none, fleet.NotFound)

		f.Crash("n2")
		expectChunks(whole, 2)
		expectError(gap, fleet.Unavailable)

		f.Crash("n3")
		expectError(whole, fleet.Unavailable)
		expectError(none, fleet.Unavailable)
	})
}
