package inventorydb

import (
	"cmp"
	"fmt"
	"math"
	"slices"
	"strings"
	"time"

	"github.com/ncruces/go-sqlite3"

	"fleet/node/fleet"
	"fleet/node/spec/definition"
	"fleet/node/spec/inventoryspec"
	"fleet/raftfsm/state"
)

// The voter fills in the patch group and the operator, because it does not trust hosts to
// report them. Both are stored in the rows, so copies of the index keep them.

const (
	patchType   = "AWS:PatchCompliance"
	summaryType = "AWS:PatchSummary"
	changeType  = "Fleet:PatchChange"
	changeTable = "patch_change"

	// maxChanges bounds one host's log. The oldest changes are dropped first.
	maxChanges = 20_000
)

// cell returns the value that table.split stores for an attribute.
func cell(c inventoryspec.Content, row []string, attribute string) (value string) {
	for i, name := range c.Attributes {
		if strings.EqualFold(name, attribute) {
			value = cmp.Or(row[i], value)
		}
	}
	return value
}

// overwrite returns a copy of c in which value supplies one attribute.
func overwrite(c inventoryspec.Content, attribute string, value func(row []string) string) inventoryspec.Content {
	out := inventoryspec.Content{Attributes: append(slices.Clone(c.Attributes), attribute)}
	for i, name := range c.Attributes {
		if strings.EqualFold(name, attribute) {
			out.Attributes[i] = "" // matches no column
		}
	}
	for _, row := range c.Rows {
		out.Rows = append(out.Rows, append(slices.Clip(row), value(row)))
	}
	return out
}

// withPatchGroup fills in the host's label. A scan that is reported again, for example
// because it became stale, keeps its group.
func (x intake) withPatchGroup(c inventoryspec.Content) (inventoryspec.Content, error) {
	known := map[[2]string]string{}
	err := x.db.run(`SELECT ExecutionId, strftime('%Y-%m-%dT%H:%M:%SZ', OperationStartTime, 'unixepoch'), PatchGroup
FROM has_patch_summary JOIN row_patch_summary USING ("row id") WHERE "host id" = ? AND "end day" IS NULL`, func(s *sqlite3.Stmt) error {
		known[[2]string{s.ColumnText(0), s.ColumnText(1)}] = s.ColumnText(2)
		return nil
	}, x.hostID)

	return overwrite(c, "PatchGroup", func(row []string) string {
		group, ok := known[[2]string{cell(c, row, "ExecutionId"), cell(c, row, "OperationStartTime")}]
		if n := x.store.Node(x.node); !ok && n != nil {
			return n.Labels[definition.PatchGroup]
		}
		return group
	}), err
}

// operatorOf returns who signed a command, if it exists and was sent to the host.
func operatorOf(store *state.Store, node fleet.NodeID, command string) string {
	if c := store.Command(fleet.CommandID(command)); c != nil {
		if _, ok := slices.BinarySearch(c.Targets, node); ok {
			return string(c.Operator)
		}
	}
	return ""
}

// retryOperators has a host's changes indexed again if they reached this voter before
// their command did.
func (x *index) retryOperators(store *state.Store, node fleet.NodeID) error {
	var host int64
	err := x.db.run(`SELECT DISTINCT id, ExecutionId FROM host JOIN has_patch_change ON "host id" = id JOIN row_patch_change USING ("row id")
WHERE node = ? AND Operator IS NULL`, func(s *sqlite3.Stmt) error {
		if operatorOf(store, node, s.ColumnText(1)) != "" {
			host = s.ColumnInt64(0)
		}
		return nil
	}, string(node))
	if err != nil {
		return err
	}
	if host == 0 {
		return nil
	}

	// No part has this digest, so ingest treats the part as changed.
	return x.db.run("UPDATE part SET digest = x'ff' WHERE host = ? AND type = ?", nil, host, changeType)
}

// changeIdentity are the attributes that, with its time, identify a change. A host may
// report the others again with new values, for example after a reboot.
var changeIdentity = [...]string{"ExecutionId", "Name", "Architecture", "OldVersion", "NewVersion"}

type changeKey struct {
	time   int64
	values [len(changeIdentity)]string
}

// loggedChanges returns a host's change log, and the operators in it by command ID.
func (x intake) loggedChanges() (logged map[changeKey]rowRef, operators map[string]string, err error) {
	logged = map[changeKey]rowRef{}
	operators = map[string]string{}
	const firstIdentity = 4 // the column at which changeIdentity starts
	err = x.db.run(`SELECT "row id", "from day", Time, Operator`+names(changeIdentity[:])+`
FROM has_patch_change JOIN row_patch_change USING ("row id") WHERE "host id" = ?`, func(s *sqlite3.Stmt) error {
		key := changeKey{time: s.ColumnInt64(2)}
		for i := range key.values {
			key.values[i] = s.ColumnText(firstIdentity + i)
		}
		logged[key] = rowRef{row: s.ColumnInt64(0), since: day(s.ColumnInt64(1))}
		command := key.values[0]
		operators[command] = cmp.Or(operators[command], s.ColumnText(3))
		return nil
	}, x.hostID)
	return logged, operators, err
}

// appendChanges merges a host's newest patch changes into its change log. Each entry in
// has_patch_change starts on the day of the change and has no end day; tidy deletes it after a
// year.
func (x intake) appendChanges(c inventoryspec.Content) error {
	logged, operators, err := x.loggedChanges()
	if err != nil {
		return err
	}

	// If the command is no longer in the store, its changes keep the operator that was logged.
	signed := overwrite(c, "Operator", func(row []string) string {
		command := cell(c, row, "ExecutionId")
		return cmp.Or(operatorOf(x.store, x.node, command), operators[command])
	})

	t := x.tables[changeType]
	today := dayOf(x.now)
	for _, row := range signed.Rows {
		shared, own := t.split(signed.Attributes, row)
		var key changeKey
		since := today
		if at, ok := own[t.columns["time"].at].(int64); ok {
			key.time = at
			since = min(today, dayOf(time.Unix(at, 0)))
		}
		if since < today-keepDays {
			continue
		}
		for i, name := range changeIdentity {
			key.values[i] = cell(c, row, name)
		}

		id, err := x.row(t, shared)
		if err != nil {
			return err
		}

		// A change that is already in the log keeps its day, but takes the new values.
		if old, ok := logged[key]; !ok {
			insert := `INSERT OR REPLACE INTO has_patch_change("host id", "row id", "from day"` + names(t.own) + ") VALUES(?, ?, ?" + placeholders(len(own)) + ")"
			err = x.db.run(insert, nil, append([]any{x.hostID, id, since}, own...)...)
		} else {
			since = old.since
			if old.row != id {
				err = x.db.run(`UPDATE OR REPLACE has_patch_change SET "row id" = ? WHERE "host id" = ? AND "row id" = ? AND "from day" = ?`,
					nil, id, x.hostID, old.row, since)
			}
		}
		if err != nil {
			return err
		}
		logged[key] = rowRef{row: id, since: since}
	}

	// Keep the newest maxChanges. "LIMIT -1" means no limit.
	return x.db.run(`DELETE FROM has_patch_change WHERE "host id" = ?1 AND ("row id", "from day") IN
(SELECT "row id", "from day" FROM has_patch_change WHERE "host id" = ?1 ORDER BY Time DESC LIMIT -1 OFFSET ?2)`, nil, x.hostID, int64(maxChanges))
}

// unreached returns why a scan is out of date if a later patch run did not succeed on its host.
func unreached(store *state.Store, id fleet.NodeID, scan fleet.CommandID, ended int64) string {
	started, run := store.PatchUnreached(id)
	if c := store.Command(scan); c != nil { // the host's clock may be wrong
		ended = cmp.Or(c.Ended, math.MaxInt64)
	}
	if ended >= started {
		return ""
	}
	return fmt.Sprintf("%s%.8s; run fleet patch scan", fleet.ReasonUnreached, run)
}

// outOfService describes the problem of a host that stalled or went offline during patching,
// and so cannot report it.
func outOfService(store *state.Store, id fleet.NodeID, online bool) string {
	h := store.PatchHost(id)
	if h.Kind == "" {
		return ""
	}
	if online && h.Kind != state.PatchStalled {
		return ""
	}
	h.Text = cmp.Or(h.Text, "it went offline while it was being patched")
	return h.Problem()
}
