package fleet

import "time"

// Values of SessionSummary.Recorded.
const (
	RecordedYes     = "yes"
	RecordedNo      = "no"
	RecordedPartial = "partial" // some or all of the recording may be missing
)

// WarnEmergency is the code of the warning that the root key opened a session on a host.
const WarnEmergency = "EmergencyAccess"

// Limits of session summaries.
const (
	MaxSessionReason = 4 << 10  // bytes
	MaxSessionEvents = 16 << 10 // bytes
	MaxSessionsPage  = 200      // summaries
)

// SessionSummary is what voters store about a session outside the Raft log. An empty
// field is unknown.
type SessionSummary struct {
	// Voters copy these from the session's command, unless it is an emergency session.
	CommandId  CommandID `json:"CommandId" msgpack:"c"`
	InstanceId NodeID    `json:"InstanceId,omitempty" msgpack:"i,omitempty"`
	Name       string    `json:"Name,omitempty" msgpack:"n,omitempty"` // host name
	User       string    `json:"User,omitempty" msgpack:"u,omitempty"`
	Operator   string    `json:"Operator,omitempty" msgpack:"o,omitempty"`
	Reason     string    `json:"Reason,omitempty" msgpack:"r,omitempty"`
	Began      Instant   `json:"Began" msgpack:"b"`
	Emergency  bool      `json:"Emergency,omitempty" msgpack:"m,omitempty"`
	Personal   bool      `json:"Personal,omitempty" msgpack:"pa,omitempty"` // User is a personal account

	// Voters before release 0.4.0 did not store these.
	Person         string `json:"Person,omitempty" msgpack:"p,omitempty"`         // Operator, or who issued or requested that lease
	ClaimedAddress string `json:"ClaimedAddress,omitempty" msgpack:"l,omitempty"` // see DetailClaimedAddress

	// Voters before release 0.5.0 did not store this.
	Approval CommandApproval `json:"Approval,omitzero" msgpack:"w,omitempty"`

	// The host reports these.
	Source   string  `json:"Source,omitempty" msgpack:"a,omitempty"`
	Recorded string  `json:"Recorded,omitempty" msgpack:"k,omitempty"`
	Chunks   uint32  `json:"Chunks,omitempty" msgpack:"h,omitempty"` // of the recording, once it has ended
	Ending   string  `json:"Ending,omitempty" msgpack:"e,omitempty"`
	ExitCode *int    `json:"ExitCode,omitempty" msgpack:"x,omitempty"`
	Signal   string  `json:"Signal,omitempty" msgpack:"g,omitempty"`
	Seconds  float64 `json:"Seconds,omitempty" msgpack:"s,omitempty"` // duration
	Events   string  `json:"Events,omitempty" msgpack:"v,omitempty"`  // one per line; emergency sessions only
}

// Position returns the pagination key of a summary, which starts with its date.
func (s *SessionSummary) Position() string {
	return time.Unix(0, s.Began.Nanos()).UTC().Format("2006-01-02T15:04:05.000000/") + string(s.CommandId)
}

// Validate checks the ID, the numbers and the length of each field.
func (s *SessionSummary) Validate() error {
	if _, err := ParseCommandID(string(s.CommandId)); err != nil {
		return err
	}

	const maxSeconds = 1 << 32 // twice this still fits into a time.Duration
	if valid := s.Began >= 0 && s.Began < maxSeconds && s.Seconds >= 0 && s.Seconds < maxSeconds; !valid {
		return Errorf(Invalid, "session summary has an invalid time")
	}

	longestName := max(len(s.Name), len(s.User), len(s.Operator), len(s.Person), len(s.Source), len(s.ClaimedAddress))
	longestCode := max(len(s.InstanceId), len(s.Recorded), len(s.Ending), len(s.Signal))
	if longestName > 256 || longestCode > 32 || len(s.Reason) > MaxSessionReason || len(s.Events) > MaxSessionEvents {
		return Errorf(TooLarge, "session summary has a field that is too long")
	}

	a := s.Approval
	if max(len(a.ExecutionId), len(a.Role), len(a.ApprovedBy), len(a.Reason)) > MaxApprovalText {
		return Errorf(TooLarge, "session summary has an approval that is too long")
	}
	return nil
}

// ListSessionSummariesRequest selects summaries, newest first. Empty fields match all.
type ListSessionSummariesRequest struct {
	Prefix     string  `json:"Prefix,omitempty" msgpack:"p,omitempty"` // session ID prefix
	Host       string  `json:"Host,omitempty" msgpack:"h,omitempty"`   // node ID, or name at the time
	User       string  `json:"User,omitempty" msgpack:"u,omitempty"`
	Operator   string  `json:"Operator,omitempty" msgpack:"o,omitempty"`
	OrPerson   bool    `json:"OrPerson,omitempty" msgpack:"r,omitempty"` // Operator also matches a summary's Person
	Since      Instant `json:"Since,omitempty" msgpack:"s,omitempty"`
	Until      Instant `json:"Until,omitempty" msgpack:"t,omitempty"`
	MaxResults int     `json:"MaxResults,omitempty" msgpack:"m,omitempty"`
	NextToken  string  `json:"NextToken,omitempty" msgpack:"n,omitempty"`
}

// ListSessionSummariesResult is one page of summaries.
type ListSessionSummariesResult struct {
	Sessions   []SessionSummary `json:"Sessions"`
	Unanswered []string         `json:"Unanswered,omitempty"` // voters whose summaries are not included
	NextToken  string           `json:"NextToken,omitempty"`
}
