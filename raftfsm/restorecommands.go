package raftfsm

// This file verifies the commands in a snapshot, which can come from a compromised voter. A command
// is signed by an operator or, if it is part of an execution such as a maintenance window, by the voters.
//
// A command has one invocation for each target host. Invocations are stored in shards of
// fleet.ShardSize, until the command is archived and has a History instead.
//
// r.step is the state that is being loaded, and r.old is the one that this replica already has.

import (
	"errors"
	"fmt"
	"slices"

	"fleet/node/fleet"
	"fleet/raftfsm/entry"
	"fleet/raftfsm/state"
)

func (r *restorer) loadContent(row *bytesRow) error {
	if r.step.Content(fleet.Sum(row.Bytes)) != nil {
		return errDuplicateRow
	}
	r.step.PutContent(row.Bytes)
	return nil
}

// loadCommand verifies a command by rebuilding it from its signed request. Targets named by ID
// can be verified, but past selector matches cannot.
func (r *restorer) loadCommand(row *fleet.Command) error {
	if r.step.Command(row.ID) != nil {
		return errDuplicateRow
	}

	want, req, err := r.rebuildCommand(row)
	if err != nil {
		return err
	}

	// These fields change after the command is created.
	want.Mint = row.Mint
	want.Counts = row.Counts
	want.Silent = row.Silent
	want.Ended = row.Ended
	want.Index = row.Index
	want.History = row.History
	if err := r.restoreExtension(want, row.ExtendedTo); err != nil {
		return err
	}
	if err := checkRowMatches("command", string(row.ID), row, want); err != nil {
		return err
	}

	if err := checkTargets(row.Targets, req.InstanceIds); err != nil {
		return fmt.Errorf("command %s: %w", row.ID, err)
	}
	if err := checkSelected(row.Targets, req.Targets); err != nil {
		return fmt.Errorf("command %s: %w", row.ID, err)
	}

	// A command that this replica knows must keep its targets. That of an execution needs no such
	// check, because the voters signed its targets.
	if known := r.old.Command(row.ID); known != nil && row.Execution == "" {
		if known.Request != row.Request || !slices.Equal(known.Targets, row.Targets) {
			return fmt.Errorf("the request or targets of command %s differ from this replica's", row.ID)
		}
	}

	// A mint is a round in which voters sign the tickets that let hosts run the command. Rounds are
	// numbered from 1.
	mint := row.Mint
	withinLifetime := row.Created <= mint.NotBefore && mint.NotBefore <= row.Expires+int64(entry.Skew)
	if mint.N == 0 || !withinLifetime {
		return fmt.Errorf("command %s has an invalid ticket authorization (mint)", row.ID)
	}
	if len(row.Counts) < countedStates {
		return fmt.Errorf("command %s has invalid counts", row.ID)
	}

	r.step.PutCommand(row)
	return nil
}

// rebuildCommand returns the row that a command had when it was created, and its request.
func (r *restorer) rebuildCommand(row *fleet.Command) (*fleet.Command, *entry.SendCommandV1, error) {
	if row.Execution != "" {
		return r.derivedCommand(row)
	}
	return r.rebuildOperatorCommand(row)
}

// rebuildOperatorCommand returns the row that an operator's command had when it was created.
func (r *restorer) rebuildOperatorCommand(row *fleet.Command) (*fleet.Command, *entry.SendCommandV1, error) {
	if fleet.IsDerivedID(string(row.ID)) {
		return nil, nil, reservedID(string(row.ID))
	}
	stored, op, err := r.signedBy(entry.KindSendCommand, string(row.ID))
	if err != nil {
		return nil, nil, err
	}
	req, err := entry.ParseSendCommand(stored.Request)
	if err != nil {
		return nil, nil, err
	}

	e := &entry.SendCommand{
		Authority:        entry.Authority{Stamp: stored.Stamp, ID: string(row.ID), Request: stored.Request, Proof: stored.Proof},
		Document:         r.step.Content(row.Document),
		Version:          row.DocumentVersion,
		ExecutionSeconds: row.ExecutionSeconds,
	}

	if err := e.Check(); err != nil {
		return nil, nil, err
	}
	c, err := newCommand(e, req, op, stored.Stamp, row.Targets)
	if err != nil {
		return nil, nil, err
	}
	if c.RunAs == fleet.Personal {
		c.Personal = row.Personal // not signed; see checkStoredGrant and checkPersonalAccounts
	}
	return c, req, nil
}

// checkTargets verifies that targets is sorted and matches the IDs in the request, if it names any.
func checkTargets(targets []fleet.NodeID, named []string) error {
	for i, id := range targets {
		if _, err := fleet.ParseNodeID(string(id)); err != nil {
			return err
		}
		if i > 0 && targets[i-1] >= id {
			return errors.New("the targets are not sorted")
		}
		if len(named) > 0 && !slices.Contains(named, string(id)) {
			return fmt.Errorf("target %s is not in the signed request", id)
		}
	}
	if len(named) > 0 && len(named) != len(targets) {
		return errors.New("the targets do not match the signed request")
	}
	return nil
}

// checkSelected verifies that targets is a subset of every InstanceIds selector, and equal to
// it if that is the only selector.
func checkSelected(targets []fleet.NodeID, selectors []fleet.Target) error {
	for _, s := range selectors {
		if s.Key != "InstanceIds" || slices.Contains(s.Values, "*") {
			continue
		}

		named := make(map[string]bool, len(s.Values))
		for _, id := range s.Values {
			named[id] = true
		}
		for _, id := range targets {
			if !named[string(id)] {
				return fmt.Errorf("target %s is not in the signed request", id)
			}
		}
		if len(selectors) == 1 && len(named) != len(targets) {
			return errors.New("the targets do not match the signed request")
		}
	}
	return nil
}

// loadShard verifies that a shard has one valid invocation for each target in its range.
func (r *restorer) loadShard(row *state.Shard) error {
	c := r.step.Command(row.Command)
	if c == nil {
		return fmt.Errorf("unknown command %s", row.Command)
	}
	if c.History != nil {
		return fmt.Errorf("command %s is archived but still has invocation rows", c.ID)
	}

	// Every shard is full, except possibly the last.
	targets := uint64(len(c.Targets))
	begin := uint64(row.N) * fleet.ShardSize
	if begin >= targets || uint64(len(row.Rows)) != min(targets-begin, fleet.ShardSize) {
		return fmt.Errorf("shard %d of command %s does not match the number of targets", row.N, c.ID)
	}

	for i := range row.Rows {
		inv := &row.Rows[i]
		inOrder := uint64(inv.Index) == begin+uint64(i)
		decided := inv.Decided > 0 // the index of the log entry that made the invocation final
		if !inOrder || !inv.State.Valid() || inv.State.Final() != decided {
			return fmt.Errorf("invocation %d of command %s is invalid", inv.Index, c.ID)
		}
	}
	r.step.PutShard(row)
	return nil
}

// checkCommands compares each command with its invocations or its archived history.
func (r *restorer) checkCommands() error {
	for _, c := range r.step.AllCommands() {
		if err := r.checkHistory(c); err != nil {
			return err
		}
		if err := r.checkCounts(c); err != nil {
			return err
		}
		if err := r.checkRateControl(c); err != nil {
			return err
		}
	}
	return nil
}

// checkCounts recounts a command's invocations, and compares the result with its stored counters.
func (r *restorer) checkCounts(c *fleet.Command) error {
	if c.History != nil {
		return nil // archived, so there are no rows to compare the counts with
	}

	counts := make([]uint32, len(c.Counts))
	var timedOut uint32
	for n := range shardCount(c) {
		for _, row := range r.step.Shard(c.ID, n) {
			if int(row.State) >= len(counts) {
				return fmt.Errorf("command %s has no counter for state %s", c.ID, row.State)
			}
			counts[row.State]++
			if unresponsive(&row) {
				timedOut++
			}
		}
	}

	unfinished := c.Unfinished() > 0
	if !slices.Equal(counts, c.Counts) || timedOut != c.Silent || unfinished != c.Open() {
		return fmt.Errorf("the counts of command %s do not match its invocations", c.ID)
	}
	return nil
}
