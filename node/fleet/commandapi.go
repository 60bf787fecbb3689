package fleet

// This file has the API's requests and events for following a command and reading its output.

// WatchCommandRequest streams a command's progress as server-sent events, from its current
// state until it ends.
type WatchCommandRequest struct {
	CommandId CommandID `json:"CommandId"`

	// Output is whether events of final states carry output.
	Output bool `json:"Output,omitempty"`

	// Live streams output while hosts produce it.
	Live *LiveOutput `json:"Live,omitempty"`
}

// LiveOutput selects the hosts whose output is streamed. A host's final event follows all of
// its output, and carries none itself.
type LiveOutput struct {
	InstanceIds []NodeID `json:"InstanceIds,omitempty"` // absent: all targets

	// Newest streams only periodic samples of the latest output of a few hosts, to show progress.
	// Final events then do carry their output.
	Newest bool `json:"Newest,omitempty"`

	// From gives the positions at which to resume an interrupted stream. Other hosts start from
	// the beginning.
	From []OutputPlace `json:"From,omitempty"`
}

// OutputPlace is a position in a host's output: a step, and a byte offset in each of its streams.
type OutputPlace struct {
	InstanceId NodeID `json:"InstanceId"`
	Step       uint32 `json:"Step,omitempty"`
	Stdout     uint64 `json:"Stdout,omitempty"`
	Stderr     uint64 `json:"Stderr,omitempty"`
}

// OutputPiece is a chunk of a host's live output.
type OutputPiece struct {
	Name    string      `json:"Name"`
	Next    OutputPlace `json:"Next"` // the position after this chunk
	Stdout  []byte      `json:"Stdout,omitempty"`
	Stderr  []byte      `json:"Stderr,omitempty"`
	Started Instant     `json:"Started,omitempty"` // when the command started on this host
}

// MaxEventOutput is how much of one stream a WatchEvent carries, in bytes.
const MaxEventOutput = 48 << 10

// WatchEvent is one event of WatchCommand: exactly one member is set.
type WatchEvent struct {
	Invocation *InvocationEvent `json:"Invocation,omitempty"` // a target changed
	Command    *CommandEvent    `json:"Command,omitempty"`    // the counters changed; Ended in the last event
	Output     *OutputPiece     `json:"Output,omitempty"`     // a target wrote something; only if Live was asked for
}

// InvocationEvent is the new state of one target.
type InvocationEvent struct {
	InstanceId    NodeID     `json:"InstanceId"`
	Name          string     `json:"Name"`
	Status        string     `json:"Status"`
	StatusDetails string     `json:"StatusDetails"`
	ResponseCode  int        `json:"ResponseCode"`
	Reason        string     `json:"Reason,omitempty"`
	Started       Instant    `json:"Started,omitempty"`
	Ended         Instant    `json:"Ended,omitempty"`
	Final         bool       `json:"Final,omitempty"`
	Stdout        OutputText `json:"Stdout"`
	Stderr        OutputText `json:"Stderr"`
	OutputError   string     `json:"OutputError,omitempty"` // why the output is missing

	// OutputHidden is set if the caller may not read the output. OutputError then says who may.
	OutputHidden bool `json:"OutputHidden,omitempty"`

	// Deadline is when a host that has started, or was released, times out.
	Deadline Instant `json:"Deadline,omitempty"`

	ReasonCodes []ReasonCode `json:"ReasonCodes,omitempty"` // use Has

	ReasonCode  ReasonCode   `json:"ReasonCode,omitempty"`  // see Code
	PatchRemark *PatchRemark `json:"PatchRemark,omitempty"` // for a success of AWS-RunPatchBaseline that has a remark
}

// OutputText is the beginning of what one stream of one host wrote.
type OutputText struct {
	Text      string `json:"Text"`            // set if the output is valid UTF-8
	Bytes     []byte `json:"Bytes,omitempty"` // set instead of Text otherwise
	Total     uint64 `json:"Total"`           // bytes written
	Kept      uint64 `json:"Kept"`            // bytes retained, which GetCommandOutput returns
	Truncated bool   `json:"Truncated,omitempty"`
	Digest    string `json:"Digest,omitempty"` // identifies the complete output, for comparison; set only if this is a part of it

	// End is the last bytes of a step whose output exceeded the limit of stored bytes.
	End string `json:"End,omitempty"`
}

// CommandEvent counts the targets of a command.
type CommandEvent struct {
	CommandId             CommandID `json:"CommandId"`
	Status                string    `json:"Status"`
	StatusDetails         string    `json:"StatusDetails"`
	TargetCount           int       `json:"TargetCount"`
	CompletedCount        int       `json:"CompletedCount"`
	SuccessCount          int       `json:"SuccessCount"`
	ErrorCount            int       `json:"ErrorCount"`
	DeliveryTimedOutCount int       `json:"DeliveryTimedOutCount"`
	InProgressCount       int       `json:"InProgressCount"`
	StagedCount           int       `json:"StagedCount,omitempty"`     // targets waiting for a concurrency slot
	ReleasedCount         int       `json:"ReleasedCount,omitempty"`   // targets that were released and have not reported since
	TerminatedCount       int       `json:"TerminatedCount,omitempty"` // targets that never started because MaxErrors was exceeded
	MaxConcurrency        string    `json:"MaxConcurrency,omitempty"`  // set for a rate-controlled command
	MaxErrors             string    `json:"MaxErrors,omitempty"`
	CancellingCount       int       `json:"CancellingCount,omitempty"`
	Ended                 bool      `json:"Ended,omitempty"`

	// GivenUp is when delivery to unreached hosts is abandoned. After it, no host can start the
	// command, even allowing for clock skew. A later event moves it if fleet is late for online hosts.
	GivenUp Instant `json:"GivenUp,omitempty"`
}

// Streams of GetCommandOutput.
const (
	StreamStdout = "stdout"
	StreamStderr = "stderr"
)

// GetCommandOutputRequest asks for all retained bytes of one stream of one step on one node.
// The response is not JSON.
type GetCommandOutputRequest struct {
	CommandId  CommandID `json:"CommandId"`
	InstanceId NodeID    `json:"InstanceId"`
	StepName   string    `json:"StepName,omitempty"` // absent: all steps, in order
	Stream     string    `json:"Stream,omitempty"`   // default stdout

	// SoFar asks a host that is still running the command for what it has written. It excludes StepName.
	SoFar bool `json:"SoFar,omitempty"`
}
