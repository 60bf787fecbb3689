package fleet

// This file has the API's requests and results for executions. An execution is one run of a
// maintenance window or runbook, one rollout, or one request for temporary access (a lease).

// Values of SignalExecutionRequest.Action.
const (
	SignalStart = "Start"
	SignalStop  = "Stop"

	// SignalForceStop stops the run of a runbook without its onCancel and cleanup steps.
	SignalForceStop = "ForceStop"

	SignalApprove = "Approve"
	SignalDeny    = "Deny"
	SignalResume  = "Resume" // ends a runbook's pause
)

// SignalExecutionRequest starts, stops or answers an execution.
type SignalExecutionRequest struct {
	Action string `json:"Action"`

	// To start a window or an association, set Type and Name. To start a rollout, set Type and
	// Content: a Window in JSON, without a schedule. Freezes apply only to windows.
	Type         string `json:"Type,omitempty"`
	Name         string `json:"Name,omitempty"`
	Content      string `json:"Content,omitempty"`
	IgnoreFreeze bool   `json:"IgnoreFreeze,omitempty"`

	// PackedInstanceIds adds a target to the window of a rollout, for more hosts than Content can
	// list. It holds 9 bytes for each host, in base64: a zero and the ID's hex digits.
	PackedInstanceIds string `json:"PackedInstanceIds,omitempty"`

	// To start a runbook, set Type, Name, Version and Content: a RunbookInput in JSON. To ask for
	// a lease, set Type to AccessType, Role, Comment and Content: an AccessRequest in JSON.
	Version uint32 `json:"Version,omitempty"`

	// Role requests a role for a runbook or rollout. The execution waits for the role's approvers,
	// and then gains the role's permissions.
	Role    string `json:"Role,omitempty"`
	Comment string `json:"Comment,omitempty"` // the reason for requesting Role, or a comment on an approval, denial or resume

	// ExecutionId is the execution to stop or answer. After a stop, hosts that have started finish
	// their command, except in a runbook.
	ExecutionId string `json:"ExecutionId,omitempty"`
	Step        int    `json:"Step,omitempty"`   // the step being approved, denied or resumed; 1-based, as in ApprovalView
	SHA256      string `json:"SHA256,omitempty"` // digest of the Subject being approved
}

// SignalExecutionResult names the execution that was started or stopped.
type SignalExecutionResult struct {
	ExecutionId string `json:"ExecutionId"`
}

// DescribeExecutionsRequest asks for one execution by ID, or for those of a type and name.
// Empty fields match all.
type DescribeExecutionsRequest struct {
	ExecutionId string `json:"ExecutionId,omitempty"` // the full ID, or a prefix of at least eight characters
	Type        string `json:"Type,omitempty"`
	Name        string `json:"Name,omitempty"`
	Parent      string `json:"Parent,omitempty"`    // only the child runs of this execution, by its full ID
	TopLevel    bool   `json:"TopLevel,omitempty"`  // no child runs
	Approvals   bool   `json:"Approvals,omitempty"` // only those that wait for an approval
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
	Person      OperatorName `json:"Person,omitempty"` // who started it or its outermost parent, also through a lease

	Due     Instant `json:"Due"`
	StartBy Instant `json:"StartBy,omitzero"`
	Started Instant `json:"Started,omitzero"`
	Ended   Instant `json:"Ended,omitzero"`

	Status ExecutionStatus `json:"Status"`
	Reason string          `json:"Reason,omitempty"`

	// Tolerated is set if Status is Incomplete only for reasons that SSM accepts in a success.
	Tolerated bool `json:"Tolerated,omitempty"`

	// Hosts counts each host once, by its worst outcome so far. The lists have host names,
	// at most MaxListedHosts each, and omit hosts that the caller may not read.
	Hosts      HostCounts `json:"Hosts"`
	Failed     []string   `json:"Failed,omitempty"`
	Offline    []string   `json:"Offline,omitempty"`
	NotStarted []string   `json:"NotStarted,omitempty"`
	Partial    []string   `json:"Partial,omitempty"`

	// These hosts matched, but were outside the owner's roles. Hosts does not count them.
	LeftOut      []string `json:"LeftOut,omitempty"`
	LeftOutCount int      `json:"LeftOutCount,omitempty"`
	HostsDropped bool     `json:"HostsDropped,omitempty"` // the roles used to cover some of them

	Steps []StepView `json:"Steps"`

	// Activated is set if the rollout of an association passed, even with some failed hosts.
	// Uses names the documents, parameters and baselines that it bound, as NAME:VERSION. A software
	// package has the version of its manifest.
	Activated bool     `json:"Activated,omitempty"`
	Uses      []string `json:"Uses,omitempty"`

	Run   *RunView `json:"Run,omitempty"`
	Role  string   `json:"Role,omitempty"`  // the role requested at the start
	Lease string   `json:"Lease,omitempty"` // the lease that an access request asks for

	Access  string `json:"Access,omitempty"`  // what Role gives, such as "root on role=web", or gave when the request was decided
	Seconds int64  `json:"Seconds,omitempty"` // how long Lease lasts after the approval

	Approval *ApprovalView `json:"Approval,omitempty"`

	ReasonCode ReasonCode `json:"ReasonCode,omitempty"` // use Has
}

// LenientStatus is Status, except that it is Success if everything that went wrong was tolerated.
func (v *ExecutionView) LenientStatus() ExecutionStatus {
	if v.Tolerated {
		return ExecutionSuccess
	}
	return v.Status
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

	// Round is set, from 1, if the hosts of the task do not fit in one command.
	Round int `json:"Round,omitempty"`

	CommandHidden bool `json:"CommandHidden,omitempty"` // the caller may not read the command or its output

	// Runbook is set if the step starts child runs, as NAME:VERSION. Hosts then counts those runs,
	// and Child is the ID of the first.
	Runbook string `json:"Runbook,omitempty"`
	Child   string `json:"Child,omitempty"`

	// These are set in the run of a runbook. Only the newest attempt of a step has Outputs, and
	// only if the run was asked for by its ID.
	Action   string              `json:"Action,omitempty"`  // such as aws:runCommand
	Attempt  int                 `json:"Attempt,omitempty"` // 1-based
	Ended    Instant             `json:"Ended,omitzero"`
	Deadline Instant             `json:"Deadline,omitzero"` // when it times out, or when a sleep ends
	Outputs  map[string][]string `json:"Outputs,omitempty"`

	Cleanup bool `json:"Cleanup,omitempty"` // only a forced stop cancels the step

	// Loop is the step number of the innermost enclosing loop. Loop and Iteration are 1-based.
	Loop      int `json:"Loop,omitempty"`
	Iteration int `json:"Iteration,omitempty"`

	Offline *OfflineHosts `json:"Offline,omitempty"` // set while the step waits for offline hosts

	ReasonCode ReasonCode `json:"ReasonCode,omitempty"` // use Has
}

// OfflineHosts are the hosts that are offline and have not finished the command of a step.
type OfflineHosts struct {
	Count int      `json:"Count"`
	Names []string `json:"Names,omitempty"` // at most MaxListedHosts of those that the caller may read
	Until Instant  `json:"Until"`           // when the step or its command times out
}
