package recordings

// The commands of a session wait in its entry of the spool, until a voter has audited them (commands.go).

import (
	"slices"
	"strings"
	"time"

	"fleet/node/fleet"
	"fleet/node/peer/rpc"
	"fleet/raftfsm/entry"
)

// maxWaitingCommands limits the commands that wait in one entry, in bytes.
const maxWaitingCommands = 64 << 10

// commandOverhead is more than the encoding of a command takes in addition to its line.
const commandOverhead = 32

// spooledCommands is the part of an entry that has the session's commands.
type spooledCommands struct {
	Waiting []rpc.SessionCommand `msgpack:"w,omitempty"`
	Started int                  `msgpack:"s,omitempty"` // includes the omitted ones
	Omitted int                  `msgpack:"o,omitempty"` // those over a limit
}

// AddCommand queues a command of an open session for the audit trail. after is the time since the
// session began. It does not wait for the voters.
func (s *Spool) AddCommand(id fleet.CommandID, line string, after time.Duration) {
	s.disk.Lock()
	defer s.disk.Unlock()
	e, ok := s.entries[id]
	if !ok {
		return // it was evicted, and that was logged
	}

	e.Commands.add(line, after)
	s.saveLocked(e)
	s.notify()
}

func (c *spooledCommands) add(line string, after time.Duration) {
	if len(line) > rpc.MaxSessionCommand {
		line = strings.ToValidUTF8(line[:rpc.MaxSessionCommand-len(entry.Truncated)], "") + entry.Truncated
	}
	size := len(line) + commandOverhead
	for _, waiting := range c.Waiting {
		size += len(waiting.Line) + commandOverhead
	}

	c.Started++
	if c.Started > rpc.MaxSessionCommands || size > maxWaitingCommands {
		c.Omitted++
		return
	}
	c.Waiting = append(slices.Clip(c.Waiting), rpc.SessionCommand{Number: c.Started, Line: line, After: after})
}

// dropDelivered removes the commands up to a number. Copies of the entry share the list, so it makes a new one.
func (c *spooledCommands) dropDelivered(number int) (dropped bool) {
	before := len(c.Waiting)
	c.Waiting = slices.DeleteFunc(slices.Clone(c.Waiting), func(w rpc.SessionCommand) bool { return w.Number <= number })
	return len(c.Waiting) < before
}
