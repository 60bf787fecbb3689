package inventorydb

import (
	"errors"
	"fmt"
	"io/fs"
	"os"
	"strings"
	"syscall"
	"testing"
	"time"

	"fleet/node/feature/inventory"
	"fleet/node/fleet"
	"fleet/node/lib/testcheck"
	"fleet/node/spec/inventoryspec"
)

const hostsWithPackages = "SELECT DISTINCT node FROM application ORDER BY 1"

// fillDisk makes writes fail beyond 1 MiB of any file, until free is called.
func fillDisk(t *testing.T) (free func()) {
	var before syscall.Rlimit
	testcheck.NoError(t, syscall.Getrlimit(syscall.RLIMIT_FSIZE, &before))
	testcheck.NoError(t, syscall.Setrlimit(syscall.RLIMIT_FSIZE, &syscall.Rlimit{Cur: 1 << 20, Max: before.Max}))

	free = func() { testcheck.NoError(t, syscall.Setrlimit(syscall.RLIMIT_FSIZE, &before)) }
	t.Cleanup(free)
	return free
}

// largeReport compresses well. After fillDisk, it fits into the reports database but not into the index.
func (h *quorumHost) largeReport(t *testing.T, name string) (*inventory.Signed, map[fleet.Digest][]byte) {
	var rows []inventoryspec.Application
	for i := range 2000 {
		rows = append(rows, inventoryspec.Application{Name: fmt.Sprint(i, strings.Repeat("x", 500))})
	}
	return h.report(t, name, map[string]inventoryspec.Content{"AWS:Application": inventoryspec.Rows(rows)})
}

// The disk fills up after a report is stored, but before it is indexed.
func TestReportIsIndexedAfterFullDisk(t *testing.T) {
	h := newQuorumHost(t)
	h.enrol(t, "web1", nil)
	h.enrol(t, "web2", nil)
	f, _ := h.start(t)
	h.packages(t, f, "web1", "bash=5.2-1")
	report, contents := h.largeReport(t, "web2")

	free := fillDisk(t)
	err := f.Take(t.Context(), report, contents)
	free()
	if !isDiskProblem(err) {
		t.Fatalf("got %v, want a failed write", err)
	}

	// The sender must try again, but the answer is complete even if it never does.
	if f.Holds(report.Node) == report.Digest {
		t.Error("the report counts as held, want that only once it is indexed")
	}
	h.want(t, f, hostsWithPackages, "", "web1; web2")
}

// The disk fills up while the index is rebuilt.
func TestHalfBuiltIndexIsDeleted(t *testing.T) {
	h := newQuorumHost(t)
	h.enrol(t, "web1", nil)
	f, stop := h.start(t)
	report, contents := h.largeReport(t, "web1")
	testcheck.NoError(t, f.Take(t.Context(), report, contents))
	stop()
	testcheck.NoError(t, remove(f.indexFile()))

	f, _ = h.start(t)
	free := fillDisk(t)
	_, err := h.ask(f, hostsWithPackages, "")
	free()
	testcheck.Error(t, err, fleet.Unavailable, "the inventory store is unavailable")

	if _, err := os.Stat(f.indexFile()); !errors.Is(err, fs.ErrNotExist) {
		t.Errorf("looking for the index gave %v, want it deleted", err)
	}
	f.retryAt = time.Time{} // as after openPause
	h.want(t, f, hostsWithPackages, "", "web1")
}
