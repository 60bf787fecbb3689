package recordings

// The spool is a host's queue of session summaries that the voters have yet to store. This file
// defines its entries. An emergency session is one that the root key authorized. Its entry remains
// after delivery, so that the host keeps warning about it.

import (
	"io"
	"time"

	"fleet/node/fleet"
	"fleet/node/lib/bounded"
	"fleet/node/lib/wire"
	"fleet/node/peer/rpc"
)

// spooled is the entry of one session. Its summary is sent again whenever the session reaches a
// later stage, such as stageOpen or stageEnded. Only the exported fields survive a restart.
type spooled struct {
	Version  int               `msgpack:"v"`
	Report   rpc.SessionReport `msgpack:"r"`
	Reported int64             `msgpack:"t,omitempty"` // Unix seconds at which the last report was delivered
	Commands spooledCommands   `msgpack:"c"`

	sentCommand int // the number of the last command that this attempt has delivered

	sent    int   // the stage of the summary that voters have, or 0 if they have none
	offset  int64 // how much of the recording voters have
	unsaved bool  // the last write failed
}

func parseSpooled(r io.Reader) (e spooled, err error) {
	b, err := bounded.Read(r, maxSpoolEntry)
	if err != nil {
		return e, err
	}
	if err := wire.Unmarshal(b, &e); err != nil {
		return e, err
	}
	if e.Version != spoolVersion {
		return e, fleet.Errorf(fleet.Invalid, "unsupported session summary version %d", e.Version)
	}
	return e, e.Report.Validate()
}

// Priorities of spooled entries, in ascending order.
const (
	priorityReported = iota
	priorityEnded
	priorityEmergency
	priorityOpen
)

// priority decides which entries are reported first and evicted last.
func (s *spooled) priority() int {
	switch {
	case s.Reported != 0:
		return priorityReported
	case s.Report.Summary.Ending == "":
		return priorityOpen
	case s.Report.Summary.Emergency:
		return priorityEmergency
	}
	return priorityEnded
}

func (s *spooled) needsWarning(now time.Time) bool {
	return s.Report.Summary.Emergency && (s.Reported == 0 || now.Sub(time.Unix(s.Reported, 0)) < warnFor)
}
