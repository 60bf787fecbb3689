package fleet

import (
	"crypto/rand"
	"fmt"
	"strconv"
	"strings"
)

// RolloutType is the type of an execution that brought its own tasks. Its name is that of
// the operator or lease that started it.
const RolloutType = "Rollout"

// ExecutionStatus is the state of an execution or of one of its steps.
type ExecutionStatus string

// Statuses. All but the first two are final.
const (
	ExecutionPending    ExecutionStatus = "Pending" // requested; the voters have not started it
	ExecutionInProgress ExecutionStatus = "InProgress"
	ExecutionSuccess    ExecutionStatus = "Success"
	ExecutionIncomplete ExecutionStatus = "Incomplete" // no host failed, but some were offline or had to be left out
	ExecutionCutOff     ExecutionStatus = "TimedOut"   // no host failed, but the cutoff left some work undone
	ExecutionFailed     ExecutionStatus = "Failed"
	ExecutionCancelled  ExecutionStatus = "Cancelled"
	ExecutionSkipped    ExecutionStatus = "Skipped" // paused, frozen, overlapping or without tasks
	ExecutionMissed     ExecutionStatus = "Missed"  // the cutoff passed before it could start
)

// Final reports whether a status never changes again.
func (s ExecutionStatus) Final() bool { return s != ExecutionPending && s != ExecutionInProgress }

// Execution is one run of a window, or one rollout, as k voters signed it.
type Execution struct {
	ID       string `msgpack:"i"` // a UUID that follows from the window and Due, or from the operator's request
	Sequence uint32 `msgpack:"q"` // counts its signed records; 0 while it is pending

	Type    string       `msgpack:"t"` // WindowType, RolloutType or AssociationType
	Name    string       `msgpack:"n"`
	Version uint32       `msgpack:"v,omitempty"` // of the window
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
	Halted bool            `msgpack:"k,omitempty"` // no further host starts
	Steps  []ExecutionStep `msgpack:"p,omitempty"`
	Hosts  HostOutcomes    `msgpack:"h"` // over all steps, once it has ended

	// These are set in the rollout of an association.
	Uses      []ExecutionUse `msgpack:"u,omitempty"`
	Revision  string         `msgpack:"rv,omitempty"` // identifies the version and Uses; empty if it did not start
	Activated bool           `msgpack:"ac,omitempty"` // it passed, so hosts keep this revision from now on
}

// ExecutionUse is the version of a document, parameter or baseline that a reference meant.
type ExecutionUse struct {
	Type     string `msgpack:"t"`
	Name     string `msgpack:"n"`
	Selector string `msgpack:"s,omitempty"`
	Version  uint32 `msgpack:"v"`
	Stamp    int64  `msgpack:"a"` // of that version, because numbers can be used again after a removal
}

// Open reports whether an execution has not ended.
func (e *Execution) Open() bool { return !e.Status.Final() }

// Scheduled reports whether the schedule, not an operator, started an execution.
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

// ExecutionStep is a task, or its canaries. It has at most one command.
type ExecutionStep struct {
	Task     string          `msgpack:"t"`
	Canaries bool            `msgpack:"y,omitempty"`
	Status   ExecutionStatus `msgpack:"st"`
	Reason   string          `msgpack:"r,omitempty"`
	Counts   HostCounts      `msgpack:"n"` // once it has ended

	Command   CommandID `msgpack:"c,omitempty"` // empty if none was sent
	Digest    Digest    `msgpack:"d"`           // of the command's request, document and time limit
	Started   int64     `msgpack:"s,omitempty"`
	NotAfter  int64     `msgpack:"a,omitempty"` // the cutoff in fleet time
	Installs  bool      `msgpack:"i,omitempty"` // it may run a package manager, which must not be interrupted
	Withheld  int       `msgpack:"w,omitempty"` // voters that were left out, because another one was offline
	Cancelled bool      `msgpack:"k,omitempty"` // at the cutoff, also on running hosts
}

// HostCounts counts hosts by outcome.
type HostCounts struct {
	Succeeded  int `msgpack:"s,omitempty" json:"Succeeded"`
	Failed     int `msgpack:"f,omitempty" json:"Failed"` // also those whose result is unknown
	Offline    int `msgpack:"o,omitempty" json:"Offline"`
	NotStarted int `msgpack:"n,omitempty" json:"NotStarted"`
	Partial    int `msgpack:"p,omitempty" json:"Partial"` // succeeded in some tasks, and did not start others
	Running    int `msgpack:"-" json:"Running,omitempty"` // or waiting for their turn; only in views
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

// Reasons of targets that never started a command.
const (
	ReasonOffline      = "the host was offline when the task started"
	ReasonNotDelivered = "the host was not reached, or did not answer, before the time to deliver was over"
	ReasonNotTaken     = "the host did not take the command before the time to deliver was over; its last answer: "
)

// DerivedID returns the UUID (version 8) that follows from some names.
func DerivedID(parts ...string) string {
	b := Sum([]byte(strings.Join(parts, "\x00")))
	b[6], b[8] = b[6]&0x0f|0x80, b[8]&0x3f|0x80
	return fmt.Sprintf("%x-%x-%x-%x-%x", b[0:4], b[4:6], b[6:8], b[8:10], b[10:16])
}

// RandomID returns a UUID of version 4.
func RandomID() string {
	var b [16]byte
	rand.Read(b[:])
	b[6], b[8] = b[6]&0x0f|0x40, b[8]&0x3f|0x80
	return fmt.Sprintf("%x-%x-%x-%x-%x", b[0:4], b[4:6], b[6:8], b[8:10], b[10:16])
}

// IsDerivedID reports whether a UUID has the version of DerivedID. Random ones have version 4.
func IsDerivedID(id string) bool { return len(id) > 14 && id[14] == '8' }

// ScheduledID returns the ID of the run of a window that is due at a time.
func ScheduledID(fleet ID, window string, due int64) string {
	return DerivedID(string(fleet), window, strconv.FormatInt(due, 10))
}

// RolloutID returns the ID of the rollout that follows a change of an association.
// previous is that of its last rollout, if it has one.
func RolloutID(fleet ID, association, revision, previous string) string {
	return DerivedID(string(fleet), AssociationType, association, revision, previous)
}

// Values of SignalExecutionRequest.Action.
const (
	SignalStart = "Start"
	SignalStop  = "Stop"
)

// SignalExecutionRequest starts or stops an execution.
type SignalExecutionRequest struct {
	Action string `json:"Action"`

	// To start a window or an association, set Type and Name. To start a rollout, set Type and
	// Content: a Window in JSON, without a schedule. Freezes apply only to windows.
	Type         string `json:"Type,omitempty"`
	Name         string `json:"Name,omitempty"`
	Content      string `json:"Content,omitempty"`
	IgnoreFreeze bool   `json:"IgnoreFreeze,omitempty"`

	// ExecutionId is the execution to stop. Hosts that have started finish their command.
	ExecutionId string `json:"ExecutionId,omitempty"`
}

// SignalExecutionResult names the execution that was started or stopped.
type SignalExecutionResult struct {
	ExecutionId string `json:"ExecutionId"`
}

// DescribeExecutionsRequest asks for one execution by ID, or for those of a type and name.
// Empty fields match all.
type DescribeExecutionsRequest struct {
	ExecutionId string `json:"ExecutionId,omitempty"` // or its first eight or more characters
	Type        string `json:"Type,omitempty"`
	Name        string `json:"Name,omitempty"`
	MaxResults  int    `json:"MaxResults,omitempty"`
	NextToken   string `json:"NextToken,omitempty"`
}

// DescribeExecutionsResult is one page, newest first.
type DescribeExecutionsResult struct {
	Executions []ExecutionView `json:"Executions"`
	NextToken  string          `json:"NextToken,omitempty"`
}

// ExecutionView is an execution as the API shows it.
type ExecutionView struct {
	ExecutionId string       `json:"ExecutionId"`
	Type        string       `json:"Type"`
	Name        string       `json:"Name"`
	Version     uint32       `json:"Version,omitempty"`
	Owner       OperatorName `json:"Owner,omitempty"`
	StartedBy   OperatorName `json:"StartedBy,omitempty"`
	StoppedBy   OperatorName `json:"StoppedBy,omitempty"`

	Due     Instant `json:"Due"`
	StartBy Instant `json:"StartBy,omitzero"`
	Started Instant `json:"Started,omitzero"`
	Ended   Instant `json:"Ended,omitzero"`

	Status ExecutionStatus `json:"Status"`
	Reason string          `json:"Reason,omitempty"`

	// Hosts counts each host once, by its worst outcome so far. The lists have host names,
	// at most MaxListedHosts each, and omit hosts that the caller may not read.
	Hosts      HostCounts `json:"Hosts"`
	Failed     []string   `json:"Failed,omitempty"`
	Offline    []string   `json:"Offline,omitempty"`
	NotStarted []string   `json:"NotStarted,omitempty"`
	Partial    []string   `json:"Partial,omitempty"`

	Steps []StepView `json:"Steps"`

	// Activated is set if the rollout of an association passed, even with some failed hosts.
	// Uses names the documents, parameters and baselines that it bound, as NAME:VERSION.
	Activated bool     `json:"Activated,omitempty"`
	Uses      []string `json:"Uses,omitempty"`
}

// StepView is a step as the API shows it.
type StepView struct {
	Task      string          `json:"Task"`
	Canaries  bool            `json:"Canaries,omitempty"`
	Status    ExecutionStatus `json:"Status"`
	Reason    string          `json:"Reason,omitempty"`
	CommandId CommandID       `json:"CommandId,omitempty"`
	Started   Instant         `json:"Started,omitzero"`
	Hosts     HostCounts      `json:"Hosts"`
}
