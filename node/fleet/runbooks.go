package fleet

import (
	"slices"
	"strconv"
)

// RunbookType is the definition type of runbooks, and the type of their executions. The
// content is an SSM Automation document as its author wrote it.
const RunbookType = "Runbook"

// RunbookInput is the Content of a request to start a runbook, in JSON.
type RunbookInput struct {
	Parameters map[string][]string `json:"Parameters,omitempty"`

	// With Targets or TargetMaps, the run starts one child run for each target. As in SSM, the
	// Key of a target is ParameterValues, InstanceIds, tag-key or tag:KEY.
	TargetParameterName string                `json:"TargetParameterName,omitempty"`
	Targets             []RunbookTarget       `json:"Targets,omitempty"`
	TargetMaps          []map[string][]string `json:"TargetMaps,omitempty"`
	MaxConcurrency      string                `json:"MaxConcurrency,omitempty"` // the default is 10
	MaxErrors           string                `json:"MaxErrors,omitempty"`      // the default is 0
}

// RunbookTarget is SSM's Target.
type RunbookTarget struct {
	Key    string   `json:"Key"`
	Values []string `json:"Values"`
}

// RateControlled reports whether a run starts a child run for each target.
func (in *RunbookInput) RateControlled() bool { return len(in.Targets)+len(in.TargetMaps) > 0 }

// Origin says who controls a value in a run. The numbers are signed and stored.
type Origin uint8

// Origins, from the most trusted.
const (
	FromPerson Origin = iota // the runbook's author, or the person who started the run
	FromFleet                // an event, a stored parameter or another read; never run as code
	FromHost                 // a host's output; never run as code or used to select hosts
)

// RunValue is a parameter, variable or output of a run.
type RunValue struct {
	Name   string `msgpack:"n"` // the name as written in references
	JSON   string `msgpack:"j"`
	Origin Origin `msgpack:"o,omitempty"`
}

// Run is the part of an Execution that only the run of a runbook has.
type Run struct {
	Requester OperatorName `msgpack:"r,omitempty"` // the person who requested the run, and so cannot approve it
	Delegated bool         `msgpack:"d,omitempty"` // the run uses the permissions of the runbook's owner instead of the requester's
	Spreads   bool         `msgpack:"m,omitempty"` // the run has a single step, which starts a child run for each target

	// Event is the ID of the event that started this run or an ancestor. Trigger is the 1-based
	// number of the matching trigger, or 0 in a child run.
	Event   string `msgpack:"e,omitempty"`
	Trigger int    `msgpack:"t,omitempty"`

	// These are set in a child run. Step and Child count from 0.
	Parent string `msgpack:"p,omitempty"`
	Step   int    `msgpack:"ps,omitempty"`
	Child  int    `msgpack:"pc,omitempty"`
	Depth  int    `msgpack:"pd,omitempty"`
	Target string `msgpack:"pt,omitempty"` // the target of this child run under rate control

	Values []RunValue `msgpack:"v,omitempty"` // sorted by name; a step that ran several times keeps its latest outputs

	Next      string          `msgpack:"n,omitempty"` // the step to start
	Attempt   int             `msgpack:"a,omitempty"` // consecutive failures of step Next
	NotBefore int64           `msgpack:"b,omitempty"` // earliest time of the next attempt at step Next
	Failure   ExecutionStatus `msgpack:"f,omitempty"` // status of the first critical step that failed; Reason has the cause
	Stopping  int64           `msgpack:"s,omitempty"` // when the voters first saw the stop request

	Labels []HeldLabel `msgpack:"l,omitempty"`
}

// HeldLabel is a label that is removed when its run ends.
type HeldLabel struct {
	Host  NodeID `msgpack:"h"`
	Key   string `msgpack:"k"`
	Value string `msgpack:"v"`
}

// Lock is what a fleet:lock step takes.
type Lock struct {
	Name  string   `msgpack:"n,omitempty"`
	Hosts []NodeID `msgpack:"h,omitempty"` // sorted; if empty, the lock covers all hosts
}

// Conflicts reports whether two locks exclude each other. other can be nil.
func (l *Lock) Conflicts(other *Lock) bool {
	if other == nil || l.Name != other.Name {
		return false
	}
	if len(l.Hosts) == 0 || len(other.Hosts) == 0 {
		return true
	}
	return slices.ContainsFunc(l.Hosts, func(id NodeID) bool {
		_, shared := slices.BinarySearch(other.Hosts, id)
		return shared
	})
}

// Children describes the runs that a step starts. ChildID computes their IDs.
type Children struct {
	Runbook string `msgpack:"n"`
	Version uint32 `msgpack:"v"`
	Source  uint64 `msgpack:"x"` // the log index of that version
	Count   int    `msgpack:"c"`

	// The inputs of the child runs, cleared when the step ends. Every child gets Parameters. It
	// also gets either one element of Hosts, in the parameter that Target names, or one element of
	// Each.
	Parameters []RunValue   `msgpack:"p,omitempty"`
	Target     string       `msgpack:"t,omitempty"`
	Hosts      []NodeID     `msgpack:"h,omitempty"`
	Each       [][]RunValue `msgpack:"e,omitempty"`

	Parallel  int `msgpack:"m"`
	MaxErrors int `msgpack:"f,omitempty"`
}

// ChildID returns the ID of a child run. Both numbers count from 0.
func ChildID(parent string, step, child int) string {
	return DerivedID(parent, RunbookType, strconv.Itoa(step), strconv.Itoa(child))
}

// TriggeredID returns the ID of the run that an event starts.
func TriggeredID(fleet ID, runbook, event string) string {
	return DerivedID(string(fleet), RunbookType, runbook, event)
}

// RunView is the part of an ExecutionView that only the run of a runbook has.
type RunView struct {
	Parent string `json:"Parent,omitempty"` // the run of a runbook or window that started it
	Target string `json:"Target,omitempty"` // under rate control: a host's ID, or parameter values
	Event  string `json:"Event,omitempty"`  // the ID of the event that started it

	// These are set only if the run was asked for by its ID.
	Input      *RunbookInput       `json:"Input,omitempty"` // the input from the signed start request
	Parameters map[string][]string `json:"Parameters,omitempty"`
	Variables  map[string][]string `json:"Variables,omitempty"`
	Outputs    map[string][]string `json:"Outputs,omitempty"` // the outputs that the runbook declares, keyed by STEP.OUTPUT
	Lists      []string            `json:"Lists,omitempty"`   // the values that are lists, as NAME, variable:NAME or STEP.OUTPUT

	// OutputHidden is set if some values, here and in the steps, are replaced by HiddenOutput.
	OutputHidden bool `json:"OutputHidden,omitempty"`
}

// DescribeRunbooksRequest asks for the state of runbooks. DescribeDefinitions returns their content.
type DescribeRunbooksRequest struct {
	Name      string `json:"Name,omitempty"` // the default is all runbooks
	NextToken string `json:"NextToken,omitempty"`
}

// DescribeRunbooksResult is one page, by name.
type DescribeRunbooksResult struct {
	Runbooks  []RunbookView `json:"Runbooks"`
	NextToken string        `json:"NextToken,omitempty"`
}

// RunbookView is the state of a runbook's default version.
type RunbookView struct {
	Name        string       `json:"Name"`
	Version     uint32       `json:"Version"`
	Description string       `json:"Description,omitempty"`
	Modified    Instant      `json:"Modified"`
	Owner       OperatorName `json:"Owner"`               // triggered runs use this operator's permissions
	Delegated   bool         `json:"Delegated,omitempty"` // manually started runs also use Owner's permissions
	Host        string       `json:"Host,omitempty"`      // default host for script and webhook steps
	Steps       int          `json:"Steps"`
	Triggers    int          `json:"Triggers,omitempty"`
	Paused      bool         `json:"Paused,omitempty"` // its triggers start nothing

	Last *ExecutionView `json:"Last,omitempty"` // the newest run

	// Problem is why a run would fail, such as a removed document or owner.
	Problem string `json:"Problem,omitempty"`

	Notes []string `json:"Notes,omitempty"` // warnings about triggers whose events the owner may not read
}
