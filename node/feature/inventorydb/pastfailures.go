package inventorydb

// A host forgets its runs of an association when it stops being a target, and a removed host cannot
// be asked. The history of the hosts' reports still shows roughly when they were failing.

import (
	"context"
	"math"
	"time"

	"github.com/ncruces/go-sqlite3"

	"fleet/node/fleet"
)

// A FailurePeriod contains a time in which an association was failing on a host. The index keeps
// only days, so the period can be longer than that time.
type FailurePeriod struct {
	Version     uint32 // of the association
	From, Until time.Time
}

// AssociationFailures returns the periods in which each host has reported an association as failed.
func (d *DB) AssociationFailures(ctx context.Context, name string) (map[fleet.NodeID][]FailurePeriod, error) {
	const query = `SELECT node, Since, "from day", "end day", made, Version
FROM row_association CROSS JOIN has_association USING ("row id") CROSS JOIN host ON id = "host id"
WHERE Name = ?1 AND Name = ?1 COLLATE BINARY AND Status = 'Failed'`
	const colNode, colSince, colFromDay, colEndDay, colMade, colVersion = 0, 1, 2, 3, 4, 5

	failures := map[fleet.NodeID][]FailurePeriod{}
	err := d.read(ctx, query, func(s *sqlite3.Stmt) {
		period := FailurePeriod{
			Version: uint32(min(max(s.ColumnInt64(colVersion), 0), math.MaxUint32)),
			From:    day(s.ColumnInt64(colFromDay)).start(),
			Until:   time.Unix(0, s.ColumnInt64(colMade)), // the host's last report
		}
		if since := instantOf(s.ColumnInt64(colSince)); since != 0 && since.Nanos() < period.From.UnixNano() {
			period.From = time.Unix(0, since.Nanos())
		}
		hasEnded := s.ColumnType(colEndDay) != sqlite3.NULL
		if midnight := day(s.ColumnInt64(colEndDay) + 1).start(); hasEnded && midnight.Before(period.Until) {
			period.Until = midnight
		}

		host := fleet.NodeID(s.ColumnText(colNode))
		failures[host] = append(failures[host], period)
	}, name)
	return failures, err
}

func (d day) start() time.Time { return time.Unix(int64(d)*86400, 0) }
