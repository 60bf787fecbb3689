package fleet

import "strings"

// AuditKind classifies a line of the audit trail.
type AuditKind string

// Kinds of lines.
const (
	AuditChange  AuditKind = "change"  // someone changed the fleet or sent a command
	AuditSession AuditKind = "session" // a session was requested, ran a command, or ended
	AuditRead    AuditKind = "read"    // someone read secrets, a backup or a recording
	AuditDenial  AuditKind = "denial"
	AuditEvent   AuditKind = "event" // a result, or something that voters observed
)

// Actions that are not the name of an API operation. Their details are described in
// docs/internals/formats.md.
const (
	ActionStartAudit    = "StartAudit"
	ActionConnect       = "Connect" // a connection was rejected
	ActionJoin          = "JoinFleet"
	ActionLeave         = "LeaveFleet"
	ActionChangeAddress = "ChangeAddress"
	ActionChangeTrust   = "ChangeTrust"
	ActionRestore       = "RestoreBackup"
	ActionRecover       = "RecoverQuorum"
	ActionChangeRoot    = "ChangeRootKey"
	ActionConfirmRoot   = "ConfirmRootKey"
	ActionRaiseLevel    = "RaiseFeatureLevel"
	ActionGossipKey     = "ChangeGossipKey"
	ActionSecretKey     = "ChangeSecretKey"

	ActionStartSession = "StartSession"
	ActionEndSession   = "EndSession"
	ActionHostResult   = "HostResult" // the final state of a command on some hosts
	ActionEndCommand   = "EndCommand"
	ActionExecution    = "Execution"     // a run of a window, or a rollout, changed its status
	ActionStep         = "ExecutionStep" // a step of an execution changed its status

	// A session or background jobs of a personal account can use groups, such as sudo, that the
	// session's own first line does not show at this time. Hosts report these.
	ActionStartGroupUse = "StartGroupUse"
	ActionEndGroupUse   = "EndGroupUse"

	// The client of a session asked for a command, as "fleet exec" does. Hosts report these.
	ActionSessionCommand = "SessionCommand"

	ActionPatchReport    = "PatchReport"
	ActionWindowUpcoming = "WindowUpcoming"

	ActionParameterPolicy = "ParameterPolicy" // a notification policy is due
	ActionEventCovered    = "EventCovered"    // an event started no run, because another run covered it
	ActionHostLost        = "HostLost"
	ActionHostBack        = "HostBack"
	ActionWarning         = "Warning"
	ActionWarningCleared  = "WarningCleared"
	ActionCompliance      = "Compliance"
	ActionAssociation     = "AssociationStatus"

	ActionCopyAudit   = "CopyAuditLines"  // a voter copied missing lines from others
	ActionRepairAudit = "RepairAuditFile" // a voter replaced a damaged file
	ActionLoseAudit   = "LoseAuditLines"  // a voter dropped activities because its queue was full
)

// Outcomes other than the status of a command or execution.
const (
	OutcomeSuccess = "Success"
	OutcomeFailed  = "Failed"
	OutcomeDenied  = "Denied"
)

// Keys of Activity.Detail that filters match.
const (
	DetailLease          = "StartingLease"  // the lease with which DetailPerson started a run that has an owner
	DetailPerson         = "Person"         // the person behind a command or execution, if it is not Operator
	DetailClaimedAddress = "ClaimedAddress" // the client of a gateway or console; voters cannot verify it
)

// DetailJobs is set if a line about the use of groups concerns background jobs, not an open session.
const DetailJobs = "BackgroundJobs"

// A line of ActionSessionCommand has one of these keys.
const (
	DetailCommandLine = "CommandLine"
	DetailOmitted     = "Omitted" // how many commands of the session have no line
)

// RootOperator stands for the root key where an operator's name is expected.
const RootOperator = "(root-key)"

// Activity is one thing that happened. It never holds the value of a stored parameter.
type Activity struct {
	Kind     AuditKind    `msgpack:"k" json:"Kind"`
	Action   string       `msgpack:"a" json:"Action"`
	Outcome  string       `msgpack:"r,omitempty" json:"Outcome,omitempty"`
	Operator OperatorName `msgpack:"o,omitempty" json:"Operator,omitempty"`
	Parent   OperatorName `msgpack:"p,omitempty" json:"Parent,omitempty"`  // who issued the lease that Operator names
	Address  string       `msgpack:"s,omitempty" json:"Address,omitempty"` // client address, as seen by the voter
	Target   string       `msgpack:"t,omitempty" json:"Target,omitempty"`  // the name or ID of the object
	Count    int          `msgpack:"n,omitempty" json:"Count,omitempty"`   // set if the line stands for several activities

	Hosts      []AuditHost       `msgpack:"h,omitempty" json:"Hosts,omitempty"`
	Detail     map[string]string `msgpack:"d,omitempty" json:"Detail,omitempty"`
	Parameters map[string]string `msgpack:"-" json:"Parameters,omitempty"` // command parameters; newlines separate the items of a list
}

// SetDetail sets a key of Detail, which may be nil. It does nothing if value is empty.
func (a *Activity) SetDetail(key, value string) {
	if value == "" {
		return
	}
	if a.Detail == nil {
		a.Detail = map[string]string{}
	}
	a.Detail[key] = value
}

// NameIssuer adds the person behind a lease whose name could be mistaken for a login's, USER@PROVIDER.
// A line does not otherwise show which of the two its operator is. by may be nil.
func (a *Activity) NameIssuer(by *Operator) {
	if by == nil {
		return
	}
	if person := by.Person(); person != by.Name && strings.Contains(string(by.Name), "@") {
		a.SetDetail(DetailPerson, string(person))
	}
}

// AccessHadEnded reports whether a request was denied because its sender's key, although genuine, had
// been revoked or had expired. A denial has an Operator only if their signature was verified.
func (a *Activity) AccessHadEnded() bool {
	return a.Kind == AuditDenial && a.Operator != "" && a.Detail["Error"] == Unauthenticated.String()
}

// Account returns the account on the hosts, or "" if the activity is not about a command or session.
func (a *Activity) Account() string {
	if personal := a.Detail["Account"]; personal != "" {
		return personal
	}
	if account := a.Detail["RunAs"]; account != "" {
		return account
	}
	if a.Detail["Document"] != "" {
		return "root"
	}
	return ""
}

// AuditHost is a host with the name that it had at the time.
type AuditHost struct {
	ID   NodeID `msgpack:"i" json:"InstanceId"`
	Name string `msgpack:"n" json:"Name"`
}

// AuditRecord is one line of the audit trail.
type AuditRecord struct {
	Seq  uint64 `json:"Seq"`  // counts the lines from 1
	Time string `json:"Time"` // fleet time in AuditTimeLayout; it decreases only at a reset of fleet time
	Activity

	// Voter is set if one voter reported the activity. Without it, every voter derived the
	// line from a log entry.
	Voter    NodeID `json:"Voter,omitempty"`
	Observed string `json:"Observed,omitempty"` // when it happened, if the report was delayed

	// Epoch is set after a restore or a forced recovery, which reuses the numbers of lost lines.
	// The position of a line is Epoch and Seq together.
	Epoch uint32 `json:"Epoch,omitempty"`

	Index uint64 `json:"Index"` // Raft log index
	Prev  string `json:"Prev"`  // SHA-256 of the previous line, without its line feed
}

// AuditTimeLayout is the form of times in the audit trail. They are UTC and sort as text.
const AuditTimeLayout = "2006-01-02T15:04:05.000Z"
