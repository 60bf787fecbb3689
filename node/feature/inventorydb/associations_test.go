package inventorydb

import (
	"strings"
	"testing"
	"time"

	"fleet/node/fleet"
	"fleet/node/lib/testcheck"
	"fleet/node/spec/inventoryspec"
)

func (h *quorumHost) associations(t *testing.T, f *DB, host string, rows ...inventoryspec.Association) {
	t.Helper()
	list, packed := h.report(t, host, map[string]inventoryspec.Content{inventoryspec.AssociationType: inventoryspec.Rows(rows)})
	testcheck.NoError(t, f.Take(t.Context(), list, packed))
}

func TestAssociationHistory(t *testing.T) {
	h := newQuorumHost(t)
	f, _ := h.start(t)
	h.enrol(t, "web1", nil)
	h.enrol(t, "old", nil)
	h.packages(t, f, "old", "bash=1")
	h.associations(t, f, "web1", inventoryspec.Association{Name: "ntp", Status: "Failed", Since: h.now},
		inventoryspec.Association{Name: "hidden", Status: "Failed", Since: h.now.Add(-time.Hour)})
	h.now = h.now.AddDate(0, 0, 1)
	h.associations(t, f, "web1", inventoryspec.Association{Name: "ntp", Status: "InSync"})

	const day = "2026-12-20"
	h.want(t, f, "SELECT name, status FROM association ORDER BY 1", day, "hidden Failed; ntp Failed ?old")
	h.scope = h.scopeOf("")
	h.want(t, f, "SELECT name, status FROM association", day, "ntp Failed ?old")
	// These queries raise an error if SQLite evaluates their condition on the hidden row.
	h.want(t, f, "SELECT name FROM association WHERE CASE WHEN since < '2026-12-20 12' THEN json_extract('{}', since) END", day, " ?old")
	h.want(t, f, "SELECT name FROM association WHERE CASE WHEN name < 'i' THEN json_extract('{}', name) END", day, " ?old")
}

// A release without the type keeps the hosts' reports but does not index them. After an
// upgrade they count without being sent again.
func TestAssociationsAfterUpgrade(t *testing.T) {
	h := newQuorumHost(t)
	f, stop := h.start(t)
	h.enrol(t, "web1", nil)
	h.associations(t, f, "web1", inventoryspec.Association{Name: "ntp", Status: "Failed", Corrections: "-5", Reason: strings.Repeat("é", 400)})
	testcheck.NoError(t, f.withOpenIndex(t.Context(), func() error {
		return f.index.db.Exec(`DROP TABLE row_association; DROP TABLE has_association; DELETE FROM type WHERE "table" = 'association'`)
	}))
	stop()

	f, _ = h.start(t)
	reports, err := f.AssociationReports(t.Context(), "ntp")
	r := reports[fleet.NodeIDOf(h.keys["web1"].Public())]
	if err != nil || r.Status != fleet.SyncFailed || r.Corrections != 0 || len(r.Reason) > maxAssociationText || !strings.HasSuffix(r.Reason, "é...") {
		t.Errorf("%+v, %v", r, err)
	}
}
