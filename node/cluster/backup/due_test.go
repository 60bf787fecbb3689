package backup

import (
	"context"
	"io"
	"os"
	"testing"
	"time"

	"fleet/node/fleet"
	"fleet/node/lib/testcheck"
)

// A backup that fails during a partition is created at the first check after the partition heals.
func TestSchedulerRetriesAfterPartition(t *testing.T) {
	simulate(t, func(k *testVoter) {
		partitioned := func(context.Context, io.Writer) error { return fleet.Errorf(fleet.NoQuorum, "no quorum") }
		k.state.Store(&partitioned)
		k.schedule("nightly", nightly, nil)
		k.warns("no quorum")

		k.state.Store(nil)
		k.pass(checkInterval)

		k.want("nightly", "20000101T000100")
		k.warns("")
	})
}

// A schedule that names a year stops when that year ends, which must not look healthy.
func TestSchedulerEndedSchedule(t *testing.T) {
	simulate(t, func(k *testVoter) {
		k.schedule("once", "cron(30 0 1 1 ? 2000)", nil)
		k.warns("")

		k.pass(32 * time.Minute)

		k.want("once", "20000101T000000", "20000101T003000")
		k.warns("matches no future date")
	})
}

// The newest backup changes without changing its size. It is replaced, and no intact one is deleted for it.
func TestSchedulerReplacesDamagedBackup(t *testing.T) {
	for name, c := range map[string]struct {
		keepsTime, restart bool
		within             time.Duration
		replacement        string
	}{
		"overwritten":              {within: checkInterval, replacement: "20000101T020200"},
		"decayed":                  {keepsTime: true, within: 6 * time.Hour, replacement: "20000101T080100"},
		"decayed while it was off": {keepsTime: true, restart: true, replacement: "20000101T020100"},
	} {
		t.Run(name, func(t *testing.T) {
			simulate(t, func(k *testVoter) {
				k.schedule("nightly", nightly, nil)
				k.pass(2*time.Hour + checkInterval)
				k.want("nightly", "20000101T000000", "20000101T020000")

				flipByte(t, k.scheduler.Statuses()[0].File, c.keepsTime)
				if c.restart {
					k.stop()
					k.start()
				}
				k.pass(c.within)

				k.want("nightly", "20000101T000000", c.replacement)
				k.warns("")
			})
		})
	}
}

// flipByte damages a file. Its modification time is kept, or else advanced.
func flipByte(t *testing.T, path string, keepTime bool) {
	t.Helper()
	info, err := os.Stat(path)
	testcheck.NoError(t, err)
	content, err := os.ReadFile(path)
	testcheck.NoError(t, err)

	content[len(content)/2] ^= 1
	testcheck.NoError(t, os.WriteFile(path, content, 0o600))

	modified := info.ModTime()
	if !keepTime {
		modified = modified.Add(time.Hour)
	}
	testcheck.NoError(t, os.Chtimes(path, modified, modified))
}
