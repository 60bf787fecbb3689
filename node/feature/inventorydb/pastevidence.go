package inventorydb

// A query about a past day (queryRun.at) must tell a host that had no matching rows from one that did
// not report them. The table "seen" therefore records on which days each host reported, and which
// inventory types were missing or failed. This file writes and reads that table.
//
// The record of a day is a map called gaps. Most built-in types succeed, so it lists only those that
// did not: a missing type has an empty partState, and a failed one has a Problem. Custom types are
// not known in advance, so it lists each one that the host reported.
//
// Older releases did not keep the table, so the days before its first one are estimated.

import (
	"encoding/json"
	"math"
	"strings"
	"time"

	"github.com/ncruces/go-sqlite3"

	"fleet/node/feature/inventory"
	"fleet/node/fleet"
	"fleet/node/spec/inventoryspec"
)

// seenSchema defines a row for each day on which a host reported. made is the time of the day's
// last report, and gaps is the JSON of its map.
const seenSchema = `
CREATE TABLE IF NOT EXISTS seen(day INTEGER NOT NULL, host INTEGER NOT NULL, made INTEGER NOT NULL, gaps TEXT NOT NULL, PRIMARY KEY(host, day)) WITHOUT ROWID;
CREATE INDEX IF NOT EXISTS seen_day ON seen(day);`

// recordsNewTypes is a marker in gaps, not a type. A row without it was written before release 0.4.0,
// which added newTypes. Those types were missing on that day, although the row does not list them.
const recordsNewTypes = "0.4.0"

var newTypes = []string{
	inventoryspec.RepositoryType,
	inventoryspec.ReplacedType,
	inventoryspec.ScapSummaryType,
	inventoryspec.ScapResultType,
	inventoryspec.ComponentType,
}

// recordDay notes that the host reported today.
func (in intake) recordDay(list *inventory.Signed) error {
	if dayOf(time.Unix(0, list.Made)) < dayOf(in.now) {
		return nil // an old report, copied from the leader or indexed again
	}

	// Start with every built-in type as missing, and correct that for each reported one.
	gaps := map[string]partState{}
	for _, t := range inventoryspec.Types {
		gaps[t.Name] = partState{}
	}
	err := in.db.run("SELECT type, captured, problem FROM part WHERE host = ?", func(s *sqlite3.Stmt) error {
		typ := s.ColumnText(0)
		part := partState{Captured: s.ColumnInt64(1), Problem: s.ColumnText(2)}
		if part.Problem != "" || strings.HasPrefix(typ, customPrefix) {
			gaps[typ] = part
		} else {
			delete(gaps, typ)
		}
		return nil
	}, in.hostID)
	if err != nil {
		return err
	}

	gaps[recordsNewTypes] = partState{}
	text, err := json.Marshal(gaps)
	if err != nil {
		return err
	}
	return in.db.run("INSERT OR REPLACE INTO seen VALUES(?, ?, ?, ?)", nil, dayOf(in.now), in.hostID, list.Made, string(text))
}

// historyStart returns the first day with rows and the first day in seen. The days
// between them were recorded by an older release.
func (q *queryRun) historyStart() (firstRowDay, firstSeenDay day, err error) {
	const never int64 = math.MaxInt64 // the result for an empty table
	const query = `SELECT
		coalesce((SELECT min(first) FROM host), ?1),
		coalesce((SELECT min(day) FROM seen), ?1)`
	readDays := func(s *sqlite3.Stmt) error {
		firstRowDay = day(s.ColumnInt64(0))
		firstSeenDay = day(s.ColumnInt64(1))
		return nil
	}
	err = q.db.run(query, readDays, never)
	return firstRowDay, firstSeenDay, err
}

// hostType identifies one inventory type of one host.
type hostType struct{ node, typ string }

// customRows returns which hosts had rows of the queried custom types on the queried day. Older
// releases did not record those types in the table "seen".
func (q *queryRun) customRows() (map[hostType]bool, error) {
	hadRows := map[hostType]bool{}
	for table, typ := range q.types {
		if !q.asked[typ] || !strings.HasPrefix(typ, customPrefix) {
			continue
		}

		linkedHosts := `SELECT "host id" FROM ` + sqlite3.QuoteIdentifier(table) + " h WHERE " + q.dayCondition()
		query := "SELECT node FROM host WHERE id IN (" + linkedHosts + ")"
		addHost := func(s *sqlite3.Stmt) error {
			hadRows[hostType{node: s.ColumnText(0), typ: typ}] = true
			return nil
		}
		if err := q.db.run(query, addHost); err != nil {
			return nil, err
		}
	}
	return hadRows, nil
}

// pastStates returns whether each host reported on the queried day, and which of these types it had.
// firstSeenDay is the first day in the table "seen".
func (q *queryRun) pastStates(types []string, firstSeenDay day) (map[fleet.NodeID]hostState, error) {
	hadRows, err := q.customRows()
	if err != nil {
		return nil, err
	}

	// These are the collectors of a host that have no data at present, in the format of gaps.
	const selectPresentGaps = `SELECT json_group_object(type, json_object('p', problem))
		FROM part
		WHERE part.host = id AND captured = 0`

	// For each host that was known on the queried day (?1), select its last row of seen until then, if any.
	query := `SELECT node, host.made, seen.made, day, gaps, (` + selectPresentGaps + `)
		FROM host
		LEFT JOIN seen ON seen.host = id
			AND day = (SELECT max(day) FROM seen s WHERE s.host = id AND day <= ?1)
		WHERE first <= ?1 AND ` + q.onlyHostsCondition()

	hosts := map[fleet.NodeID]hostState{}
	err = q.db.run(query, func(s *sqlite3.Stmt) error {
		var (
			node        = s.ColumnText(0)
			lastMade    = s.ColumnInt64(1)
			seenMade    = s.ColumnInt64(2)
			seenDay     = day(s.ColumnInt64(3))
			seenGaps    = s.ColumnText(4)
			presentGaps = s.ColumnText(5)
		)

		h := hostState{made: seenMade, current: seenDay == *q.at, parts: map[string]partState{}}
		if seenGaps == "" { // the host has no row in seen
			h.estimateReport(lastMade, *q.at, firstSeenDay)
		}

		gaps, err := parseGaps(seenGaps, presentGaps)
		if err != nil {
			return err
		}

		for _, typ := range types {
			h.addPastPart(typ, gaps, hadRows[hostType{node: node, typ: typ}])
		}
		hosts[fleet.NodeID(node)] = h
		return nil
	}, *q.at)
	return hosts, err
}

// estimateReport decides whether a host without a row in seen reported on the queried day. Only the
// time of its newest report, lastMade, is known.
func (h *hostState) estimateReport(lastMade int64, queried, firstSeenDay day) {
	if dayOf(time.Unix(0, lastMade)) < queried {
		h.made = lastMade // the host had stopped reporting
		return
	}

	// Assume that it reported, unless seen already existed and would show it.
	h.current = queried < firstSeenDay
}

// addPastPart adds a type to h.parts, if the host reported it on the day that gaps describes.
// hadRows is the result of customRows for this host and type.
func (h *hostState) addPastPart(typ string, gaps map[string]partState, hadRows bool) {
	recorded, listed := gaps[typ]
	succeeded := partState{Captured: h.made}

	// A custom type is listed if it was reported.
	if strings.HasPrefix(typ, customPrefix) {
		if listed {
			h.parts[typ] = recorded
		} else if hadRows {
			h.parts[typ] = succeeded
		}
		return
	}

	// A built-in type is listed if it was missing or failed.
	if !listed {
		h.parts[typ] = succeeded
	} else if recorded.Problem != "" {
		h.parts[typ] = recorded
	}
}

// parseGaps decodes a host's gaps on a past day, and adds the types that the release of that
// time did not record. If there is no record, a collector that has no data at present is
// assumed to have had none then.
func parseGaps(recorded, present string) (map[string]partState, error) {
	text := recorded
	gaps := map[string]partState{}
	if recorded == "" {
		text = present
		gaps[changeType] = partState{}
		gaps[inventoryspec.SessionPolicyType] = partState{}
		gaps[inventoryspec.AssociationType] = partState{}
		gaps[inventoryspec.WindowsUpdateType] = partState{}
	}

	if err := json.Unmarshal([]byte(text), &gaps); err != nil {
		return nil, err
	}
	if _, ok := gaps[recordsNewTypes]; !ok {
		for _, typ := range newTypes {
			gaps[typ] = partState{}
		}
	}
	return gaps, nil
}
