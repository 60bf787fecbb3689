package notifier

import (
	"bytes"
	"os"
	"testing"
	"time"

	"path/filepath"

	"fleet/node/cluster/audit"
	"fleet/node/lib/testcheck"
)

func TestEditedLineWaitsForARepair(t *testing.T) {
	inWorld(t, func(w *world) {
		w.put("hook", webhook("parameter"))
		w.resign()
		w.parameters(1, 3)
		testcheck.NoError(t, w.trail.Flush())
		path, text, err := w.trail.File(0)
		testcheck.NoError(t, err)
		testcheck.NoError(t, os.WriteFile(path, bytes.Replace(text, []byte("/p2"), []byte("/p9"), 1), 0o600))
		w.trail = audit.Open(filepath.Dir(path))
		w.lead()
		time.Sleep(time.Minute)
		w.wantDelivered("hook", nil)
		testcheck.NoError(t, os.WriteFile(path, text, 0o600))
		time.Sleep(2 * time.Minute)
		w.wantDelivered("hook", names(1, 3))
	})
}
