package raftfsm

// A command has one invocation row for each target host. The rows are stored in shards of
// fleet.ShardSize, and the command counts how many are in each state. A row normally moves like this:
//
//	without rate control:  Pending -> InProgress -> a final state
//	with rate control:     Pending -> Staged -> Released -> InProgress -> a final state
//
// A Staged host has accepted the command, and waits until the leader releases it. A host acts only
// on a ticket that the voters have signed, and each round of signing is called a mint.

import (
	"cmp"
	"slices"
	"time"

	"fleet/node/fleet"
	"fleet/node/lib/wire"
	"fleet/raftfsm/entry"
	"fleet/raftfsm/state"
)

// countedStates is the initial length of Command.Counts. It must not change when a state is
// added, so that voters on different releases produce equal rows. adjustStateCount grows the slice
// when a command reaches a newer state.
const countedStates = 11

func sendCommand(s *step, e *entry.SendCommand, op *fleet.Operator) (string, error) {
	if s.Features() >= entry.WindowLevel && fleet.IsDerivedID(e.ID) {
		return "", reservedID(e.ID)
	}
	c, err := s.commandOf(e, op)
	if err != nil {
		return "", err
	}
	c.Personal, err = s.grantAccount(c, e.Request, op)
	if err != nil {
		return "", err
	}

	s.PutContent(e.Document)
	s.PutCommand(c)
	s.storeRequest(entry.KindSendCommand, e.ID, &e.Authority)
	return e.ID, nil
}

// commandOf checks a command that op sends, and returns its row.
func (s *step) commandOf(e *entry.SendCommand, op *fleet.Operator) (*fleet.Command, error) {
	req, err := entry.ParseSendCommand(e.Request)
	if err != nil {
		return nil, err
	}

	// If roles limit the operator, resolving the targets is also the permission check. It must then
	// come first, because the errors below reveal names and values. Other operators resolve them last.
	var targets []fleet.NodeID
	if op.Limited() {
		targets, err = newConfinement(s.View, op, s.stamp).commandTargets(req)
		if err != nil {
			return nil, err
		}
	}

	if err := s.checkUses(req); err != nil {
		return nil, err
	}
	if err := s.checkNotify(req, e.Request); err != nil {
		return nil, err
	}
	if err := s.checkSSMFields(e.Request); err != nil {
		return nil, err
	}
	if err := s.checkPatchRun(req, e.Request, op); err != nil {
		return nil, err
	}

	if !op.Limited() {
		targets, err = s.Resolve(req.InstanceIds, req.Targets)
		if err != nil {
			return nil, err
		}
	}

	if s.Command(fleet.CommandID(e.ID)) != nil {
		return nil, fleet.Errorf(fleet.Conflict, "command %s already exists", e.ID)
	}
	c, err := newCommand(e, req, op.Name, s.stamp, targets)
	if err != nil {
		return nil, err
	}
	c.Index = s.index
	return c, nil
}

// newCommand builds the command row from an entry, its parsed request and the resolved targets.
func newCommand(e *entry.SendCommand, req *entry.SendCommandV1, op fleet.OperatorName, stamp int64,
	targets []fleet.NodeID) (*fleet.Command, error) {
	digest := fleet.Sum(e.Document)
	if digest != req.Digest() {
		return nil, fleet.CodeErrorf(fleet.Invalid, "InvalidDocument",
			"the content of document %s has the SHA-256 %s, the request asks for %s", req.DocumentName, digest, req.DocumentHash)
	}
	exactVersion := req.DocumentVersion != "" && req.DocumentVersion[0] != '$' // not $DEFAULT or $LATEST
	if exactVersion && req.DocumentVersion != e.Version {
		return nil, fleet.CodeErrorf(fleet.Invalid, "InvalidDocumentVersion",
			"this is version %s of document %s, the request asks for %s", e.Version, req.DocumentName, req.DocumentVersion)
	}

	if req.Parameters == nil {
		req.Parameters = map[string][]string{}
	}
	parameters := wire.MustMarshal(wire.StringMap(req.Parameters))
	c := &fleet.Command{
		ID:               fleet.CommandID(e.ID),
		Attempt:          1,
		Operator:         op,
		Request:          fleet.Sum(e.Request),
		DocumentName:     req.DocumentName,
		DocumentVersion:  e.Version,
		Document:         digest,
		Parameters:       parameters,
		ParametersDigest: fleet.Sum(parameters),
		RunAs:            req.RunAs,
		Comment:          req.Comment,
		Selectors:        req.Targets,
		Targets:          targets,
		Notify:           req.Notify,
		ServiceRole:      req.ServiceRoleArn,
		Destinations:     req.Destinations,
		Created:          stamp,
		DeliverySeconds:  uint32(req.TimeoutSeconds),
		ExecutionSeconds: e.ExecutionSeconds,
		MaxConcurrency:   req.MaxConcurrency,
		MaxErrors:        req.MaxErrors,
		PatchRun:         req.PatchRun,
		Mint:             fleet.Mint{N: 1, NotBefore: stamp},
		Counts:           make([]uint32, countedStates),
	}

	// NotAfter is the last time at which a host may start, and Expires that by which all must finish.
	c.NotAfter = stamp + int64(c.DeliverySeconds)*int64(time.Second)
	if c.Staged() {
		c.NotAfter = lastStartDeadline(c)
	}
	c.Expires = c.NotAfter + int64(c.ExecutionSeconds)*int64(time.Second) + int64(entry.ExpiryGrace)

	c.Counts[fleet.Pending] = uint32(len(targets))
	if len(targets) == 0 {
		c.Ended = stamp // NoInstancesInTag: with no targets, the command finishes immediately
	}
	return c, nil
}

func answerCommand(s *step, id string) any { return s.Command(fleet.CommandID(id)) }

// command returns the command that an entry refers to, and checks its attempt number.
func (s *step) command(id fleet.CommandID, attempt uint32) (*fleet.Command, error) {
	c, err := s.FindCommand(id)
	if err != nil {
		return nil, err
	}
	if c.Attempt != attempt {
		return nil, fleet.Errorf(fleet.Conflict, "command %s is in attempt %d, not %d", id, c.Attempt, attempt)
	}
	return c, nil
}

// applyMint advances a command's mint, which authorizes voters to sign new tickets for targets that
// have not been reached.
func applyMint(s *step, e *entry.Mint) (any, error) {
	s.setTime(e.Stamp)
	c, err := s.command(e.Command, e.Attempt)
	if err != nil {
		return nil, err
	}

	switch {
	case !c.Open():
		return nil, fleet.Errorf(fleet.Conflict, "command %s has finished", c.ID)
	case c.Cancelled():
		return nil, fleet.Errorf(fleet.Conflict, "command %s is cancelled", c.ID)
	case e.N != c.Mint.N+1:
		return nil, fleet.Errorf(fleet.Conflict, "signing round %d of command %s cannot follow round %d", e.N, c.ID, c.Mint.N)
	case s.stamp >= c.Expires:
		return nil, fleet.Errorf(fleet.Expired, "command %s expired at %s", c.ID, formatTime(c.Expires))
	case e.NotBefore < c.Created || e.NotBefore > s.stamp+int64(entry.Skew):
		return nil, fleet.Errorf(fleet.Invalid,
			"signing round %d of command %s starts at %s, which is before the command or in the future",
			e.N, c.ID, formatTime(e.NotBefore))
	}

	changed := *c
	if e.Extend {
		deadline, ok := ExtendedDeadline(s.View, c, s.stamp)
		if !ok {
			return nil, fleet.Errorf(fleet.Conflict, "the delivery deadline of command %s cannot be extended", c.ID)
		}
		extendDelivery(&changed, deadline)
	}
	changed.Mint = fleet.Mint{N: e.N, NotBefore: e.NotBefore}
	changed.Index = s.index
	s.PutCommand(&changed)
	return &changed, nil
}

// applyResults applies the results that hosts reported. Final rows never change: a late result is
// ignored, and the current row is returned so that the sender stops retrying.
func applyResults(s *step, e *entry.Results) (any, error) {
	s.setTime(e.Stamp)
	c, err := s.command(e.Command, e.Attempt)
	if err != nil {
		return nil, err
	}
	// The rows are sorted, so the last one has the highest index.
	if last := e.Rows[len(e.Rows)-1].Index; uint64(last) >= uint64(len(c.Targets)) {
		return nil, fleet.Errorf(fleet.Invalid, "command %s has %d targets, so index %d is out of range", c.ID, len(c.Targets), last)
	}
	if c.History != nil {
		return []fleet.Invocation(nil), nil // archived, so every row is final
	}

	rows := slices.Clone(s.Shard(c.ID, e.Shard()))
	changed := s.beginCommandChange(c)
	current := make([]fleet.Invocation, 0, len(e.Rows))
	for _, reported := range e.Rows {
		row := &rows[reported.Index%fleet.ShardSize]
		changed.applyReport(c, row, reported)
		current = append(current, *row)
	}

	changed.put(e.Shard(), rows)
	changed.finish()
	return current, nil
}

// applyReport updates a row from its host's report. c is the command as it was before this entry.
func (ch *change) applyReport(c *fleet.Command, row *fleet.Invocation, reported fleet.Invocation) {
	if row.State.Final() {
		return // a late or repeated result
	}

	// Once a command has exceeded MaxErrors, released hosts are told not to start. They report that
	// as Cancelled, although no operator canceled the command.
	canceledBeforeStart := row.State == fleet.Released && reported.State == fleet.Cancelled && reported.Started == 0
	if canceledBeforeStart && c.Stopped() {
		ch.move(row, skippedInvocation(c, row.Index))
		return
	}
	if reported.State.Final() {
		ch.move(row, reported)
		return
	}

	// This is a progress report. Hear allows only valid transitions, and preserves a pending cancel.
	if next := c.Hear(row.State, reported.State); next != row.State {
		reported.State = next
		ch.move(row, reported)
	}
}

// Reasons for invocations that the state machine finishes without a result from the host.
const (
	reasonCancelled    = "cancelled; the host was not reached, or did not answer, before the time to deliver was over"
	reasonNotDelivered = fleet.ReasonNotDelivered
	reasonNotTaken     = fleet.ReasonNotTaken
	reasonNotReported  = fleet.ReasonNotReported
	reasonNoTurn       = "its turn did not come before the time to begin was over"
	reasonNotReleased  = "it was not begun: %d failed, more than MaxErrors %s"
	reasonNotReleased2 = "it was not begun: %d failed or fell silent in their turn, more than MaxErrors %s"

	reasonSilentReleased = fleet.ReasonSilentReleased
	reasonSilentBegun    = fleet.ReasonSilentBegun
)

// unresponsive reports whether a released target timed out without reporting a result. The
// command itself may have taken the host down.
func unresponsive(row *fleet.Invocation) bool {
	return row.Released != 0 && row.State == fleet.DeliveryTimedOut && fleet.HostSilent.In(row.Reason)
}

// applyExpire times out invocations whose deadline, plus entry.Skew, has passed: the delivery
// deadline for pending targets, the start deadline for staged ones, and the execution deadline
// for the rest. A canceled invocation becomes Cancelled only if it was never delivered,
// because a host that accepted the command and then went offline may have run it to
// completion.
func applyExpire(s *step, e *entry.Expire) (any, error) {
	s.setTime(e.Stamp)
	c, err := s.command(e.Command, e.Attempt)
	if err != nil {
		return nil, err
	}
	if len(e.NotAttempted) > 0 && s.Features() < entry.ExtendLevel {
		return nil, errExtendLevel
	}
	if !c.Open() || !s.overdue(c.ReachBy()) {
		return c, nil
	}

	pendingReasons := map[uint32]string{}
	for _, index := range e.NotAttempted {
		pendingReasons[index] = fleet.ReasonNotAttempted
	}
	for _, answer := range e.Said {
		pendingReasons[answer.Index] = reasonNotTaken + answer.Text
	}

	changed := s.beginCommandChange(c)
	for n := range shardCount(c) {
		rows := slices.Clone(s.Shard(c.ID, n))
		for i := range rows {
			row := &rows[i]
			if end, ok := s.timeOut(c, row, pendingReasons[row.Index]); ok {
				changed.move(row, end)
			}
		}
		changed.put(n, rows)
	}
	return changed.finish(), nil
}

// overdue reports whether a deadline, plus entry.Skew, has passed.
func (s *step) overdue(deadline int64) bool { return s.stamp > deadline+int64(entry.Skew) }

// timeOut returns the final result of an invocation that has missed its deadline, or false if
// it has not. The command's delivery deadline must have passed. pendingReason is why the
// host has not accepted the command, or empty if it was unreachable.
func (s *step) timeOut(c *fleet.Command, row *fleet.Invocation, pendingReason string) (fleet.Invocation, bool) {
	end := fleet.Invocation{Index: row.Index, State: fleet.DeliveryTimedOut, Code: -1}
	switch {
	case row.State == fleet.Pending:
		end.Reason = cmp.Or(pendingReason, reasonNotDelivered)

	case row.State == fleet.CancelPending:
		// The command can no longer start on the host, so the cancel succeeded.
		end.State = fleet.Cancelled
		end.Reason = reasonCancelled

	case row.State == fleet.Staged && s.overdue(c.NotAfter):
		end.Reason = reasonNoTurn

	case row.State.Holds() && s.overdue(finishDeadline(c, row)):
		// The host may have started. A cancel may not have arrived in time, so report a timeout, not Cancelled.
		switch {
		case row.Released == 0: // no release time, so no rate control
			end.Reason = reasonNotReported
		case row.State == fleet.Released:
			end.Reason = reasonSilentReleased
		default:
			end.Reason = reasonSilentBegun
		}
		end.Started = row.Started

	default:
		return fleet.Invocation{}, false
	}
	return end, true
}

// shardCount returns the number of shards that hold a command's invocations.
func shardCount(c *fleet.Command) uint32 {
	return uint32((len(c.Targets) + fleet.ShardSize - 1) / fleet.ShardSize)
}

// change accumulates updates to a command and its invocation rows. For each shard, call move on a
// copy of its rows, and then put. Call finish after the last shard.
type change struct {
	s       *step
	command fleet.Command
	moved   int  // rows changed since the last put
	stored  bool // whether any shard was stored
}

// beginCommandChange starts a change on a copy of c, because stored rows are immutable.
func (s *step) beginCommandChange(c *fleet.Command) *change {
	ch := &change{s: s, command: *c}
	ch.command.Counts = slices.Clone(c.Counts)
	return ch
}

// moveRows gives each row of a command the state that next returns for it, and reports
// whether any changed.
func (s *step) moveRows(c *fleet.Command, next func(fleet.Invocation) fleet.Invocation) bool {
	changed := s.beginCommandChange(c)
	for n := range shardCount(c) {
		rows := slices.Clone(s.Shard(c.ID, n))
		for i := range rows {
			if moved := next(rows[i]); moved.State != rows[i].State {
				changed.move(&rows[i], moved)
			}
		}
		changed.put(n, rows)
	}
	changed.finish()
	return changed.stored
}

// move replaces a row with next and updates the counts. It preserves the release time.
func (ch *change) move(row *fleet.Invocation, next fleet.Invocation) {
	next.Released = max(next.Released, row.Released)
	adjustStateCount(&ch.command, row.State, -1)
	adjustStateCount(&ch.command, next.State, +1)

	*row = next
	if row.State.Final() {
		row.Decided = ch.s.index
	}
	if unresponsive(row) {
		ch.command.Silent++
	}
	ch.moved++
}

// put stores a shard if any of its rows changed.
func (ch *change) put(n uint32, rows []fleet.Invocation) {
	if ch.moved > 0 {
		ch.s.PutShard(&state.Shard{Command: ch.command.ID, N: n, Rows: rows})
		ch.stored = true
		ch.moved = 0
	}
}

// finish stores the command if any row changed. It first terminates the waiting targets if
// MaxErrors is now exceeded, and marks the command ended if all rows are final.
func (ch *change) finish() *fleet.Command {
	c := &ch.command
	if !ch.stored {
		return ch.s.Command(c.ID)
	}

	ch.terminateUnreleased()
	if c.Unfinished() == 0 {
		c.Ended = ch.s.stamp
	}
	c.Index = ch.s.index
	ch.s.PutCommand(c)
	return c
}

// adjustStateCount adjusts the number of a command's invocations that are in a state.
func adjustStateCount(c *fleet.Command, s fleet.InvocationState, by int) {
	for len(c.Counts) <= int(s) {
		c.Counts = append(c.Counts, 0)
	}
	c.Counts[s] = uint32(int(c.Counts[s]) + by)
}
