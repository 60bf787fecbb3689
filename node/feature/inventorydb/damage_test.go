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
	const schemaFormatOffset = 47
	unknownFormat := slices.Clone(intact)
	unknownFormat[schemaFormatOffset] = 0xff
	for name, content := range map[string][]byte{
		"empty":           nil,
		"unknown-format":  unknownFormat,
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

func TestReportsSurviveFailureToOpen(t *testing.T) {
	h := newQuorumHost(t)
	h.enrol(t, "web1", nil)
	f, stop := h.start(t)
	h.packages(t, f, "web1", "bash=5.2-1")
	stop()

	// A directory in place of the write-ahead log makes opening fail, although the database is intact.
	obstacle := filepath.Join(h.dir, "facts", reportsFile+"-wal")
	testcheck.NoError(t, os.Mkdir(obstacle, 0o700))
	f = New(f.host)
	defer f.close()
	if err := f.open(t.Context()); err == nil {
		t.Fatal("the database was replaced")
	}

	testcheck.NoError(t, os.Remove(obstacle))
	testcheck.NoError(t, os.Remove(f.indexFile())) // so that the answer comes from the reports
	h.want(t, f, "SELECT name FROM application", "", "bash")
}

func TestIndexSurvivesFailureToOpen(t *testing.T) {
	h := newQuorumHost(t)
	h.enrol(t, "web1", nil)
	f, stop := h.start(t)
	h.packages(t, f, "web1", "bash=5.2-1")
	stop()

	obstacle := f.indexFile() + "-wal"
	testcheck.NoError(t, os.Mkdir(obstacle, 0o700))
	f = New(f.host)
	defer f.close()
	if err := f.open(t.Context()); err == nil {
		t.Fatal("the index was rebuilt")
	}

	testcheck.NoError(t, os.Remove(obstacle))
	h.want(t, f, "SELECT name FROM application", "", "bash")
}
