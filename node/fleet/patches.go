package fleet

// Labels that group redundant hosts.
const (
	ClusterLabel = "cluster"          // hosts with the same value are patched one at a time
	MaxDownLabel = "cluster-max-down" // the most members that may be down for any reason, the patched one included; 1 by default
)

// PatchRunPart is the place of an installation command in a patch run that a client drives. The
// zero value is a run of one command, without canaries. It requires feature level 7.
type PatchRunPart struct {
	Run      CommandID `json:"Run,omitempty" msgpack:"r,omitempty"`      // the run's first command; empty in that command itself
	Canaries bool      `json:"Canaries,omitempty" msgpack:"c,omitempty"` // the command's hosts are the run's canaries

	// Only the first command lists the run's other hosts.
	Later   []NodeID `json:"Later,omitempty" msgpack:"l,omitempty"`   // they get a later command, unless the run stops
	Offline []NodeID `json:"Offline,omitempty" msgpack:"o,omitempty"` // they are skipped
}

// DescribePatchRunsRequest selects patch installations. Empty fields match all.
type DescribePatchRunsRequest struct {
	RunId     string  `json:"RunId,omitempty"` // a prefix of the ID of a run or of one of its commands
	Window    string  `json:"Window,omitempty"`
	Since     Instant `json:"Since,omitzero"` // only runs that had not ended by then
	NextToken string  `json:"NextToken,omitempty"`
}

// DescribePatchRunsResult is one page, newest first.
type DescribePatchRunsResult struct {
	Runs      []PatchRun `json:"Runs"`
	NextToken string     `json:"NextToken,omitempty"`
}

// PatchRun groups the patch installations of one run of a window, runbook or "fleet patch install".
type PatchRun struct {
	RunId    string         `json:"RunId"` // the ID of its execution, or else of its first command
	Window   string         `json:"Window,omitempty"`
	Operator OperatorName   `json:"Operator"`
	Undo     bool           `json:"Undo,omitempty"`
	Started  Instant        `json:"Started"`
	Ended    Instant        `json:"Ended,omitzero"`
	Reason   string         `json:"Reason,omitempty"`
	Commands []CommandID    `json:"Commands"`
	Hosts    []PatchRunHost `json:"Hosts"`
}

// Values of PatchRunHost.Outcome.
const (
	PatchFailed     = "Failed"
	PatchUnknown    = "Unknown" // its result is no longer stored, or cannot be read
	PatchOffline    = "Offline"
	PatchNotStarted = "NotStarted"
	PatchIncomplete = "Incomplete" // the command succeeded, but the host is not fully patched
	PatchWaiting    = "Waiting"
	PatchRunning    = "Running"
	PatchSuccess    = "Success"
)

// PatchRunHost is the result of an installation on one host.
type PatchRunHost struct {
	InstanceId NodeID    `json:"InstanceId"`
	Name       string    `json:"Name"`
	CommandId  CommandID `json:"CommandId,omitempty"`
	Outcome    string    `json:"Outcome"`
	Cause      string    `json:"Cause,omitempty"`
	Warning    string    `json:"Warning,omitempty"`
	Canary     bool      `json:"Canary"`
	Rebooted   bool      `json:"Rebooted"`
	Drained    bool      `json:"Drained"` // the host is currently drained
}
