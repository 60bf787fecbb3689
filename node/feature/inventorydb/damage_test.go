package inventorydb

import (
	"os"
	"path/filepath"
	"slices"
	"testing"

	"fleet/node/lib/testcheck"
	"fleet/node/spec/inventoryspec"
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

// A crash, or a full disk under an earlier release, has left an index that lacks two reports.
func TestIndexCatchesUpWhenOpened(t *testing.T) {
	h := newQuorumHost(t)
	h.enrol(t, "web1", nil)
	h.enrol(t, "web2", nil)
	f, stop := h.start(t)
	h.packages(t, f, "web1", "old=1-1")
	stop()
	outdated, err := os.ReadFile(f.indexFile())
	testcheck.NoError(t, err)

	f, stop = h.start(t)
	h.packages(t, f, "web1", "new=1-1")
	h.packages(t, f, "web2", "new=1-1")
	stop()
	testcheck.NoError(t, os.WriteFile(f.indexFile(), outdated, 0o600))

	f, _ = h.start(t)
	h.want(t, f, "SELECT node, name FROM application ORDER BY 1", "", "web1 new; web2 new")
}

// One host sends a report that can never be indexed: the table of one type would have the name of
// an SQL index of the other. It must not keep the other hosts out of a rebuilt index.
func TestUnusableReportAffectsOnlyItsHost(t *testing.T) {
	h := newQuorumHost(t)
	h.enrol(t, "web1", nil)
	h.enrol(t, "bad", nil)
	f, stop := h.start(t)
	h.packages(t, f, "web1", "bash=5.2-1")
	content := inventoryspec.Content{Attributes: []string{"A"}, Rows: [][]string{{"1"}}}
	report, contents := h.report(t, "bad", map[string]inventoryspec.Content{"Custom:X": content, "Custom:X-Row": content})

	if err := f.Take(t.Context(), report, contents); err == nil {
		t.Fatal("the report was indexed, want a conflict of names")
	}

	// Another attempt would fail too, and a voter that copies reports would never get past this one.
	if f.Holds(report.Node) != report.Digest {
		t.Error("the report does not count as held, want no further attempts")
	}

	stop()
	testcheck.NoError(t, remove(f.indexFile()))
	f, _ = h.start(t)
	h.want(t, f, "SELECT node FROM application", "", "web1 ?bad")
}
