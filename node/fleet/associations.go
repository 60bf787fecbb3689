package fleet

// AssociationType is the definition type of associations, whose content is an Association in
// JSON. It is also the type of the executions that roll them out.
const AssociationType = "Association"

// Values of Association.Schedule that are not expressions.
const (
	ScheduleOnce = "once"
	ScheduleBoot = "boot"
)

// ModeSSM is the Association.Mode that follows SSM: a new version becomes active even if it fails,
// a failure is tried again at the next interval, and rate control also applies to scheduled runs.
const ModeSSM = "ssm"

// Association is a document that hosts apply on their own schedule. It has exactly one of
// Script, Document, Patch and Runbook. Fields that WindowTask also has mean the same.
type Association struct {
	Description string `json:"Description,omitempty"`

	Script          string                 `json:"Script,omitempty"`
	Document        string                 `json:"Document,omitempty"`
	Patch           string                 `json:"Patch,omitempty"`
	Parameters      map[string][]string    `json:"Parameters,omitempty"`
	Pinned          map[string]DocumentPin `json:"Pinned,omitempty"`
	FollowDocuments bool                   `json:"FollowDocuments,omitempty"`
	Baseline        string                 `json:"Baseline,omitempty"`
	RunAs           string                 `json:"RunAs,omitempty"`

	Targets []WindowTarget `json:"Targets"`

	Schedule         string `json:"Schedule"` // rate(), cron(), ScheduleBoot or ScheduleOnce
	ScheduleTimezone string `json:"ScheduleTimezone,omitempty"`
	ScheduleOffset   int    `json:"ScheduleOffset,omitempty"`

	// ApplyOnlyAtCronInterval makes hosts run only at the times of a cron() schedule. A
	// change takes effect without a rollout, and missed runs are not made up.
	ApplyOnlyAtCronInterval bool `json:"ApplyOnlyAtCronInterval,omitempty"`

	// SkipDuringFreeze makes change freezes skip its scheduled runs. Changes are still rolled out.
	SkipDuringFreeze bool `json:"SkipDuringFreeze,omitempty"`

	// ContinueFrom is when another system last ran it, in ISO 8601. It requires ModeSSM. A change then
	// takes effect without a run, and a rate() counts from this time.
	ContinueFrom string `json:"ContinueFrom,omitempty"`

	ComplianceSeverity string `json:"ComplianceSeverity,omitempty"` // CRITICAL, HIGH, MEDIUM, LOW or INFORMATIONAL

	// These control the rollout of a change. The defaults are one canary, then 10% of the
	// hosts at a time until more than 10% have failed. A Canary of 0 means none.
	Canary         *int          `json:"Canary,omitempty"`
	CanaryHosts    *WindowTarget `json:"CanaryHosts,omitempty"`
	MaxConcurrency string        `json:"MaxConcurrency,omitempty"`
	MaxErrors      string        `json:"MaxErrors,omitempty"`

	// These scripts run as root, on a host that needs a change. A rollout also runs them on a host
	// that has not passed them yet. Before takes the host out of service, After returns it, and Health
	// must then pass. With any of them, the members of a cluster change one at a time, and MaxErrors
	// defaults to 0.
	Before string `json:"Before,omitempty"`
	After  string `json:"After,omitempty"`
	Health string `json:"Health,omitempty"`

	Mode string `json:"Mode,omitempty"` // ModeSSM, or empty to activate a change only if its rollout passes

	// A Runbook requires ModeSSM. It runs for each host in Targets, or once if there is no TargetParameter.
	Runbook         string `json:"Runbook,omitempty"`
	TargetParameter string `json:"TargetParameter,omitempty"`
}

// SyncStatus is the result of an association on one host.
type SyncStatus string

// Statuses of an association on a host.
const (
	SyncInSync    SyncStatus = "InSync"    // the last run succeeded and changed nothing
	SyncCorrected SyncStatus = "Corrected" // it succeeded and changed something
	SyncDrifted   SyncStatus = "Drifted"   // it only checked, and found something to change
	SyncFailed    SyncStatus = "Failed"
	SyncUnknown   SyncStatus = "Unknown"
)

// A document reports a change with a line on stdout that starts with one of these.
const (
	ChangedPrefix     = "changed: "
	WouldChangePrefix = "would change: "
)

// RecurringDrift is how many corrections within a week count as recurring drift.
const RecurringDrift = 3

// AssociationRun is one run of an association on one host. Each host stores its own recent runs.
type AssociationRun struct {
	CommandId CommandID  `json:"CommandId" msgpack:"c"`                   // refers to a command in the fleet's state only if Rollout is set
	Rollout   bool       `json:"Rollout,omitempty" msgpack:"o,omitempty"` // a rollout sent it; otherwise the host started it
	Version   uint32     `json:"Version" msgpack:"v"`
	Started   Instant    `json:"Started" msgpack:"b"`
	Ended     Instant    `json:"Ended,omitzero" msgpack:"e,omitempty"` // zero while it runs
	Status    SyncStatus `json:"Status" msgpack:"s"`
	Reason    string     `json:"Reason,omitempty" msgpack:"r,omitempty"`
	Changes   []string   `json:"Changes,omitempty" msgpack:"g,omitempty"` // changes made, or drift found by a check
	Output    string     `json:"Output,omitempty" msgpack:"t,omitempty"`  // the end of stdout and stderr

	// OutputHidden is set if the caller may not read the output. Output then says who may.
	OutputHidden bool `json:"OutputHidden,omitempty" msgpack:"-"`
}

// DescribeAssociationsRequest asks for the state of associations. DescribeDefinitions returns their content.
type DescribeAssociationsRequest struct {
	Name      string `json:"Name,omitempty"` // the default is all associations
	NextToken string `json:"NextToken,omitempty"`
}

// DescribeAssociationsResult is one page, by name.
type DescribeAssociationsResult struct {
	Associations []AssociationView `json:"Associations"`
	NextToken    string            `json:"NextToken,omitempty"`
}

// AssociationView is the state of an association.
type AssociationView struct {
	Name          string       `json:"Name"`
	Version       uint32       `json:"Version"`       // the latest version
	ActiveVersion uint32       `json:"ActiveVersion"` // the version that hosts enforce; 0 for none
	Owner         OperatorName `json:"Owner"`
	Modified      Instant      `json:"Modified"`
	Paused        bool         `json:"Paused,omitempty"`

	Description string `json:"Description,omitempty"`
	Document    string `json:"Document"`
	Schedule    string `json:"Schedule"`
	Severity    string `json:"Severity"`

	ScheduleTimezone string `json:"ScheduleTimezone,omitempty"`
	ScheduleOffset   int    `json:"ScheduleOffset,omitempty"`

	Mode        string `json:"Mode,omitempty"`
	IsRunbook   bool   `json:"IsRunbook,omitempty"`   // Document names a runbook
	RunByVoters bool   `json:"RunByVoters,omitempty"` // scheduled runs are rollouts too

	Hosts SyncCounts `json:"Hosts"` // counts only hosts that the caller may read

	Rollout *ExecutionView `json:"Rollout,omitempty"` // the rollout in progress, or else the latest
	Pending bool           `json:"Pending,omitempty"` // a change waits for its rollout to start
	Problem string         `json:"Problem,omitempty"` // why the rollout cannot start, or why hosts cannot run the active version

	AutomationPaused bool `json:"AutomationPaused,omitempty"` // Problem is set because automation is paused after a restore

	Remedy string `json:"Remedy,omitempty"` // how to fix Problem, if the voters know a command for that

	// Deferred says when Version will run, if ContinueFrom has made it active without a run.
	Deferred string `json:"Deferred,omitempty"`

	// These are the starts of the last rollouts, of any version, that had hosts to run on.
	LastRollout           Instant `json:"LastRollout,omitzero"`
	LastSuccessfulRollout Instant `json:"LastSuccessfulRollout,omitzero"`

	ProblemCode ReasonCode `json:"ProblemCode,omitempty"` // NoCanary or ""
}

// SyncCounts counts hosts by status.
type SyncCounts struct {
	InSync    int `json:"InSync"`
	Corrected int `json:"Corrected"`
	Drifted   int `json:"Drifted"`
	Failed    int `json:"Failed"`
	Unknown   int `json:"Unknown"`

	RecurringDrift int `json:"RecurringDrift"` // these hosts are also counted above

	Tolerated int `json:"Tolerated,omitempty"` // those of Failed that have AssociationHost.Tolerated

	LastNonCompliant int `json:"LastNonCompliant,omitempty"` // those of Unknown that last reported a failure or drift
}

// Add counts a host.
func (c *SyncCounts) Add(h *AssociationHost) {
	switch h.Status {
	case SyncInSync:
		c.InSync++
	case SyncCorrected:
		c.Corrected++
	case SyncDrifted:
		c.Drifted++
	case SyncFailed:
		c.Failed++
	default:
		c.Unknown++
		if !h.Outdated && (h.Reported == SyncFailed || h.Reported == SyncDrifted) {
			c.LastNonCompliant++
		}
	}
	if h.RecurringDrift {
		c.RecurringDrift++
	}
	if h.Tolerated {
		c.Tolerated++
	}
}

// DescribeAssociationHostsRequest asks for the status of associations on hosts. Empty fields match all.
type DescribeAssociationHostsRequest struct {
	Name       string `json:"Name,omitempty"`
	InstanceId NodeID `json:"InstanceId,omitempty"`
	NextToken  string `json:"NextToken,omitempty"`
}

// DescribeAssociationHostsResult is one page, by association and host ID.
type DescribeAssociationHostsResult struct {
	Hosts     []AssociationHost `json:"Hosts"`
	NextToken string            `json:"NextToken,omitempty"`
}

// AssociationHost is the status of an association on one of its target hosts.
type AssociationHost struct {
	Name       string     `json:"Name"`
	InstanceId NodeID     `json:"InstanceId"`
	Host       string     `json:"Host"`
	Status     SyncStatus `json:"Status"`
	Reason     string     `json:"Reason,omitempty"`

	// Stranded is set if a failed change has left the host drained, and no run will return it to service.
	Stranded bool `json:"Stranded,omitempty"`

	// Tolerated is set if Status is SyncFailed because of an incomplete run that SSM calls a success.
	Tolerated bool `json:"Tolerated,omitempty"`

	// These are as the host last reported them, even if Status is SyncUnknown.
	Reported       SyncStatus `json:"Reported,omitempty"`
	Captured       Instant    `json:"Captured,omitzero"` // when the host last confirmed these values
	Version        uint32     `json:"Version,omitempty"`
	Since          Instant    `json:"Since,omitzero"`
	Changes        string     `json:"Changes,omitempty"`
	LastCorrected  Instant    `json:"LastCorrected,omitzero"`
	Corrections    int        `json:"Corrections,omitempty"` // drift corrections in the last 7 days
	RecurringDrift bool       `json:"RecurringDrift,omitempty"`

	// Outdated is set if that report is not about the active version with its present documents and values.
	Outdated bool `json:"Outdated,omitempty"`
}

// ReleaseAdvice says what to do about hosts that an association has stranded.
func ReleaseAdvice(association, hosts string) string {
	return "store a working version of " + association + " that has it as the canary, or repair it and run: fleet node release " + hosts
}

// DescribeAssociationRunsRequest asks an online host for its recent runs of an association.
type DescribeAssociationRunsRequest struct {
	Name       string `json:"Name"`
	InstanceId NodeID `json:"InstanceId"`
}

// DescribeAssociationRunsResult lists the runs, newest first, with times by the host's clock.
type DescribeAssociationRunsResult struct {
	Runs []AssociationRun `json:"Runs"`
	Next Instant          `json:"Next,omitzero"`
}

// KeptHostRuns is how many of the runs that it started itself a host remembers, for each association.
const KeptHostRuns = 100

// DescribeAssociationHistoryRequest asks for the runs of an association that its hosts have started
// themselves. DescribeExecutions lists the others, which are rollouts.
type DescribeAssociationHistoryRequest struct {
	Name        string `json:"Name"`
	ExecutionId string `json:"ExecutionId,omitempty"` // selects one execution, with its Results
}

// DescribeAssociationHistoryResult lists executions, newest first.
type DescribeAssociationHistoryResult struct {
	Executions []HostExecution `json:"Executions"`
}

// HostExecution is the runs of all hosts for one time of an association's schedule. A run at any
// other time, such as the first on a new host, is an execution of its own.
type HostExecution struct {
	ExecutionId  string  `json:"ExecutionId"`
	Scheduled    bool    `json:"Scheduled,omitempty"`
	Version      uint32  `json:"Version"` // the newest that a host ran
	FirstStarted Instant `json:"FirstStarted"`
	LastStarted  Instant `json:"LastStarted"`

	Hosts   SyncCounts            `json:"Hosts"`
	Results []HostExecutionResult `json:"Results,omitempty"`
}

// HostExecutionResult is one host's part in a HostExecution.
type HostExecutionResult struct {
	InstanceId NodeID     `json:"InstanceId"`
	Version    uint32     `json:"Version,omitempty"`
	Started    Instant    `json:"Started,omitzero"` // zero if no run is known
	Status     SyncStatus `json:"Status"`
	Reason     string     `json:"Reason,omitempty"`
}
