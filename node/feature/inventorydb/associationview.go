package inventorydb

// This file implements the table "association". A query of the current state has a row for
// every targeted host, with the same status as in the API, so a missing report cannot look
// like a pass. A historical query has only what hosts reported.

import (
	"fmt"
	"strings"
	"time"

	"fleet/node/fleet"
	"fleet/node/spec/inventoryspec"
)

const (
	// AssociationTable is the name of the table in queries.
	AssociationTable = "association"

	assessedTable = "assessed associations"

	pastAssociations = "the history contains only reported results: a targeted host that did not report an association has no row"
)

// AssociationState is the status of an association on a host that it targets.
type AssociationState struct {
	fleet.AssociationHost

	Revision string // as the host reported it
	Severity string
}

// usesAssociationRows reports whether a table's rows come from Question.Associations.
func (a *queryRun) usesAssociationRows(t *table) bool {
	return t.Table == AssociationTable && a.q.Associations != nil && a.at == nil && a.q.Rewind == 0
}

// createAssessed creates the view of the current state.
func (a *queryRun) createAssessed(t *table) error {
	var declared, selected strings.Builder
	for _, attribute := range t.Attributes {
		if attribute.Kind == inventoryspec.Moment {
			fmt.Fprintf(&declared, ", %s INTEGER", attribute.Name)
			fmt.Fprintf(&selected, ", datetime(r.%[1]s, 'unixepoch') AS %[1]s", attribute.Name)
		} else {
			fmt.Fprintf(&declared, ", %s %s", attribute.Name, sqlColumnType(attribute))
			fmt.Fprintf(&selected, ", r.%[1]s AS %[1]s", attribute.Name)
		}
	}

	err := a.db.Exec(fmt.Sprintf(`CREATE TEMP TABLE "%[1]s"(node_id TEXT%[2]s);
CREATE TEMP VIEW association AS SELECT n.node%[3]s, n.node_id, n.labels FROM "%[1]s" r JOIN "all hosts" n ON n.node_id = r.node_id`,
		assessedTable, declared.String(), selected.String()))
	if err != nil {
		return err
	}

	a.unassessed = map[fleet.NodeID]string{}
	var failed error
	err = a.q.Associations(func(h *AssociationState) {
		if failed != nil {
			return
		}
		since := h.Since
		if h.Status == fleet.SyncUnknown {
			since = 0
			if a.unassessed[h.InstanceId] == "" {
				a.unassessed[h.InstanceId] = "association " + h.Name + ": " + h.Reason
			}
		}

		recurring := int64(oneIf(h.RecurringDrift))
		failed = a.db.run(`INSERT INTO "`+assessedTable+`"(node_id, Name, Version, Revision, Status, Severity, Since, Reason, Changes, LastCorrected, Corrections, RecurringDrift)
VALUES(?, ?, nullif(?, 0), nullif(?, ''), ?, ?, nullif(?, 0), nullif(?, ''), nullif(?, ''), nullif(?, 0), ?, ?)`, nil,
			string(h.InstanceId), h.Name, int64(h.Version), h.Revision, string(h.Status), h.Severity, since.Nanos()/int64(time.Second),
			h.Reason, h.Changes, h.LastCorrected.Nanos()/int64(time.Second), int64(h.Corrections), recurring)
	})

	if failed != nil {
		return explain(failed)
	}
	return err
}
