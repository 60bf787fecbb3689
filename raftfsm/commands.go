package raftfsm

import (
	"slices"
	"time"

	"fleet/node/fleet"
	"fleet/node/lib/wire"
	"fleet/raftfsm/entry"
	"fleet/raftfsm/state"
)

// countedStates is the initial length of Command.Counts. It must not change when a state is
// added, so that voters on different releases produce equal rows. count grows the slice when a
// command reaches a newer state.
const countedStates = 11

func sendCommand(s *step, e *entry.SendCommand, op *fleet.Operator) (string, error) {
	if s.Features() >= entry.WindowLevel && fleet.IsDerivedID(e.ID) {
		return "", reservedID(e.ID)
	}
	c, err := s.commandOf(e, op)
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

	var targets []fleet.NodeID
	if op.Limited() { // check permissions first, because later errors reveal names and values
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
	for _, r := range e.Rows {
		row := &rows[r.Index%fleet.ShardSize]
		switch {
		case row.State.Final():
			// A late or repeated result.
		case r.State == fleet.Cancelled && row.State == fleet.Released && r.Started == 0 && c.Stopped():
			// Not an operator's cancel: the command exceeded MaxErrors, and the host was told not to start.
			changed.move(row, skippedInvocation(c, row.Index))
		case r.State.Final():
			changed.move(row, r)
		case c.Hear(row.State, r.State) != row.State:
			r.State = c.Hear(row.State, r.State) // preserves a pending cancel
			changed.move(row, r)
		}
		current = append(current, *row)
	}

	changed.put(e.Shard(), rows)
	changed.finish()
	return current, nil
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
	if !c.Open() || !s.overdue(c.ReachBy()) {
		return c, nil
	}

	refusals := make(map[uint32]string, len(e.Said))
	for _, answer := range e.Said {
		refusals[answer.Index] = answer.Text
	}

	changed := s.beginCommandChange(c)
	for n := range shardCount(c) {
		rows := slices.Clone(s.Shard(c.ID, n))
		for i := range rows {
			row := &rows[i]
			if end, ok := s.timeOut(c, row, refusals[row.Index]); ok {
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
// it has not. The command's delivery deadline must have passed. refusal is the host's reason
// for not accepting the command, if it gave one.
func (s *step) timeOut(c *fleet.Command, row *fleet.Invocation, refusal string) (fleet.Invocation, bool) {
	end := fleet.Invocation{Index: row.Index, State: fleet.DeliveryTimedOut, Code: -1}
	switch {
	case row.State == fleet.Pending:
		end.Reason = reasonNotDelivered
		if refusal != "" {
			end.Reason = reasonNotTaken + refusal
		}

	case row.State == fleet.CancelPending:
		// The command can no longer start on the host, so the cancel succeeded.
		end.State = fleet.Cancelled
		end.Reason = reasonCancelled

	case row.State == fleet.Staged && s.overdue(c.NotAfter):
		end.Reason = reasonNoTurn

	case row.State.Holds() && s.overdue(finishDeadline(c, row)):
		// A cancel may not have arrived in time, so report a timeout, not Cancelled.
		switch {
		case row.Released == 0:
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

// change accumulates updates to a command and its invocation rows.
type change struct {
	s       *step
	command fleet.Command
	moved   int  // rows changed since the last put
	any     bool // whether any shard was stored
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
	return changed.any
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
		ch.any = true
		ch.moved = 0
	}
}

// finish stores the command if any row changed. It first terminates the waiting targets if
// MaxErrors is now exceeded, and marks the command ended if all rows are final.
func (ch *change) finish() *fleet.Command {
	c := &ch.command
	if !ch.any {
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
