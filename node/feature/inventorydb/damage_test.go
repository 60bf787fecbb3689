package inventorydb

import (
	"os"
	"path/filepath"
	"slices"
	"testing"

	"fleet/node/lib/testcheck"
)

func TestDamagedReportsAreReplaced(t *testing.T) {
	h := newQuorumHost(t)
	h.enrol(t, "web1", nil)
	f, stop := h.start(t)
	h.packages(t, f, "web1", "bash=5.2-1")
	stop()

	path := filepath.Join(h.dir, "facts", reportsFile)
	intact, err := os.ReadFile(path)
	testcheck.NoError(t, err)
	const pageSize = 4096
	for name, content := range map[string][]byte{
		"empty":           nil,
		"half":            intact[:len(intact)/2],
		"zeros":           make([]byte, len(intact)),
		"only-the-schema": slices.Concat(intact[:pageSize], make([]byte, len(intact)-pageSize)),
	} {
		t.Log(name)
		testcheck.NoError(t, os.WriteFile(path, content, 0o600))
		f, stop := h.start(t)
		h.packages(t, f, "web1", name+"=1-1")
		h.want(t, f, "SELECT name FROM application", "", name)
		stop()
	}
}
