package inventorydb

import (
	"fmt"
	"testing"
	"time"

	"fleet/node/fleet"
	"fleet/node/spec/inventoryspec"
	"fleet/raftfsm/state"
)

// Hosts scan daily by an association. One was off for three weeks, and has not made up for that.
func TestMissedScheduledScanIsUnknown(t *testing.T) {
	h := newQuorumHost(t)
	longAgo := h.now.AddDate(0, 0, -21)
	define := func(name, task string, created time.Time) {
		content := fmt.Appendf(nil, `{%s,"Targets":[{"All":true}],"Schedule":"cron(0 2 ? * * *)","ApplyOnlyAtCronInterval":true}`, task)
		h.commit(func(tx *state.Txn) {
			tx.PutDefinedContent(content)
			tx.PutDefineRequest(&state.DefineRequest{Index: 1})
			versions := []fleet.DefinitionVersion{{N: 1, Index: 1, Content: fleet.Sum(content), Stamp: created.UnixNano()}}
			tx.PutDefinition(&fleet.Definition{Type: fleet.AssociationType, Name: name, Versions: versions})
		})
	}
	define("scan", `"Patch":"Scan"`, longAgo)
	define("new-scan", `"Patch":"Scan"`, h.now)
	define("ntp", `"Script":"true"`, longAgo)

	f, _ := h.start(t)
	for host, c := range map[string]struct {
		scanned             time.Time
		association, status string
	}{
		"missed":          {longAgo, "scan", "Unknown"},
		"scanned-by-hand": {h.now, "scan", "Unknown"},
		"on-schedule":     {h.now, "scan", "InSync"},
		"not-yet-due":     {longAgo, "new-scan", "Unknown"},
		"other-work":      {longAgo, "ntp", "Unknown"},
	} {
		h.enrol(t, host, nil)
		h.send(t, f, host, parts{
			summaryType:                   one(inventoryspec.PatchSummary{Product: "Debian12", OperationEndTime: c.scanned}),
			inventoryspec.AssociationType: one(inventoryspec.Association{Name: c.association, Status: c.status}),
		})
	}

	h.want(t, f, "SELECT count(Product) FROM patch_summary", "", "5 ?missed")
}
