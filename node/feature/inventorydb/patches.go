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

// This file indexes what hosts report about patching. As for every inventory type, a row_ table has
// the distinct rows, and a has_ table links each host to its rows from one day until another.
// Patch changes are special: a host reports only its newest ones, so they are added to a log
// instead of replacing the previous report.
//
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

// cell returns an attribute's value in a row. A host can send an attribute twice. The last value
// that is not empty then wins, as it does when table.split stores the row.
func cell(c inventoryspec.Content, row []string, attribute string) (value string) {
	for i, name := range c.Attributes {
		if strings.EqualFold(name, attribute) {
			value = cmp.Or(row[i], value)
		}
	}
	return value
}

// overwrite returns a copy of c in which value supplies one attribute. The new values are appended
// to the rows, and any that the host sent lose their attribute name, so they are not stored.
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
func (in intake) withPatchGroup(c inventoryspec.Content) (inventoryspec.Content, error) {
	type scanID struct{ command, started string }
	storedGroups := map[scanID]string{}
	const query = `SELECT ExecutionId, strftime('%Y-%m-%dT%H:%M:%SZ', OperationStartTime, 'unixepoch'), PatchGroup
		FROM has_patch_summary
		JOIN row_patch_summary USING ("row id")
		WHERE "host id" = ? AND "end day" IS NULL`
	readGroup := func(s *sqlite3.Stmt) error {
		scan := scanID{command: s.ColumnText(0), started: s.ColumnText(1)}
		storedGroups[scan] = s.ColumnText(2)
		return nil
	}
	if err := in.db.run(query, readGroup, in.hostID); err != nil {
		return inventoryspec.Content{}, err
	}

	groupOf := func(row []string) string {
		scan := scanID{command: cell(c, row, "ExecutionId"), started: cell(c, row, "OperationStartTime")}
		if group, ok := storedGroups[scan]; ok {
			return group
		}
		if n := in.store.Node(in.node); n != nil {
			return n.Labels[definition.PatchGroup]
		}
		return ""
	}
	return overwrite(c, "PatchGroup", groupOf), nil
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

// retryOperators handles changes that reached this voter before their command did, and so were
// logged without an operator. Once the command is known, it has the host's changes indexed again.
func (x *index) retryOperators(store *state.Store, node fleet.NodeID) error {
	const withoutOperator = `SELECT DISTINCT id, ExecutionId
		FROM host
		JOIN has_patch_change ON "host id" = id
		JOIN row_patch_change USING ("row id")
		WHERE node = ? AND Operator IS NULL`

	var host int64 // the host's ID in the index; stays 0 if no operator can be filled in
	checkCommand := func(s *sqlite3.Stmt) error {
		command := s.ColumnText(1)
		if operatorOf(store, node, command) != "" {
			host = s.ColumnInt64(0)
		}
		return nil
	}
	if err := x.db.run(withoutOperator, checkCommand, string(node)); err != nil {
		return err
	}
	if host == 0 {
		return nil
	}

	// ingest skips each part of a report whose digest it has stored. No part has the digest x'ff', so
	// ingest will process the host's changes again.
	return x.db.run("UPDATE part SET digest = x'ff' WHERE host = ? AND type = ?", nil, host, changeType)
}

// changeIdentity are the attributes that, with its time, identify a change. A host may
// report the others again with new values, for example after a reboot.
var changeIdentity = [...]string{"ExecutionId", "Name", "Architecture", "OldVersion", "NewVersion"}

type changeKey struct {
	time   int64
	values [len(changeIdentity)]string
}

func changeKeyOf(c inventoryspec.Content, row []string, unixTime int64) changeKey {
	key := changeKey{time: unixTime}
	for i, name := range changeIdentity {
		key.values[i] = cell(c, row, name)
	}
	return key
}

// loggedChanges returns a host's change log, and the operators in it by command ID.
func (in intake) loggedChanges() (logged map[changeKey]rowRef, operators map[string]string, err error) {
	query := `SELECT "row id", "from day", Time, Operator` + formatColumns(changeIdentity[:]) + `
		FROM has_patch_change
		JOIN row_patch_change USING ("row id")
		WHERE "host id" = ?`
	const (
		rowColumn = iota
		dayColumn
		timeColumn
		operatorColumn
		commandColumn // the first of changeIdentity
	)

	logged = map[changeKey]rowRef{}
	operators = map[string]string{}
	readChange := func(s *sqlite3.Stmt) error {
		key := changeKey{time: s.ColumnInt64(timeColumn)}
		for i := range key.values {
			key.values[i] = s.ColumnText(commandColumn + i)
		}
		logged[key] = rowRef{row: s.ColumnInt64(rowColumn), since: day(s.ColumnInt64(dayColumn))}

		command := s.ColumnText(commandColumn)
		if operators[command] == "" {
			operators[command] = s.ColumnText(operatorColumn)
		}
		return nil
	}

	err = in.db.run(query, readChange, in.hostID)
	return logged, operators, err
}

// appendChanges merges a host's newest patch changes into its change log. Each entry in
// has_patch_change starts on the day of the change and has no end day; pruneHistory deletes it
// after a year.
func (in intake) appendChanges(c inventoryspec.Content) error {
	logged, operators, err := in.loggedChanges()
	if err != nil {
		return err
	}

	// If the command is no longer in the store, its changes keep the operator that was logged.
	withOperators := overwrite(c, "Operator", func(row []string) string {
		command := cell(c, row, "ExecutionId")
		return cmp.Or(operatorOf(in.store, in.node, command), operators[command])
	})

	t := in.tables[changeType]
	timeIndex := t.columns["time"].at // among the timestamps of a row
	today := dayOf(in.now)
	for _, row := range withOperators.Rows {
		// The timestamps belong in the host's has_ entry, and the other values in the shared row.
		shared, timestamps := t.split(withOperators.Attributes, row)
		unixTime, since := changeTime(timestamps[timeIndex], today)
		if since < today-keepDays {
			continue // the change is older than the history that is kept
		}
		key := changeKeyOf(c, row, unixTime)

		rowID, err := in.findOrInsertRow(t, shared)
		if err != nil {
			return err
		}

		// A change that is already in the log keeps its day, but takes the new values.
		ref := rowRef{row: rowID, since: since}
		if old, ok := logged[key]; ok {
			ref.since = old.since
			err = in.relinkChange(old, rowID)
		} else {
			err = in.insertChange(t, ref, timestamps)
		}
		if err != nil {
			return err
		}
		logged[key] = ref
	}

	return in.trimChanges()
}

// changeTime returns the time of a change, and the day under which it is logged. timestamp is nil
// if the host sent no valid time. Such a change is logged under today, as is one in the future.
func changeTime(timestamp any, today day) (unixTime int64, logDay day) {
	unixTime, valid := timestamp.(int64)
	if !valid {
		return 0, today
	}
	reportedDay := dayOf(time.Unix(unixTime, 0))
	return unixTime, min(today, reportedDay)
}

// trimChanges keeps only the newest maxChanges entries of the host's change log.
func (in intake) trimChanges() error {
	// "LIMIT -1" means no limit.
	const deleteOldest = `DELETE FROM has_patch_change
		WHERE "host id" = ?1 AND ("row id", "from day") IN (
			SELECT "row id", "from day" FROM has_patch_change
			WHERE "host id" = ?1
			ORDER BY Time DESC
			LIMIT -1 OFFSET ?2
		)`
	return in.db.run(deleteOldest, nil, in.hostID, int64(maxChanges))
}

// insertChange adds an entry to the host's change log.
func (in intake) insertChange(t *table, ref rowRef, timestamps []any) error {
	columns := `"host id", "row id", "from day"` + formatColumns(t.own) // t.own names the timestamps
	values := "?, ?, ?" + placeholders(len(timestamps))
	insert := "INSERT OR REPLACE INTO has_patch_change(" + columns + ") VALUES(" + values + ")"
	args := append([]any{in.hostID, ref.row, ref.since}, timestamps...)
	return in.db.run(insert, nil, args...)
}

// relinkChange points an entry of the host's change log to the row with its new values.
func (in intake) relinkChange(old rowRef, rowID int64) error {
	if old.row == rowID {
		return nil
	}
	const update = `UPDATE OR REPLACE has_patch_change
		SET "row id" = ?
		WHERE "host id" = ? AND "row id" = ? AND "from day" = ?`
	return in.db.run(update, nil, rowID, in.hostID, old.row, old.since)
}

// whyScanSuperseded returns why a scan is out of date if a later patch run did not succeed on its
// host. Otherwise it returns "".
func whyScanSuperseded(store *state.Store, id fleet.NodeID, scan fleet.CommandID, scanEnded int64) string {
	// The host's clock may be wrong, so prefer the end of the scan's command. If that command
	// is still running, the scan counts as newer than every run.
	runStarted, run := store.PatchUnreached(id)
	if c := store.Command(scan); c != nil {
		scanEnded = cmp.Or(c.Ended, math.MaxInt64)
	}
	if scanEnded >= runStarted {
		return ""
	}
	return fmt.Sprintf("%s%.8s; run fleet patch scan", fleet.ReasonUnreached, run)
}

// outOfService describes the problem of a host that stalled or went offline during patching,
// and so cannot report it.
func outOfService(store *state.Store, id fleet.NodeID, online bool) (string, fleet.ReasonCode) {
	h := store.PatchHost(id)
	if h.Kind == "" {
		return "", ""
	}
	if online && h.Kind != state.PatchStalled {
		return "", ""
	}
	h.Text = cmp.Or(h.Text, "it went offline while it was being patched")
	if h.Drained {
		return h.Problem(), fleet.HostDrained
	}
	return h.Problem(), ""
}
