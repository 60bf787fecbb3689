package ssm

// Limits of the output in responses, in characters.
const (
	MaxStandardOutput = 24000 // GetCommandInvocation, stdout
	MaxStandardError  = 8000  // GetCommandInvocation, stderr
	MaxPluginOutput   = 2500  // ListCommandInvocations, stdout and stderr together
)

// Target is one selector of a command: Key is InstanceIds, tag:K or tag-key.
type Target struct {
	Key    string   `json:"Key"`
	Values []string `json:"Values"`
}

// SendCommandRequest runs a document on the selected nodes.
type SendCommandRequest struct {
	InstanceIds      []string            `json:"InstanceIds,omitempty"` // at most 50; cannot be combined with Targets
	Targets          []Target            `json:"Targets,omitempty"`     // at most 5, joined by AND
	DocumentName     string              `json:"DocumentName"`
	DocumentVersion  string              `json:"DocumentVersion,omitempty"`
	DocumentHash     string              `json:"DocumentHash,omitempty"`     // hex SHA-256 of the content
	DocumentHashType string              `json:"DocumentHashType,omitempty"` // Sha256
	TimeoutSeconds   int                 `json:"TimeoutSeconds,omitempty"`   // delivery timeout, 30 to 2592000, default 3600
	Comment          string              `json:"Comment,omitempty"`          // at most 100
	Parameters       map[string][]string `json:"Parameters,omitempty"`
	MaxConcurrency   string              `json:"MaxConcurrency,omitempty"`
	MaxErrors        string              `json:"MaxErrors,omitempty"`
	ServiceRoleArn   string              `json:"ServiceRoleArn,omitempty"` // has no effect

	// RunAs is a fleet extension: the user that the steps run as; "" is root.
	RunAs string `json:"RunAs,omitempty"`

	// Uses is a fleet extension: the versions of the definitions that the command uses.
	Uses []Use `json:"Uses,omitempty"`

	// DeliverSeconds is a fleet extension that replaces TimeoutSeconds and has a minimum of 5.
	DeliverSeconds int `json:"DeliverSeconds,omitempty"`

	// InstanceName is a fleet extension: the name of a session's host.
	InstanceName string `json:"InstanceName,omitempty"`

	// Notify is a fleet extension: the notifications that report the command's end.
	Notify []string `json:"Notify,omitempty"`

	// Destinations is a fleet extension: SSM's fields for output and notifications, in JSON.
	Destinations string `json:"Destinations,omitempty"`

	// PatchRun is a fleet extension for patch installations. It requires feature level 7.
	PatchRun *PatchRunPart `json:"PatchRun,omitempty"`

	// OnOffline is a fleet extension: "Skip" or "Abandon"; see fleet.OnOffline. It requires feature level 8.
	OnOffline string `json:"OnOffline,omitempty"`

	// OfflineInstanceIds is a fleet extension: the targets that end at once, without receiving the command.
	// It requires feature level 9.
	OfflineInstanceIds []string `json:"OfflineInstanceIds,omitempty"`
}

// PatchRunPart is a command's place in a patch run. See fleet.PatchRunPart.
type PatchRunPart struct {
	Run      string   `json:"Run,omitempty"`
	Canaries bool     `json:"Canaries,omitempty"`
	Later    []string `json:"Later,omitempty"`
	Offline  []string `json:"Offline,omitempty"`
}

// Use is a command's reference to a definition, with the version that it resolved to.
type Use struct {
	Type     string `json:"Type"`
	Name     string `json:"Name"`
	Selector string `json:"Selector,omitempty"`
	Version  uint32 `json:"Version"`
	SHA256   string `json:"SHA256"`
}

// SendCommandResult is the accepted command.
type SendCommandResult struct {
	Command Command `json:"Command"`
}

// CancelCommandRequest cancels a command, or some targets of it.
type CancelCommandRequest struct {
	CommandId   string   `json:"CommandId"`
	InstanceIds []string `json:"InstanceIds,omitempty"` // at most 50; empty means all targets
}

// CancelCommandResult has no members.
type CancelCommandResult struct{}

// Command is one command with its counters.
type Command struct {
	CommandId             string              `json:"CommandId"`
	DocumentName          string              `json:"DocumentName"`
	DocumentVersion       string              `json:"DocumentVersion,omitempty"`
	Comment               string              `json:"Comment,omitempty"`
	ExpiresAfter          Time                `json:"ExpiresAfter"`
	Parameters            map[string][]string `json:"Parameters,omitempty"`
	InstanceIds           []string            `json:"InstanceIds,omitempty"` // set if targets were given by ID
	Targets               []Target            `json:"Targets,omitempty"`     // set if targets were given by selectors
	RequestedDateTime     Time                `json:"RequestedDateTime"`
	Status                string              `json:"Status"`
	StatusDetails         string              `json:"StatusDetails"`
	MaxConcurrency        string              `json:"MaxConcurrency,omitempty"`
	MaxErrors             string              `json:"MaxErrors,omitempty"`
	TargetCount           int                 `json:"TargetCount"`
	CompletedCount        int                 `json:"CompletedCount"`
	ErrorCount            int                 `json:"ErrorCount"`
	DeliveryTimedOutCount int                 `json:"DeliveryTimedOutCount"`
	TimeoutSeconds        int                 `json:"TimeoutSeconds"`
	ServiceRole           string              `json:"ServiceRole,omitempty"`

	// Fleet extensions: the sender, and the user that the steps run as ("" is root).
	Operator string `json:"Operator,omitempty"`
	RunAs    string `json:"RunAs,omitempty"`

	// UndeliverableCount is a fleet extension: the hosts that were skipped or refused the command. As in SSM,
	// they are not errors, so the command can still be a success.
	UndeliverableCount int `json:"UndeliverableCount,omitempty"`

	// PersonalAccount is a fleet extension: the name on the host, if RunAs asks for a personal account.
	PersonalAccount string `json:"PersonalAccount,omitempty"`

	// Person is a fleet extension in listings: the sender, who issued or requested the sender's
	// lease, or who started the execution. It is empty if a schedule or an event did.
	Person string `json:"Person,omitempty"`

	CancelledBy []string `json:"CancelledBy,omitempty"` // operator names; set only when a single command is requested

	ExecutionId string `json:"ExecutionId,omitempty"` // fleet extension: the window run or rollout that sent the command

	Notify []string `json:"Notify,omitempty"` // fleet extension: the notifications that report the command's end

	Destinations string `json:"Destinations,omitempty"` // fleet extension: as in the request
}

// PersonFilter is the key of the filter that matches a command's Operator or Person.
const PersonFilter = "Person"

// CommandFilter keys: InvokedAfter, InvokedBefore (ISO 8601), Status, DocumentName;
// ExecutionStage (Executing, Complete) for commands. Operator and PersonFilter are fleet
// extensions.
type CommandFilter struct {
	Key   string `json:"key"`
	Value string `json:"value"`
}

// ListCommandsRequest asks for a page of commands, newest first.
type ListCommandsRequest struct {
	CommandId  string          `json:"CommandId,omitempty"`
	InstanceId string          `json:"InstanceId,omitempty"`
	MaxResults int             `json:"MaxResults,omitempty"` // 1 to 50
	NextToken  string          `json:"NextToken,omitempty"`
	Filters    []CommandFilter `json:"Filters,omitempty"` // 1 to 5
}

// ListCommandsResult is a page of commands.
type ListCommandsResult struct {
	Commands  []Command `json:"Commands"`
	NextToken string    `json:"NextToken,omitempty"`
}

// ListCommandInvocationsRequest asks for a page of invocations: of one
// command, of one node, or both.
type ListCommandInvocationsRequest struct {
	CommandId  string          `json:"CommandId,omitempty"`
	InstanceId string          `json:"InstanceId,omitempty"`
	MaxResults int             `json:"MaxResults,omitempty"` // 1 to 50
	NextToken  string          `json:"NextToken,omitempty"`
	Filters    []CommandFilter `json:"Filters,omitempty"`
	Details    bool            `json:"Details,omitempty"` // with the plugins and their output
}

// ListCommandInvocationsResult is a page of invocations.
type ListCommandInvocationsResult struct {
	CommandInvocations []CommandInvocation `json:"CommandInvocations"`
	NextToken          string              `json:"NextToken,omitempty"`
}

// CommandInvocation is one command on one node.
type CommandInvocation struct {
	CommandId         string          `json:"CommandId"`
	InstanceId        string          `json:"InstanceId"`
	InstanceName      string          `json:"InstanceName"`
	Comment           string          `json:"Comment,omitempty"`
	DocumentName      string          `json:"DocumentName"`
	DocumentVersion   string          `json:"DocumentVersion,omitempty"`
	RequestedDateTime Time            `json:"RequestedDateTime"`
	Status            string          `json:"Status"`
	StatusDetails     string          `json:"StatusDetails"`
	ServiceRole       string          `json:"ServiceRole,omitempty"`
	TraceOutput       string          `json:"TraceOutput,omitempty"` // human-readable explanation of the outcome
	CommandPlugins    []CommandPlugin `json:"CommandPlugins"`        // empty unless Details was asked for

	ReasonCodes []string `json:"ReasonCodes,omitempty"` // a fleet extension: the codes of TraceOutput

	// OutputHidden is a fleet extension. If it is set, the Output of each plugin says who may read the output.
	OutputHidden bool `json:"OutputHidden,omitempty"`
}

// CommandPlugin is one step of a document on one node.
type CommandPlugin struct {
	Name                   string `json:"Name"` // step name
	Status                 string `json:"Status"`
	StatusDetails          string `json:"StatusDetails"`
	ResponseCode           int    `json:"ResponseCode"`
	ResponseStartDateTime  Time   `json:"ResponseStartDateTime,omitempty"`
	ResponseFinishDateTime Time   `json:"ResponseFinishDateTime,omitempty"`
	Output                 string `json:"Output,omitempty"` // at most MaxPluginOutput
}

// GetCommandInvocationRequest asks for one step of one invocation.
type GetCommandInvocationRequest struct {
	CommandId  string `json:"CommandId"`
	InstanceId string `json:"InstanceId"`
	PluginName string `json:"PluginName,omitempty"` // name of the step; needed when there are several
}

// GetCommandInvocationResult is one step of one invocation.
type GetCommandInvocationResult struct {
	CommandId              string `json:"CommandId"`
	InstanceId             string `json:"InstanceId"`
	Comment                string `json:"Comment,omitempty"`
	DocumentName           string `json:"DocumentName"`
	DocumentVersion        string `json:"DocumentVersion,omitempty"`
	PluginName             string `json:"PluginName,omitempty"`
	ResponseCode           int    `json:"ResponseCode"`           // -1 before the step ran
	ExecutionStartDateTime string `json:"ExecutionStartDateTime"` // ISO 8601
	ExecutionElapsedTime   string `json:"ExecutionElapsedTime"`   // ISO 8601 duration
	ExecutionEndDateTime   string `json:"ExecutionEndDateTime"`
	Status                 string `json:"Status"`
	StatusDetails          string `json:"StatusDetails"`
	StandardOutputContent  string `json:"StandardOutputContent"` // at most MaxStandardOutput
	StandardErrorContent   string `json:"StandardErrorContent"`  // at most MaxStandardError
}
