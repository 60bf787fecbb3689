package engine

// Each change to an execution is stored as a complete record in one log entry, together with any
// command that it sends. This file keeps the record within the size limits of the log.

import (
	"strings"

	"fleet/node/fleet"
	"fleet/node/lib/wire"
	"fleet/node/spec/runbook"
	"fleet/raftfsm/entry"
)

const (
	// sizeMargin is left free for the parts of a record or entry that the size checks do not count.
	sizeMargin = 8 << 10

	// offlineIndexSize is how many bytes the size checks count for each host in run.offline.
	offlineIndexSize = 4

	// maxOpenRecord leaves room in a record for the outputs of a step and for the end of the execution.
	maxOpenRecord = entry.MaxRecord - runbook.MaxValues - 2*maxUses - sizeMargin
)

// checkSize rejects a step that has just been added, if the entry would be too large.
func (r *run) checkSize() error {
	if r.command == nil {
		return r.checkRoom(0)
	}
	return r.checkRoom(len(r.command.Request) + len(r.command.Document) + offlineIndexSize*len(r.offline))
}

// checkRoom checks that an entry can hold the record and a command of this many bytes.
func (r *run) checkRoom(command int) error {
	record := len(wire.MustMarshal(&r.e))
	limit := min(maxOpenRecord, entry.MaxSize-sizeMargin-command)
	if record > limit {
		return fleet.Errorf(fleet.TooLarge, "the record of its steps and targets has %d bytes; the limit is %d", record, limit)
	}
	return nil
}

// maxReason is SSM's limit for StatusDetails.
const maxReason = 250

// truncateReason truncates a reason to maxReason bytes of valid UTF-8.
func truncateReason(reason string) string {
	if len(reason) > maxReason {
		reason = reason[:maxReason-3] + "..."
	}
	return strings.ToValidUTF8(reason, "")
}
