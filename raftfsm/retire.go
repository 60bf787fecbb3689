package raftfsm

import (
	"slices"
	"strings"

	"fleet/node/fleet"
	"fleet/raftfsm/entry"
)

// applyRetire deletes finished commands and executions that are past retention, and returns their
// number. It keeps open commands and those that finished within the last hour. An operator's signature
// on a request expires after ten minutes, so a deleted command cannot be replayed.
func applyRetire(s *step, e *entry.Retire) (any, error) {
	s.setTime(e.Stamp)
	executionCount, ofDeletedExecutions := s.retireExecutions()

	// Commands of executions have separate retention limits, so that they do not evict operators'
	// commands. Those of an open execution are always kept.
	var ofOperators, ofFinishedExecutions []*fleet.Command
	for _, c := range s.AllCommands() { // all, newest first
		if c.Execution == "" {
			ofOperators = append(ofOperators, c)
		} else if execution := s.Execution(c.Execution); execution != nil && !execution.Open() {
			ofFinishedExecutions = append(ofFinishedExecutions, c)
		}
	}

	gone := slices.Concat(
		ofDeletedExecutions,
		commandsToRetire(ofOperators, s.stamp),
		commandsToRetire(ofFinishedExecutions, s.stamp),
	)
	s.deleteCommands(gone)
	return executionCount + len(gone), nil
}

// deleteCommands deletes commands with their requests, documents and cancel requests.
func (s *step) deleteCommands(gone []*fleet.Command) {
	if len(gone) == 0 {
		return
	}

	for _, c := range gone {
		s.DeleteCommand(c)
		request := s.Request(entry.KindSendCommand, string(c.ID))
		if request == nil { // an execution sent the command, not an operator
			request = s.Request(entry.KindDerive, string(c.ID))
		}
		s.DeleteRequest(request)
	}

	// Commands share documents, so delete only those that no remaining command uses.
	kept := map[fleet.Digest]bool{}
	for _, c := range s.AllCommands() {
		kept[c.Document] = true
	}
	for _, c := range gone {
		if !kept[c.Document] {
			s.DeleteContent(c.Document)
		}
	}

	// A command can have several cancel requests. The Object of each starts with "COMMAND_ID/".
	for _, row := range s.Requests() {
		id, _, _ := strings.Cut(row.Object, "/")
		if row.Kind == entry.KindCancelCommand && s.Command(fleet.CommandID(id)) == nil {
			s.DeleteRequest(row)
		}
	}
}

// commandsToRetire returns the commands to delete at stamp: those that have expired and, while the
// remaining ones exceed a limit, the oldest. all must be sorted newest first.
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
