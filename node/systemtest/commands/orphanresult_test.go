package node

import (
	"bytes"
	"log/slog"
	"sync/atomic"
	"testing"
	"time"

	"fleet/node/lib/testcheck"
	"fleet/node/ssm"
)

// failedReports is a log that counts the failed attempts to report a result.
type failedReports struct{ atomic.Int64 }

func (c *failedReports) Write(line []byte) (int, error) {
	c.Add(int64(bytes.Count(line, []byte("failed to report result"))))
	return len(line), nil
}

func TestOrphanedResultIsNotRetried(t *testing.T) {
	testcheck.Long(t)
	t.Parallel()
	for _, cause := range []string{"removal", "restore"} {
		t.Run(cause, func(t *testing.T) {
			var failed failedReports
			o := simulationOptions{config: func(_ string, c *Config) { c.Logger = slog.New(slog.NewTextHandler(&failed, nil)) }}
			withWindows(t, 1, 2, o, func(f *windowFleet) {
				b, _ := f.backup()
				c := f.client()
				defer c.Close()
				f.setRunTime(10 * time.Second)
				f.started(c, "n3")
				if cause == "removal" {
					f.call("DeregisterManagedInstance", ssm.DeregisterManagedInstanceRequest{InstanceId: string(f.id("n3"))}, nil)
				} else {
					f.crash("n1")
					f.restore(b, "n2")
				}
				time.Sleep(5 * time.Minute)
				failed.Store(0)
				if time.Sleep(11 * time.Minute); failed.Load() > 0 {
					f.t.Errorf("%d more attempts", failed.Load())
				}
			})
		})
	}
}
