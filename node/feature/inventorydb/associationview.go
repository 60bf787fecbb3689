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

	// assessedTable is a temporary table with the current statuses. Queries read it through a view.
	assessedTable = "assessed associations"

	// pastAssociations explains the result of a historical query.
	pastAssociations = "the history contains only reported results: a targeted host that did not report an association has no row"
)

// AssociationState is the status of an association on a host that it targets.
type AssociationState struct {
	fleet.AssociationHost

	Revision   string // as the host reported it
	Parameters string // likewise
	Severity   string
}

// usesAssociationRows reports whether a table's rows come from Question.Associations.
func (q *queryRun) usesAssociationRows(t *table) bool {
	historical := q.at != nil || q.request.Rewind != 0
	return t.Table == AssociationTable && q.request.Associations != nil && !historical
}

// createAssessed creates the view of the current state, and fills it from Question.Associations.
func (q *queryRun) createAssessed(t *table) error {
	if err := q.db.Exec(assessedSchema(t)); err != nil {
		return err
	}

	// The callback cannot stop the iteration, so it skips the rows after a failure.
	q.unassessed = map[fleet.NodeID]string{}
	var insertErr error
	listErr := q.request.Associations(func(h *AssociationState) {
		if insertErr == nil {
			insertErr = q.insertAssessed(h)
		}
	})
	if insertErr != nil {
		return explain(insertErr)
	}
	return listErr
}

// assessedSchema returns the SQL that creates assessedTable and its view. The view adds each host's
// name and labels, and shows Unix times as dates.
func assessedSchema(t *table) string {
	var declared, leading, trailing strings.Builder // the columns of the table, and those of the view
	for _, attribute := range t.Attributes {
		selected := &leading
		if attribute.Trailing {
			selected = &trailing
		}

		if attribute.Kind == inventoryspec.Moment {
			fmt.Fprintf(&declared, ", %s INTEGER", attribute.Name)
			fmt.Fprintf(selected, ", datetime(r.%[1]s, 'unixepoch') AS %[1]s", attribute.Name)
		} else {
			fmt.Fprintf(&declared, ", %s %s", attribute.Name, sqlColumnType(attribute))
			fmt.Fprintf(selected, ", r.%[1]s AS %[1]s", attribute.Name)
		}
	}

	const schema = `CREATE TEMP TABLE "%[1]s"(node_id TEXT%[2]s);
CREATE TEMP VIEW association AS SELECT n.node%[3]s, n.node_id, n.labels%[4]s FROM "%[1]s" r JOIN "all hosts" n ON n.node_id = r.node_id`
	return fmt.Sprintf(schema, assessedTable, declared.String(), leading.String(), trailing.String())
}

// insertAssessed adds a row to assessedTable. For a host's first unknown status, it also records
// the reason in q.unassessed, so that the query can report it as a problem of that host.
func (q *queryRun) insertAssessed(h *AssociationState) error {
	since := h.Since.Nanos() / int64(time.Second)
	lastCorrected := h.LastCorrected.Nanos() / int64(time.Second)
	if h.Status == fleet.SyncUnknown {
		since = 0
		if q.unassessed[h.InstanceId] == "" {
			q.unassessed[h.InstanceId] = "association " + h.Name + ": " + h.Reason
		}
	}

	parameters := h.Parameters
	if q.request.Scope != nil && !q.request.Scope.Parameters {
		parameters = "" // as in maskedColumnSQL
	}

	// nullif stores a zero value as NULL.
	const insert = `
		INSERT INTO "` + assessedTable + `"(
			node_id, Name, Version, Revision,
			Status, Severity, Since, Reason,
			Changes, LastCorrected, Corrections, RecurringDrift,
			Parameters
		) VALUES(
			?, ?, nullif(?, 0), nullif(?, ''),
			?, ?, nullif(?, 0), nullif(?, ''),
			nullif(?, ''), nullif(?, 0), ?, ?,
			nullif(?, '')
		)`
	return q.db.run(insert, nil,
		string(h.InstanceId), h.Name, int64(h.Version), h.Revision,
		string(h.Status), h.Severity, since, h.Reason,
		h.Changes, lastCorrected, int64(h.Corrections), int64(oneIf(h.RecurringDrift)),
		parameters,
	)
}
