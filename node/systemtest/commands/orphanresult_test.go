package commands

import (
	"bytes"
	"log/slog"
	"sync/atomic"
	"testing"
	"time"

	"fleet/node"
	"fleet/node/lib/testcheck"
	"fleet/node/sim"
	"fleet/node/ssm"
)

// failedReports is a log that counts the failed attempts to report a result.
type failedReports struct{ atomic.Int64 }

func (c *failedReports) Write(line []byte) (int, error) {
	c.Add(int64(bytes.Count(line, []byte("failed to report result"))))
	return len(line), nil
}

// A host finishes a command whose result the quorum can never accept, because the host was removed
// or a restore lost the command. The host must stop reporting it.
func TestOrphanedResultIsNotRetried(t *testing.T) {
	testcheck.Long(t)
	t.Parallel()
	for _, cause := range []string{"removal", "restore"} {
		t.Run(cause, func(t *testing.T) {
			var failed failedReports
			o := sim.Options{Configure: func(_ string, c *node.Config) { c.Logger = slog.New(slog.NewTextHandler(&failed, nil)) }}

			sim.Run(t, 1, 2, o, func(f *sim.Fleet) {
				b, _ := f.Backup()
				c := f.Client()
				defer c.Close()
				f.SetRunTime(10 * time.Second)
				f.SendAndAwaitRunning(c, "n3")

				if cause == "removal" {
					f.Call("DeregisterManagedInstance", ssm.DeregisterManagedInstanceRequest{InstanceId: string(f.ID("n3"))}, nil)
				} else {
					f.Crash("n1")
					f.Restore(b, "n2")
				}

				time.Sleep(5 * time.Minute)
				failed.Store(0)
				time.Sleep(11 * time.Minute)
				if n := failed.Load(); n > 0 {
					f.T.Errorf("got %d more attempts after the first 5m, want none", n)
				}
			})
		})
	}
}
