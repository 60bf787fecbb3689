package fleet

import "time"

// Definition types of maintenance windows and change freezes. Their content is a Window
// or a Freeze in JSON.
const (
	WindowType = "Window"
	FreezeType = "Freeze"
)

// PausedLabel is the version label that pauses a window or association, whichever version has it.
// Pausing creates no version, so it changes neither the owner nor the schedule.
const PausedLabel = "paused"

// Window is a maintenance window: tasks, and when they run. Where SSM has a field, it
// has SSM's name.
type Window struct {
	Description string `json:"Description,omitempty"`

	Schedule         string `json:"Schedule,omitempty"`         // cron(), rate() or at(); without one, it runs only on request
	ScheduleTimezone string `json:"ScheduleTimezone,omitempty"` // an IANA name; the default is UTC
	ScheduleOffset   int    `json:"ScheduleOffset,omitempty"`   // days after each cron() date, 1 to 6

	// StartDate and EndDate bound the schedule. Each is a date, a time in ScheduleTimezone,
	// or a time with an offset, in ISO 8601. An EndDate without a time includes that day.
	StartDate string `json:"StartDate,omitempty"`
	EndDate   string `json:"EndDate,omitempty"`

	Duration string `json:"Duration"`         // such as "3h"; 1m to 24h
	Cutoff   string `json:"Cutoff,omitempty"` // how long before the window's end to stop starting new work

	Targets []WindowTarget `json:"Targets,omitempty"`
	Tasks   []WindowTask   `json:"Tasks,omitempty"`
}

// WindowTarget selects hosts. All of its conditions must hold. Labels are evaluated at
// each run. Host names are resolved when the window is stored, because a host chooses
// its own name when it joins.
type WindowTarget struct {
	Name string `json:"Name,omitempty"`

	All     bool          `json:"All,omitempty"`
	Labels  []LabelFilter `json:"Labels,omitempty"`
	Without []LabelFilter `json:"Without,omitempty"` // hosts that match one of these are left out

	// MustMatch has the filters of Without that a file did not write as KEY?!=VALUE. It is not stored.
	MustMatch []LabelFilter `json:"-"`

	// Nodes and Exclude hold the node sets as the user typed them. Only the resolved IDs select
	// hosts. The ID of a replaced host matches its replacement.
	Nodes       []string `json:"Nodes,omitempty"`
	InstanceIds []NodeID `json:"InstanceIds,omitempty"`
	Exclude     []string `json:"Exclude,omitempty"`
	ExcludeIds  []NodeID `json:"ExcludeIds,omitempty"`
}

// Values of WindowTask.Patch and WindowTask.CutoffBehavior.
const (
	PatchScan    = "Scan"
	PatchInstall = "Install"

	ContinueTask = "CONTINUE_TASK"
	CancelTask   = "CANCEL_TASK"
)

// WindowTask is one task of a window. It has exactly one of Script, Document, Patch and Runbook.
type WindowTask struct {
	Name     string `json:"Name"`               // unique in its window
	Priority int    `json:"Priority,omitempty"` // lower numbers run first, equal ones together

	Script   string `json:"Script,omitempty"`   // run by Fleet-RunShellScript, unchanged
	Document string `json:"Document,omitempty"` // NAME or NAME:VERSION
	Patch    string `json:"Patch,omitempty"`    // PatchScan or PatchInstall, by AWS-RunPatchBaseline

	// Runbook is NAME or NAME:VERSION, which is also its key in Pinned. If TargetParameter is set,
	// the runbook runs once per host, with the host's ID in that parameter. Otherwise it runs
	// once.
	Runbook         string `json:"Runbook,omitempty"`
	TargetParameter string `json:"TargetParameter,omitempty"`

	// Parameters are those of the task's document. As in a command, {{ssm:/path}} in a value
	// is literal text. References in the document itself are resolved at each run.
	Parameters map[string][]string `json:"Parameters,omitempty"`

	// Pinned maps each stored document that a Document task references, including nested ones, to
	// a fixed version. Without a pin, anyone who can edit a document could run anything as the
	// window's owner. FollowDocuments accepts that risk, and resolves the documents at each run.
	Pinned          map[string]DocumentPin `json:"Pinned,omitempty"`
	FollowDocuments bool                   `json:"FollowDocuments,omitempty"`

	Baseline string `json:"Baseline,omitempty"` // for a Patch task, overrides each host's own baseline
	RunAs    string `json:"RunAs,omitempty"`

	// Like selects the reference hosts for a patch installation. Via selects the peers that a
	// Patch task fetches packages from. Both are evaluated when the task starts.
	Like *WindowTarget `json:"Like,omitempty"`
	Via  *WindowTarget `json:"Via,omitempty"`

	// Targets are combined. One that has only a Name refers to a target of the window.
	// The default is all targets of the window.
	Targets []WindowTarget `json:"Targets,omitempty"`

	// MaxConcurrency and MaxErrors default to 10% and 0 for a patch installation, 50 and unlimited
	// for a scan, and unlimited for other tasks.
	MaxConcurrency string `json:"MaxConcurrency,omitempty"`
	MaxErrors      string `json:"MaxErrors,omitempty"`

	// Canary is the number of canary hosts, or CanaryHosts selects them. All canaries must succeed
	// before the other hosts start.
	Canary      int           `json:"Canary,omitempty"`
	CanaryHosts *WindowTarget `json:"CanaryHosts,omitempty"`

	// DeliverWithin, such as "30m", waits that long for offline hosts. By default they are skipped.
	DeliverWithin string `json:"DeliverWithin,omitempty"`

	CutoffBehavior string `json:"CutoffBehavior,omitempty"` // for running hosts; the default is ContinueTask
	StopOnFailure  bool   `json:"StopOnFailure,omitempty"`  // if this task fails, is cancelled or reaches no host, those with a higher Priority do not start
}

// DocumentPin is one version of a stored document.
type DocumentPin struct {
	Version uint32 `json:"Version"`
	SHA256  string `json:"SHA256"`
}

// Freeze is a change freeze: periods during which windows do not start.
type Freeze struct {
	Description string         `json:"Description,omitempty"`
	Windows     []string       `json:"Windows,omitempty"` // names, or patterns with *; the default is all windows
	Periods     []FreezePeriod `json:"Periods"`
}

// FreezePeriod includes From and excludes Until.
type FreezePeriod struct {
	From    time.Time `json:"From"`
	Until   time.Time `json:"Until"`
	Summary string    `json:"Summary,omitempty"`
}

// DescribeWindowsRequest asks for the state of windows. DescribeDefinitions returns their content.
type DescribeWindowsRequest struct {
	Name      string `json:"Name,omitempty"` // the default is all windows
	NextToken string `json:"NextToken,omitempty"`
}

// DescribeWindowsResult is one page, by name.
type DescribeWindowsResult struct {
	Windows   []WindowView `json:"Windows"`
	NextToken string       `json:"NextToken,omitempty"`
}

// WindowView is the state of a window.
type WindowView struct {
	Name     string       `json:"Name"`
	Version  uint32       `json:"Version"`
	Owner    OperatorName `json:"Owner"`
	Modified Instant      `json:"Modified"`
	Paused   bool         `json:"Paused,omitempty"`

	Description      string `json:"Description,omitempty"`
	Schedule         string `json:"Schedule,omitempty"`
	ScheduleTimezone string `json:"ScheduleTimezone,omitempty"`
	ScheduleOffset   int    `json:"ScheduleOffset,omitempty"`
	Duration         string `json:"Duration"`

	Next   Instant        `json:"Next,omitzero"`    // the next scheduled time, even if it will be skipped
	Frozen string         `json:"Frozen,omitempty"` // the freeze that covers Next
	Last   *ExecutionView `json:"Last,omitempty"`   // the newest run

	OwnerUntil Instant `json:"OwnerUntil,omitzero"` // when the owner expires

	// Hosts is how many hosts each task selects now. It is set only if one window was asked for.
	Hosts map[string]int `json:"Hosts,omitempty"`

	// Problem is why a run would fail now before it reaches a host, such as a removed owner.
	Problem string `json:"Problem,omitempty"`
	Remedy  string `json:"Remedy,omitempty"` // how to fix Problem, if the voters know a command for that
}
