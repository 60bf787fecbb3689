package raftfsm

import (
	"slices"
	"strings"

	"fleet/node/fleet"
	"fleet/raftfsm/entry"
)

// applyRetire deletes finished commands and executions that are past retention, and returns their
// number. It keeps open commands and those that finished within the last hour. Proofs expire after
// ten minutes, so a deleted command cannot be replayed.
func applyRetire(s *step, e *entry.Retire) (any, error) {
	s.setTime(e.Stamp)
	executions, gone := s.retireExecutions()

	// Commands of executions have separate retention limits, so that they do not evict operators'
	// commands.
	var sent, derived []*fleet.Command
	for _, c := range s.Commands(0, "") {
		if c.Execution == "" {
			sent = append(sent, c)
		} else if e := s.Execution(c.Execution); e != nil && !e.Open() {
			derived = append(derived, c)
		}
	}
	gone = slices.Concat(gone, commandsToRetire(sent, s.stamp), commandsToRetire(derived, s.stamp))

	s.deleteCommands(gone)
	return executions + len(gone), nil
}

// deleteCommands deletes commands with their requests, documents and cancel requests.
func (s *step) deleteCommands(gone []*fleet.Command) {
	if len(gone) == 0 {
		return
	}

	for _, c := range gone {
		s.DeleteCommand(c)
		request := s.Request(entry.KindSendCommand, string(c.ID))
		if request == nil {
			request = s.Request(entry.KindDerive, string(c.ID))
		}
		s.DeleteRequest(request)
	}

	// Commands share documents, so delete only those that no remaining command uses.
	kept := map[fleet.Digest]bool{}
	for _, c := range s.Commands(0, "") {
		kept[c.Document] = true
	}
	for _, c := range gone {
		if !kept[c.Document] {
			s.DeleteContent(c.Document)
		}
	}

	for _, row := range s.Requests() {
		id, _, _ := strings.Cut(row.Object, "/")
		if row.Kind == entry.KindCancelCommand && s.Command(fleet.CommandID(id)) == nil {
			s.DeleteRequest(row)
		}
	}
}

// commandsToRetire returns the commands to delete at stamp. all must be sorted newest first.
func commandsToRetire(all []*fleet.Command, stamp int64) (gone []*fleet.Command) {
	commands := len(all)
	var targets, bytes int
	for _, c := range all {
		targets += len(c.Targets)
		bytes += historySize(c)
	}

	for _, c := range slices.Backward(all) {
		if len(gone) == entry.MaxRetired {
			break
		}
		if c.Open() {
			continue
		}

		overLimit := commands > entry.KeptCommands || targets > entry.KeptTargets || bytes > entry.KeptHistory
		evicted := overLimit && stamp >= c.Ended+int64(entry.KeptAtLeast)
		expired := stamp >= c.Ended+int64(entry.KeptFor)
		if !expired && !evicted {
			continue
		}

		gone = append(gone, c)
		commands--
		targets -= len(c.Targets)
		bytes -= historySize(c)
	}
	return gone
}

func historySize(c *fleet.Command) int {
	if c.History == nil {
		return 0
	}
	return int(c.History.Size)
}
