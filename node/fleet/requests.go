package fleet

import (
	"math"
	"slices"
)

// This file has the JSON request and result types of the operations that fleet adds to SSM.
// SSM's own are in node/ssm.

// Instant is a time in requests and answers: seconds since the Unix epoch as a
// JSON number, 0 for none.
type Instant float64

// InstantOf converts nanoseconds since the Unix epoch.
func InstantOf(nanos int64) Instant { return Instant(float64(nanos/1000) / 1e6) }

// Nanos converts back, to the microsecond.
func (i Instant) Nanos() int64 { return int64(math.Round(float64(i)*1e6)) * 1000 }

// Display names of a host's quorum role.
const (
	RoleNameVoter    = "voter"
	RoleNameEligible = "eligible" // holds a quorum certificate, does not vote
	RoleNameAgent    = "agent"
)

// Connection status of a host, based on its heartbeats.
const (
	PingOnline         = "Online"
	PingConnectionLost = "ConnectionLost" // sent heartbeats before, but not recently
	PingUnknown        = "Unknown"        // no heartbeat since the responding voters started
)

// Warning describes a current or upcoming problem and its remedy.
type Warning struct {
	Code    string `json:"Code"`    // stable one-word identifier
	Message string `json:"Message"` // human-readable
	Remedy  string `json:"Remedy"`  // a command to type, or what to change

	Subject string `json:"Subject,omitempty"` // the name of the one host or object that it is about
}

// WarnCloned is the code of the warning that several hosts use the same node identity.
const WarnCloned = "ClonedIdentity"

// WarnMachineChanged is the code of the warning that a host recently ran on another machine.
const WarnMachineChanged = "MachineChanged"

// WarnTimeAhead is the code of the warning that the fleet's time is ahead of the
// clock of a voter.
const WarnTimeAhead = "FleetTimeAhead"

// WarnUnstable is the code of the warning that an agent restarts repeatedly.
const WarnUnstable = "Unstable"

// UnstableStarts is the number of starts within ten minutes that triggers WarnUnstable.
const UnstableStarts = 5

// ClonedRemedy is the remedy for WarnCloned.
const ClonedRemedy = "on the copy, run fleet uninstall --purge, then fleet join; until then, neither machine receives commands"

// WarnQuorumStore is the code of the warning that a quorum member does not vote because its
// Raft store is unusable.
const WarnQuorumStore = "QuorumStoreRefused"

// LabelFilter matches nodes whose label Key has one of Values, or any value if Values is empty.
type LabelFilter struct {
	Key    string   `json:"Key"`
	Values []string `json:"Values,omitempty"`
}

// HasLabels reports whether labels match all filters.
func HasLabels(labels map[string]string, filters []LabelFilter) bool {
	for _, filter := range filters {
		value, ok := labels[filter.Key]
		if !ok {
			return false
		}
		if len(filter.Values) > 0 && !slices.Contains(filter.Values, value) {
			return false
		}
	}
	return true
}

// DescribeNodesRequest asks for a page of nodes, by ID. Filters are joined by
// AND.
type DescribeNodesRequest struct {
	Nodes      []string      `json:"Nodes,omitempty"`  // IDs or names; one that matches nothing is an error
	Labels     []LabelFilter `json:"Labels,omitempty"` // at most 20
	PingStatus []string      `json:"PingStatus,omitempty"`
	MaxResults int           `json:"MaxResults,omitempty"` // 1 to 1000, default 1000
	NextToken  string        `json:"NextToken,omitempty"`

	// Removed lists the hosts that were removed or left, instead of current ones. It cannot be
	// combined with PingStatus.
	Removed bool `json:"Removed,omitempty"`

	// Brief omits the live status (role, leader, ping, version, warnings), which requires querying
	// the voters. It cannot be combined with PingStatus.
	Brief bool `json:"Brief,omitempty"`
}

// DescribeNodesResult is a page of nodes.
type DescribeNodesResult struct {
	Nodes     []NodeView `json:"Nodes"`
	NextToken string     `json:"NextToken,omitempty"`
}

// NodeView combines a host's committed record with its live status.
type NodeView struct {
	InstanceId   NodeID            `json:"InstanceId"`
	Name         string            `json:"Name"`
	PublicKey    []byte            `json:"PublicKey"` // agent key; the ID is derived from it
	Address      string            `json:"Address"`
	Labels       map[string]string `json:"Labels,omitempty"`
	Role         string            `json:"Role,omitempty"` // absent when Brief
	Leader       bool              `json:"Leader,omitempty"`
	PingStatus   string            `json:"PingStatus,omitempty"`
	LastPing     Instant           `json:"LastPing,omitempty"`
	AgentVersion string            `json:"AgentVersion,omitempty"`
	AgentDigest  string            `json:"AgentDigest,omitempty"` // SHA-256 of the agent binary, in hex
	ActivationId ActivationID      `json:"ActivationId,omitempty"`
	Replaces     NodeID            `json:"Replaces,omitempty"` // the host that this one replaced at enrollment
	Enrolled     Instant           `json:"Enrolled"`
	Warnings     []string          `json:"Warnings,omitempty"`
	Removed      *RemovedView      `json:"Removed,omitempty"` // set if the host is no longer in the fleet

	// Reach is how the quorum connects to the host, as one of the Reach constants. It is absent if
	// unknown, and with Brief. For ReachRelayed, ReachVia is the relaying quorum member.
	Reach    string `json:"Reach,omitempty"`
	ReachVia NodeID `json:"ReachVia,omitempty"`

	// Platform is Windows or MacOS if the host's inventory says so, and otherwise absent.
	Platform string `json:"Platform,omitempty"`
}

// StartSessionRequest asks for a connection to a host. The session itself is sent as a
// separate command.
type StartSessionRequest struct {
	InstanceId string `json:"InstanceId"`
}

// ReplaySessionRequest asks for the encrypted recording of a session.
type ReplaySessionRequest struct {
	CommandId string `json:"CommandId"`
}

// RenameNodeRequest renames a node. Names need not be unique.
type RenameNodeRequest struct {
	InstanceId string `json:"InstanceId"`
	Name       string `json:"Name"`
}

// RenameNodeResult has no members.
type RenameNodeResult struct{}

// RemovedView describes a host's removal from the fleet.
type RemovedView struct {
	At       Instant      `json:"At"`
	Operator OperatorName `json:"Operator,omitempty"` // who removed it; empty when it left by itself

	// ReplacedBy is the host that replaced this one, using an activation created by Operator;
	// absent if there is none.
	ReplacedBy NodeID `json:"ReplacedBy,omitempty"`
}

// Values of NodeView.Reach.
const (
	ReachDirect      = "direct"        // the leader can dial it
	ReachReverse     = "outbound-only" // reachable only over the host's own connection to the leader
	ReachRelayed     = "via"           // reachable only over the host's connection to another quorum member
	ReachUnreachable = "unreachable"   // not reachable by any route
)

// GetCallerIdentityRequest has no members.
type GetCallerIdentityRequest struct{}

// GetCallerIdentityResult is the caller's identity and permissions.
type GetCallerIdentityResult struct {
	FleetId   ID           `json:"FleetId"`
	FleetName string       `json:"FleetName"`
	Operator  OperatorName `json:"Operator"`
	KeyId     string       `json:"KeyId"` // the key that authenticated the connection
	Keys      int          `json:"Keys"`  // number of keys that the operator has
	May       []string     `json:"May"`   // permitted write operations; "*" means all
	Created   Instant      `json:"Created"`
	Until     Instant      `json:"Until,omitempty"` // when the permissions expire

	Roles  []HeldRole   `json:"Roles,omitempty"`  // with roles other than admin, May is empty
	Parent OperatorName `json:"Parent,omitempty"` // for a lease, the operator who issued it
	Login  *Login       `json:"Login,omitempty"`  // set if a person logged in

	Account *PersonalAccount `json:"Account,omitempty"` // their own account on hosts, after its first use

	// FeatureLevel is the fleet's committed feature level. Voters before 0.5.0 omit it.
	FeatureLevel uint32 `json:"FeatureLevel,omitempty"`
}

// DescribeQuorumRequest has no members.
type DescribeQuorumRequest struct{}

// DescribeQuorumResult lists the quorum members and their status.
type DescribeQuorumResult struct {
	Leader       NodeID         `json:"Leader,omitempty"` // none while there is no leader
	Threshold    int            `json:"Threshold"`        // signatures that a ticket needs
	TrustVersion uint32         `json:"TrustVersion"`
	TrustEpoch   uint32         `json:"TrustEpoch"`
	Members      []QuorumMember `json:"Members"`
}

// QuorumMember is one voter or eligible host.
type QuorumMember struct {
	InstanceId   NodeID `json:"InstanceId"`
	Name         string `json:"Name"`
	Address      string `json:"Address"`
	Role         string `json:"Role"`
	Leader       bool   `json:"Leader,omitempty"`
	Reachable    bool   `json:"Reachable"`
	AppliedIndex uint64 `json:"AppliedIndex"`
	Fingerprint  string `json:"Fingerprint,omitempty"` // fingerprint of the quorum key

	CertificateExpires Instant `json:"CertificateExpires,omitempty"` // absent while the member is unreachable

	// IPv4Address is set if Address is an IPv6 address, and the member is known to have both.
	IPv4Address string `json:"IPv4Address,omitempty"`
}

// GetStatusRequest has no members.
type GetStatusRequest struct{}

// GetStatusResult is a summary of the fleet's status.
type GetStatusResult struct {
	FleetId      ID             `json:"FleetId"`
	Name         string         `json:"Name"`
	Time         Instant        `json:"Time"` // time on the responding host
	Answered     NodeID         `json:"Answered"`
	Version      string         `json:"Version"` // version of the responding host
	Leader       NodeID         `json:"Leader,omitempty"`
	LeaderName   string         `json:"LeaderName,omitempty"`
	Voters       int            `json:"Voters"`
	Reachable    int            `json:"Reachable"` // number of reachable voters
	Threshold    int            `json:"Threshold"`
	TrustVersion uint32         `json:"TrustVersion"`
	Nodes        int            `json:"Nodes"`
	PingStatus   map[string]int `json:"PingStatus"`        // nodes by state
	Unheard      []string       `json:"Unheard,omitempty"` // names of nodes that are not Online; at most 100
	OpenCommands int            `json:"OpenCommands"`
	OnlyAdmin    OperatorName   `json:"OnlyAdmin,omitempty"` // the only operator with full, non-expiring permissions; absent if there are several
	FeatureLevel uint32         `json:"FeatureLevel"`        // the committed level, which every quorum member supports
	Warnings     []Warning      `json:"Warnings,omitempty"`

	Backups []BackupScheduleView `json:"Backups,omitempty"`

	// NoBackupWithKeys is set if no schedule writes backups that restore on an empty machine.
	NoBackupWithKeys bool `json:"NoBackupWithKeys,omitempty"`

	Silenced []Warning `json:"Silenced,omitempty"` // these are not in Warnings
	Silences []Silence `json:"Silences,omitempty"`
}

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
	Older   bool        `json:"Older,omitempty"`   // the host's release lacks live output, so all output arrives at the end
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

	// Voters translate Reason into these from release 0.5.0.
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
}

// CreateBackupRequest asks for a voter's snapshot of the committed state. The response is not JSON.
type CreateBackupRequest struct{}

// PutTargetRequest creates or replaces a saved target.
type PutTargetRequest struct {
	Name        TargetName `json:"Name"`
	Description string     `json:"Description,omitempty"`
	NodeSet     string     `json:"NodeSet,omitempty"`
	Targets     []Target   `json:"Targets,omitempty"` // tag:KEY or tag-key
}

// DeleteTargetRequest deletes a saved target.
type DeleteTargetRequest struct {
	Name TargetName `json:"Name"`
}

// DeleteTargetResult has no members.
type DeleteTargetResult struct{}

// DescribeTargetsRequest asks for a page of saved targets, by name.
type DescribeTargetsRequest struct {
	Names      []string `json:"Names,omitempty"`      // an unknown name is an error
	MaxResults int      `json:"MaxResults,omitempty"` // 1 to 100
	NextToken  string   `json:"NextToken,omitempty"`
}

// DescribeTargetsResult is a page of saved targets.
type DescribeTargetsResult struct {
	Targets   []TargetView `json:"Targets"`
	NextToken string       `json:"NextToken,omitempty"`
}

// TargetView is the definition of a saved target. Use DescribeNodes to find the nodes that it selects.
// Clients refuse a saved target with a field that they do not know, so a new field needs omitempty.
type TargetView struct {
	Name        TargetName   `json:"Name"`
	Description string       `json:"Description,omitempty"`
	NodeSet     string       `json:"NodeSet,omitempty"`
	Targets     []Target     `json:"Targets,omitempty"`
	Operator    OperatorName `json:"Operator"`
	Modified    Instant      `json:"Modified"`
}

// ViewOf returns the API view of a saved target.
func ViewOf(t *SavedTarget) TargetView {
	return TargetView{
		Name: t.Name, Description: t.Description, NodeSet: t.NodeSet, Targets: t.Selectors, Operator: t.Operator,
		Modified: InstantOf(t.Modified),
	}
}

// GetTrustRequest has no members.
type GetTrustRequest struct{}

// GetTrustResult is what the holder of the root key needs to sign the next trust.json.
type GetTrustResult struct {
	Trust           []byte   `json:"Trust"` // trust.json as signed
	RootCertificate []byte   `json:"RootCertificate"`
	Eligible        []NodeID `json:"Eligible"`
}

// GetCandidateRequest fetches a host's request to become a voter or, with NewIssuer, a voter's
// request to rotate its issuing key.
type GetCandidateRequest struct {
	InstanceId NodeID `json:"InstanceId"`
	NewIssuer  bool   `json:"NewIssuer,omitempty"`
}

// GetCandidateResult is the request, signed by the host.
type GetCandidateResult struct {
	Candidate []byte    `json:"Candidate"`
	Warnings  []Warning `json:"Warnings,omitempty"` // what would make the host a poor voter
}

// NewVoter is a candidate with the certificates that the root key signed for it.
type NewVoter struct {
	InstanceId        NodeID `json:"InstanceId"`
	QuorumCertificate []byte `json:"QuorumCertificate"`
	IssuerCertificate []byte `json:"IssuerCertificate"`
}

// ChangeQuorumRequest changes the quorum membership. It carries host certificates and the next
// trust.json, both signed by the root key. Exactly the hosts listed in that trust.json become
// the voters.
type ChangeQuorumRequest struct {
	Candidates []NewVoter `json:"Candidates,omitempty"`
	Trust      []byte     `json:"Trust,omitempty"`  // absent: trust.json is unchanged, and non-voting candidates become eligible
	Remove     []NodeID   `json:"Remove,omitempty"` // eligible hosts to remove from the quorum
	Force      bool       `json:"Force,omitempty"`  // proceed even if no majority of the new voters is reachable

	// After is the version that Trust is based on. If the fleet has moved past it, Trust would
	// undo a concurrent change. 0 skips the check.
	After uint32 `json:"After,omitempty"`
}

// ChangeQuorumResult is the quorum membership after the change.
type ChangeQuorumResult struct {
	Voters       []NodeID `json:"Voters"`
	Eligible     []NodeID `json:"Eligible,omitempty"`
	TrustVersion uint32   `json:"TrustVersion"`
}

// LocalStatus is the status that a host reports to any user who can open its local socket.
type LocalStatus struct {
	Version         string    `json:"Version"`
	FleetId         ID        `json:"FleetId"`
	FleetName       string    `json:"FleetName"`
	InstanceId      NodeID    `json:"InstanceId"`
	Name            string    `json:"Name"`
	Role            string    `json:"Role"`
	DataDir         string    `json:"DataDir"`
	Address         string    `json:"Address"`         // advertised address
	Reach           string    `json:"Reach,omitempty"` // ReachDirect or ReachReverse; absent until the leader reports it
	Leader          NodeID    `json:"Leader,omitempty"`
	QuorumReachable bool      `json:"QuorumReachable"`
	HeartbeatAge    float64   `json:"HeartbeatAge"` // seconds since the last heartbeat response; negative for never
	RingAlive       int       `json:"RingAlive"`    // members that gossip believes alive, itself included
	OpenInvocations int       `json:"OpenInvocations"`
	FleetTime       Instant   `json:"FleetTime,omitempty"` // absent until as many voters agree on the time as must sign a ticket
	Disk            DiskState `json:"Disk"`
	Containment     string    `json:"Containment"` // how command processes are contained, and their resource limits
	Warnings        []Warning `json:"Warnings,omitempty"`

	// Candidate is the fingerprint of the keys that this host offers to the
	// quorum: compare it with what "fleet quorum add" shows. Empty on a voter.
	Candidate string `json:"Candidate,omitempty"`

	// Settings are the configuration values that the agent started with, by key.
	// Older agents do not report them.
	Settings map[string]string `json:"Settings,omitempty"`
}

// LocalNodes is a host's cached node list, with its age.
type LocalNodes struct {
	AsOf  Instant     `json:"AsOf"` // when a voter last confirmed it; 0 for never
	Nodes []LocalNode `json:"Nodes"`
}

// LocalNode is one entry of LocalNodes.
type LocalNode struct {
	InstanceId NodeID            `json:"InstanceId"`
	Name       string            `json:"Name"`
	Labels     map[string]string `json:"Labels,omitempty"`
	Address    string            `json:"Address,omitempty"`
	Role       string            `json:"Role,omitempty"`
	Gossip     string            `json:"Gossip,omitempty"` // advisory: alive, suspect, dead, or "" if not a gossip member
}

// DescribeProgramRequest asks whether the responding quorum member has a binary, identified by
// its SHA-256 in hex.
type DescribeProgramRequest struct {
	Digest string `json:"Digest"`
}

// DescribeProgramResult reports whether the binary is present.
type DescribeProgramResult struct {
	Digest string `json:"Digest"`
	Here   bool   `json:"Here"`
}

// PutProgramResult reports how many voters stored the binary uploaded with PutProgram.
type PutProgramResult struct {
	Digest string `json:"Digest"`
	Copies int    `json:"Copies"`
}
