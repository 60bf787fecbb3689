// Package engine computes the next step of an execution from a voter's state.
//
// An execution is a run of a maintenance window, rollout or runbook. Each change to it is a new
// record in the log. The leader is not trusted to write one alone, so other voters compute
// ("derive") the same record and sign it.
//
// The package is therefore pure: voters with the same state and the same Input produce the same
// bytes. The leader supplies the Input. A voter checks its times against its own clocks; the rest
// of it can only hold hosts back, fail them, explain a missed run or give a runbook a host's
// PingStatus.
//
// Voters of this release and the previous one must also agree (TestGolden). A change to a record, a
// command or a stored error text therefore applies only from this release's feature level, which
// state.View.Features reports.
package engine

import (
	"bytes"
	"cmp"
	"fmt"
	"slices"
	"time"

	"fleet/node/fleet"
	"fleet/node/identity"
	"fleet/node/lib/wire"
	"fleet/node/spec/patchspec"
	"fleet/node/spec/window"
	"fleet/raftfsm"
	"fleet/raftfsm/entry"
	"fleet/raftfsm/state"
)

// Input holds the inputs of a derivation besides the state. One of Execution, Window,
// Association, Parent and Trigger selects what to derive.
type Input struct {
	Execution   string // the open execution to advance
	Window      string // the window whose next scheduled run to record
	Association string // the association whose change to roll out, or whose scheduled run to start
	Parent      string // the execution whose next child run to start
	Trigger     *Triggered

	// Repeat derives the record of Execution again without advancing it, so that other voters can sign it.
	Repeat bool

	Time  int64  // the wall clock, which drives schedules
	Stamp int64  // fleet time, which drives commands and permissions
	Index uint64 // a log index that the state covers

	Offline  func(fleet.NodeID) bool
	Eligible []fleet.NodeID // hosts that store the log without voting; roles treat them as voters
	Obstacle string         // why the leader's earlier attempts failed

	// Doubtful has the keys of successful patch results that count as failures. Only a leader of release
	// 0.6.0 names any, such as when it has neither a heartbeat nor the output of a host.
	Doubtful map[uint32]bool

	// Output returns the standard output that a host signed for. An error other than ErrOutputLost,
	// or of kind TooLarge, postpones the derivation.
	Output func(key uint32, c *fleet.Command, row *fleet.Invocation) ([]byte, error)
	// Like returns the value of a task's Like parameter: the package versions that its reference
	// hosts signed.
	Like func(task string, hosts []*fleet.Node) ([]string, error)
	// Platform returns the PlatformType that a host signed in its inventory, or "".
	Platform func(fleet.NodeID) string
	// PatchStates returns the hosts' current patch states, as far as owner may read them. It omits a host
	// whose state is unknown. An error postpones the derivation, unless its kind is Denied.
	PatchStates func(owner *fleet.Operator, hosts []*fleet.Node) (map[fleet.NodeID]patchspec.InstanceState, error)
}

// Next returns the next entry without signatures and stamp, or nil if there is nothing to do.
func Next(v state.View, in Input) (*entry.Derive, error) {
	r := newAnyRun(&run{View: v, in: in})

	if row := v.Execution(in.Execution); row != nil {
		if !row.Open() {
			return nil, nil
		}
		if in.Repeat {
			return r.repeatRecord(row), nil
		}
		before := forceRecord
		if !r.needsSpareSignature(row) {
			before = wire.MustMarshal(&row.Execution)
		}
		r.resume(row)
		return r.nextEntry(before)
	}

	if in.Parent != "" {
		child := r.nextChild(v.Execution(in.Parent))
		if child == nil {
			return nil, nil
		}
		return child.nextEntry(forceRecord)
	}

	due, err := r.startIfDue()
	if err != nil {
		return nil, err
	}
	if !due {
		return nil, nil
	}
	return r.nextEntry(forceRecord)
}

// startIfDue sets r.e to a new execution of the Input's trigger, association or window, and reports
// whether one is due.
func (r *anyRun) startIfDue() (due bool, _ error) {
	switch {
	case r.in.Trigger != nil:
		return r.startTriggered()
	case r.in.Association != "":
		return r.asAssociation().startRolloutIfDue()
	default:
		return r.asWindow().startScheduled()
	}
}

// forceRecord differs from the encoding of every execution. As the argument of nextEntry, it
// results in an entry even if nothing changes.
var forceRecord []byte

// nextEntry advances r.e as far as it can, and returns the entry that records it. before is the
// encoding of the stored execution. There is no entry if r.e still has that encoding.
func (r *anyRun) nextEntry(before []byte) (*entry.Derive, error) {
	if r.e.Status == fleet.ExecutionPending {
		return nil, nil // a run stays pending until its role is approved
	}

	switch {
	case !r.e.Open():
		// It has just ended, or was declined, so only the record is missing.
	case r.e.Run != nil:
		r.advanceRunbook()
		r.recordSubjectDigest()
	default: // it has tasks instead of a runbook
		r.advance()
	}
	if r.retry != nil {
		return nil, r.retry
	}
	if bytes.Equal(before, wire.MustMarshal(&r.e)) {
		return nil, nil
	}
	return r.entryOfRecord(), nil
}

// repeatRecord returns an entry that changes nothing in an execution but its Sequence. There is none for a
// record that is not endorsed, because new signatures would make a forged one count.
func (r *run) repeatRecord(row *state.Execution) *entry.Derive {
	if !r.Endorsed(row) {
		return nil
	}
	r.e = row.Execution
	return r.entryOfRecord()
}

// entryOfRecord returns the entry with r.e as the execution's next record.
func (r *run) entryOfRecord() *entry.Derive {
	r.e.Sequence++
	trust := r.Trust()
	record := entry.Derived{
		Fleet:        trust.Fleet,
		Epoch:        trust.Epoch,
		TrustVersion: trust.Version,
		Stamp:        r.in.Stamp,
		Index:        r.in.Index,
		Execution:    r.e,
		Offline:      r.offline,
	}
	if r.effect != nil {
		record.Effect = new(fleet.Sum(r.effect.Attestation.Statement))
	}
	return &entry.Derive{Record: record.Encode(), Command: r.command, Effect: r.effect}
}

// resignAfter is how often a run that lacks a spare signature is signed again.
const resignAfter = 5 * time.Minute

// needsSpareSignature reports whether a waiting run should be signed again. Its record is valid only while
// K current voters have signed it, so without a spare signature, replacing one could end the run.
func (r *run) needsSpareSignature(row *state.Execution) bool {
	if row.Run == nil || r.in.Stamp < row.Stamp+int64(resignAfter) {
		return false
	}

	trust := r.Trust()
	byCurrentVoters := 0
	for _, signature := range row.Signatures {
		if slices.ContainsFunc(trust.Voters, func(voter identity.TrustVoter) bool { return voter.Key.ID() == signature.Key }) {
			byCurrentVoters++
		}
	}
	return byCurrentVoters <= trust.K && len(trust.Voters) > trust.K
}

// bindVersion binds an execution to the newest version of its window or association.
func (r *run) bindVersion(version *fleet.DefinitionVersion) {
	r.e.Version = version.N
	r.e.Source = version.Index
	r.e.Owner = state.OwnerName(version)
}

// earlierRunsSuffix returns the suffix for the reason of a record that covers this many scheduled runs.
func earlierRunsSuffix(runs int) string {
	switch runs {
	case 1:
		return ""
	case 2:
		return "; this also covers the run before it"
	}
	return fmt.Sprintf("; this also covers the %d runs before it", runs-1)
}

// endAsMissed ends the execution as missed. runs is how many scheduled runs its record covers.
func (r *taskRun) endAsMissed(runs int) {
	obstacle := cmp.Or(r.in.Obstacle, "the fleet had no quorum, or the clocks were changed")
	reason := "it could not start in time" + earlierRunsSuffix(runs) + ": " + obstacle
	if r.PredatesRestore(r.e.Due) {
		reason = "the fleet was restored, so it may have run without a record" + earlierRunsSuffix(runs) +
			"; check the hosts before you repeat it"
	}
	r.setFinalStatus(fleet.ExecutionMissed, reason)
}

// begin starts an execution, unless something prevents it.
func (r *taskRun) begin() {
	if r.broken != nil {
		r.setFinalStatus(fleet.ExecutionFailed, r.broken.Error())
		return
	}

	r.e.StartBy = r.e.Due + int64(window.StartWithin(r.window))
	other := raftfsm.OtherOpen(r.View, &r.e)
	switch {
	case r.in.Time >= r.e.StartBy:
		r.endAsMissed(1)
	case other != nil && r.e.Type == fleet.WindowType:
		r.setFinalStatus(fleet.ExecutionSkipped, "it overlaps run "+other.ID[:8]+", which had not finished")
	case len(r.window.Tasks) == 0:
		r.setFinalStatus(fleet.ExecutionSkipped, "the window has no tasks")
	default:
		r.e.Status = fleet.ExecutionInProgress
		r.e.Started = r.in.Time
	}
}

// setFinalStatus gives an execution its final status, whether or not it has started.
func (r *run) setFinalStatus(status fleet.ExecutionStatus, reason string) {
	r.e.Status = status
	r.e.Reason = truncateReason(reason)
	r.e.Ended = r.in.Time
}

// freezeReason describes the change freeze, if any, that covers the due time or the current time.
func (r *run) freezeReason() string {
	whenDue := BlockingFreeze(r.View, r.e.Name, time.Unix(0, r.e.Due))
	current := BlockingFreeze(r.View, r.e.Name, time.Unix(0, r.in.Time))
	if name := cmp.Or(whenDue, current); name != "" {
		return fleet.ReasonFreeze + name
	}
	return ""
}

// skipForFreeze ends an execution that a change freeze covers.
func (r *windowRun) skipForFreeze() {
	r.setFinalStatus(fleet.ExecutionSkipped, r.freezeReason())
	r.e.ReasonCode = fleet.RunFrozen
}
