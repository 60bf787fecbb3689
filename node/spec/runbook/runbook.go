// Package runbook reads SSM Automation documents (schema 0.3) and evaluates the inputs of
// their steps. It is pure, because every voter must get the same result. node/command/engine
// runs the steps.
//
// Every value has an Origin. Only what the runbook's author or its starter wrote can become
// code, or choose a document, a runbook or an approver.
package runbook

import (
	"time"

	"fleet/node/document"
)

// Limits of runbooks and their runs.
const (
	MaxRunbooks   = 1000 // per fleet
	MaxSteps      = 100  // in a runbook, including those in loops
	MaxStepRuns   = 500  // in one run, counting each attempt and iteration
	MaxAttempts   = 20
	MaxIterations = 100
	MaxLoopDepth  = 3
	MaxNesting    = 5    // depth of nested runbooks
	MaxTargets    = 1000 // targets of a rate-controlled run
	MaxParallel   = 50   // child runs of one step
	MaxTriggers   = 10

	MaxOutput = 64 << 10 // bytes of a host's output that a step reads
	MaxValue  = 24 << 10 // bytes of one parameter, variable or output, as JSON
	MaxValues = 32 << 10 // total bytes of all parameters, variables and outputs

	MaxWait = 30 * 24 * time.Hour // for one step, and for a whole run
)

// Actions.
const (
	ActionCommand  = "aws:runCommand"
	ActionScript   = "aws:executeScript"
	ActionWebhook  = "aws:invokeWebhook"
	ActionRunbook  = "aws:executeAutomation"
	ActionBranch   = "aws:branch"
	ActionLoop     = "aws:loop"
	ActionVariable = "aws:updateVariable"
	ActionSleep    = "aws:sleep"
	ActionApprove  = "aws:approve"
	ActionPause    = "aws:pause"
	ActionAPI      = "aws:executeAwsApi"
	ActionAssert   = "aws:assertAwsResourceProperty"
	ActionWait     = "aws:waitForAwsResourceProperty"
	ActionTags     = "aws:createTags"
	ActionLock     = "fleet:lock"
)

// The SSM operations that change something. Only ActionAPI can call them.
const (
	AddTags    = "AddTagsToResource"
	RemoveTags = "RemoveTagsFromResource"
)

// Attributes of a stored runbook.
const (
	// HostAttribute is the ID of the host for scripts and webhooks that name none.
	HostAttribute = "Host"

	// PinnedAttribute holds the JSON-encoded Pins. They apply when a run uses an owner's permissions.
	PinnedAttribute = "Pinned"
)

// Runbook is a valid runbook. It must not be changed.
type Runbook struct {
	Description string
	AssumeRole  string // accepted, and without effect
	Parameters  map[string]document.Parameter
	Variables   map[string]document.Parameter
	Steps       []*Step  // in the order of the file; the steps of a loop follow it
	Outputs     []string // each is STEP.OUTPUT

	// Fleet extensions to SSM's schema.
	Triggers        []Trigger
	FollowDocuments bool // use current instead of pinned documents and runbooks, even when running as the owner

	// relaxed has the original declarations of the Parameters that lost their default and constraints.
	relaxed map[string]document.Parameter
}

// Step is one step. Its inputs are as written.
type Step struct {
	Name, Action, Description string
	Line                      int

	Inputs  map[string]any // without the Steps of a loop
	Outputs []Output

	MaxAttempts int           // at least 1
	Timeout     time.Duration // the action's default if none is written; 0 is none
	Critical    bool          // its failure fails the run, even if other steps follow
	Continue    bool          // on failure, continue with Next
	Ends        bool          // isEnd, outside a loop; inside one it ends only the iteration
	Unreachable bool          // no step leads to it
	Cleanup     bool          // isCleanup, on the step or a loop around it: a stop lets it finish

	// WithoutFailure is set if a run can reach the step without following any onFailure or onCancel.
	WithoutFailure bool

	Next      *Step // nil at the end of the runbook or of a loop's steps
	OnFailure *Step // nil aborts the run, unless Continue is set
	OnCancel  *Step
	Loop      *Step // the loop that contains it, or nil
	Body      *Step // the first step of a loop

	// Used names the outputs that a step or the runbook's Outputs refer to, sorted.
	Used []string

	destinations map[string]any // the destinationInputs, which are not among Inputs
}

// Output selects a value from the result of a step.
type Output struct {
	Name, Selector string
	Type           document.Type
}

// Trigger starts a runbook when an event matches.
type Trigger struct {
	Pattern string // an EventBridge pattern in JSON

	// Parameters has a value for some parameters. One that starts with "$." selects from the event.
	Parameters map[string][]string

	PerHour int // maximum runs started per hour
}

// Step returns the step with a name, or nil.
func (rb *Runbook) Step(name string) *Step {
	for _, s := range rb.Steps {
		if s.Name == name {
			return s
		}
	}
	return nil
}

// In reports whether a step is inside a loop, at any depth.
func (s *Step) In(loop *Step) bool {
	return s.Loop != nil && (s.Loop == loop || s.Loop.In(loop))
}

// SendsCommand reports whether a step runs on hosts.
func (s *Step) SendsCommand() bool {
	return s.Action == ActionCommand || s.Action == ActionScript || s.Action == ActionWebhook
}
