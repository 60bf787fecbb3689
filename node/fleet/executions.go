package fleet

// This file has the stored records of executions, which are jobs that the voters run in steps. Voters
// are the servers that hold the fleet's state. A field that names a feature level is used only once
// all of them support that level. The API's types are in executionapi.go.

import "strings"

// RolloutType is the type of an ad hoc execution whose request includes its tasks. Its name is
// that of the operator or lease that started it.
const RolloutType = "Rollout"

// ExecutionStatus is the state of an execution or of one of its steps.
type ExecutionStatus string

// Statuses. All but the first three are final.
const (
	ExecutionPending    ExecutionStatus = "Pending" // requested; the voters have not started it
	ExecutionInProgress ExecutionStatus = "InProgress"
	ExecutionWaiting    ExecutionStatus = "Waiting" // waiting for an approval or a lock, or to be resumed
	ExecutionSuccess    ExecutionStatus = "Success"
	ExecutionIncomplete ExecutionStatus = "Incomplete" // nothing made it fail, but not every host did all of its work
	ExecutionCutOff     ExecutionStatus = "TimedOut"   // no host failed, but the cutoff left some work undone
	ExecutionFailed     ExecutionStatus = "Failed"
	ExecutionCancelled  ExecutionStatus = "Cancelled"
	ExecutionSkipped    ExecutionStatus = "Skipped" // paused, frozen, overlapping or without tasks
	ExecutionMissed     ExecutionStatus = "Missed"  // the cutoff passed before it could start
)

// Final reports whether a status never changes again.
func (s ExecutionStatus) Final() bool {
	return s != ExecutionPending && s != ExecutionInProgress && s != ExecutionWaiting
}

// Execution is one run of a window or runbook, one rollout or one request for access, as the voters signed it.
type Execution struct {
	ID       string `msgpack:"i"` // a UUID derived from the window and Due, or from the operator's request
	Sequence uint32 `msgpack:"q"` // number of signed records so far; 0 while the execution is pending

	Type    string       `msgpack:"t"` // WindowType, RolloutType, AssociationType, RunbookType or AccessType
	Name    string       `msgpack:"n"`
	Version uint32       `msgpack:"v,omitempty"` // version of the window
	Source  uint64       `msgpack:"x,omitempty"` // the log index of that version
	Owner   OperatorName `msgpack:"o,omitempty"`

	StartedBy OperatorName `msgpack:"b,omitempty"` // empty for a scheduled run

	// Times are Unix nanoseconds.
	Due     int64 `msgpack:"d"`
	StartBy int64 `msgpack:"c,omitempty"` // the cutoff
	Started int64 `msgpack:"s,omitempty"`
	Ended   int64 `msgpack:"e,omitempty"`

	Status ExecutionStatus `msgpack:"st"`
	Reason string          `msgpack:"r,omitempty"`

	ReasonCode ReasonCode      `msgpack:"rcd,omitempty"` // RunFrozen or ""; from feature level 8
	Halted     bool            `msgpack:"k,omitempty"`   // if set, no more hosts may start
	Steps      []ExecutionStep `msgpack:"p,omitempty"`
	Hosts      HostOutcomes    `msgpack:"h"` // totals over all steps, set when the execution ends

	// These are set in the rollout of an association.
	Uses      []ExecutionUse `msgpack:"u,omitempty"`
	Revision  string         `msgpack:"rv,omitempty"` // identifies Version and Uses together; empty if the rollout did not start
	Activated bool           `msgpack:"ac,omitempty"` // the rollout passed, so hosts enforce this revision from now on

	Run      *Run      `msgpack:"rb,omitempty"`
	Role     string    `msgpack:"ro,omitempty"` // the role requested at the start, which needs approval
	Approved *Approved `msgpack:"ap,omitempty"`

	LeftOut *LeftOut `msgpack:"lo,omitempty"` // from feature level 6

	// Tolerated is set, from feature level 8, if the status is Incomplete only for reasons that SSM
	// accepts in a success, such as a failure within MaxErrors.
	Tolerated bool `msgpack:"to,omitempty"`
}

// Passed reports whether an execution counts as a success for the step that started it.
func (e *Execution) Passed() bool { return e.Status == ExecutionSuccess || e.Tolerated }

// Personal reports whether an execution runs with the permissions of the operator who started
// it, rather than an owner's.
func (e *Execution) Personal() bool {
	switch e.Type {
	case RolloutType, AccessType:
		return true
	case RunbookType:
		return e.Run == nil || !e.Run.Delegated
	}
	return false
}

// Parent returns the ID of the execution that started a child run, or "".
func (e *Execution) Parent() string {
	if e.Run == nil {
		return ""
	}
	return e.Run.Parent
}

// Open reports whether an execution has not ended.
func (e *Execution) Open() bool { return !e.Status.Final() }

// Scheduled reports whether voters started an execution without an operator's request.
func (e *Execution) Scheduled() bool { return e.StartedBy == "" }

// Step returns the step that sent a command, or nil.
func (e *Execution) Step(id CommandID) *ExecutionStep {
	for i := range e.Steps {
		if e.Steps[i].Command == id {
			return &e.Steps[i]
		}
	}
	return nil
}

// ExecutionUse is the version of a document, parameter or baseline that a reference resolved to.
type ExecutionUse struct {
	Type     string `msgpack:"t"`
	Name     string `msgpack:"n"`
	Selector string `msgpack:"s,omitempty"`
	Version  uint32 `msgpack:"v"`
	Stamp    int64  `msgpack:"a"` // the version's timestamp, because numbers can be reused after a removal

	// Held is set, from feature level 8, if a rollout keeps this version although the reference has a newer one.
	Held bool `msgpack:"h,omitempty"`
}

// ExecutionStep is a task, its canaries, one of its rounds, or one attempt of a runbook's step.
// It has at most one command.
type ExecutionStep struct {
	Task     string          `msgpack:"t"`
	Canaries bool            `msgpack:"y,omitempty"`
	Status   ExecutionStatus `msgpack:"st"`
	Reason   string          `msgpack:"r,omitempty"`
	Counts   HostCounts      `msgpack:"n"` // set when the step ends

	Command   CommandID `msgpack:"c,omitempty"` // empty if none was sent
	Digest    Digest    `msgpack:"d"`           // digest of the command's request, document and time limit
	Started   int64     `msgpack:"s,omitempty"`
	NotAfter  int64     `msgpack:"a,omitempty"`  // the cutoff in fleet time
	Installs  bool      `msgpack:"i,omitempty"`  // the step may run a package manager, which must not be interrupted
	Withheld  int       `msgpack:"w,omitempty"`  // number of voters skipped because another voter was offline
	Cancelled bool      `msgpack:"k,omitempty"`  // canceled at the cutoff, including on hosts where it was running
	Turns     bool      `msgpack:"tu,omitempty"` // each host, even a single target, waits for the leader's release until NotAfter

	// From feature level 6, a task whose hosts do not fit in one command runs in rounds.
	Round int  `msgpack:"rn,omitempty"` // 1-based; 0 if the task needs no rounds
	More  bool `msgpack:"mo,omitempty"` // hosts are left for another round

	Children *Children `msgpack:"ch,omitempty"` // child runs; if set, Counts counts runs instead of hosts

	// These are set in the run of a runbook.
	Action    string     `msgpack:"ac,omitempty"` // without "aws:"
	Attempt   int        `msgpack:"at,omitempty"` // the number of earlier attempts
	Ended     int64      `msgpack:"e,omitempty"`
	Deadline  int64      `msgpack:"dl,omitempty"` // when it times out, or when a sleep ends
	Cleanup   bool       `msgpack:"cl,omitempty"` // an onCancel step, which runs even though the execution was stopped
	Approvers *Approvers `msgpack:"ap,omitempty"`
	Message   string     `msgpack:"m,omitempty"` // shown to the approvers

	// These require feature level 6.
	Protected bool  `msgpack:"pr,omitempty"` // the step has isCleanup or, from level 8, is part of a rollback
	Lock      *Lock `msgpack:"lk,omitempty"` // awaited while the step is open, and held from its success until the run ends

	Asked string `msgpack:"as,omitempty"` // digest of the subject when the step asked for approval

	ReasonCode ReasonCode `msgpack:"rcd,omitempty"` // from feature level 8; use Has
}

// SurvivesStop reports whether only a forced stop cancels the step.
func (s *ExecutionStep) SurvivesStop() bool { return s.Cleanup || s.Protected }

// FullAction returns the action as it is written in a runbook.
func (s *ExecutionStep) FullAction() string {
	if strings.Contains(s.Action, ":") {
		return s.Action
	}
	return "aws:" + s.Action
}

// HostCounts counts hosts by outcome.
type HostCounts struct {
	Succeeded  int `msgpack:"s,omitempty" json:"Succeeded"`
	Failed     int `msgpack:"f,omitempty" json:"Failed"` // includes hosts whose result is unknown
	Offline    int `msgpack:"o,omitempty" json:"Offline"`
	NotStarted int `msgpack:"n,omitempty" json:"NotStarted"`
	Partial    int `msgpack:"p,omitempty" json:"Partial"` // succeeded in some tasks, and did not start others
	Running    int `msgpack:"-" json:"Running,omitempty"` // includes hosts waiting for a concurrency slot; set only in API views
}

// MaxListedHosts is how many hosts an execution names for each outcome.
const MaxListedHosts = 100

// HostOutcomes counts each host once, by its worst outcome, and names those that did not succeed.
type HostOutcomes struct {
	Counts     HostCounts `msgpack:"c"`
	Failed     []NodeID   `msgpack:"f,omitempty"`
	Offline    []NodeID   `msgpack:"o,omitempty"`
	NotStarted []NodeID   `msgpack:"n,omitempty"`
	Partial    []NodeID   `msgpack:"p,omitempty"`
}
