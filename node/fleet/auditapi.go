package fleet

import (
	"fmt"
	"time"
)

// AuditRange is a range of lines of the audit trail by Seq. It includes both ends.
type AuditRange struct {
	First uint64 `msgpack:"f" json:"First"`
	Last  uint64 `msgpack:"l" json:"Last"`
}

func (r AuditRange) String() string {
	if r.First == r.Last {
		return fmt.Sprint(r.First)
	}
	return fmt.Sprintf("%d-%d", r.First, r.Last)
}

// AuditProblem is damage to a file of the audit trail, or to an export.
type AuditProblem struct {
	File    string `msgpack:"f,omitempty" json:"File,omitempty"`
	Line    int    `msgpack:"l,omitempty" json:"Line,omitempty"` // 1-based line number; 0 for the whole file
	Message string `msgpack:"m" json:"Message"`

	// Repairable is set if the voter found an intact copy of all lines of the file.
	Repairable bool `msgpack:"r,omitempty" json:"Repairable,omitempty"`

	Removed bool `msgpack:"-" json:"-"` // lines are missing, and the others are intact; set only where the file was checked
}

// AuditPeriod is a range of time. It includes Since and excludes Until; a zero time sets no limit.
type AuditPeriod struct {
	Since time.Time `json:"Since,omitzero"`
	Until time.Time `json:"Until,omitzero"`
}

// ListAuditRequest selects the lines that match one value of every filter that is set.
// Filters ignore case.
type ListAuditRequest struct {
	Period AuditPeriod `json:"Period,omitzero"`

	Operators []string `json:"Operators,omitempty"` // also matches Parent
	Actions   []string `json:"Actions,omitempty"`
	Kinds     []string `json:"Kinds,omitempty"`
	Outcomes  []string `json:"Outcomes,omitempty"`
	Hosts     []string `json:"Hosts,omitempty"`     // names or IDs
	Targets   []string `json:"Targets,omitempty"`   // names, parameter paths, IDs, or the first 8 digits of command IDs
	Addresses []string `json:"Addresses,omitempty"` // IP addresses or CIDR ranges
	Accounts  []string `json:"Accounts,omitempty"`  // accounts on hosts
	Text      string   `json:"Text,omitempty"`      // part of any value

	Brief bool `json:"Brief,omitempty"` // omit events other than EndCommand and Execution
	Limit int  `json:"Limit,omitempty"` // only the newest lines that match; 0 is all
}

// ListAuditResult is the trailer sent after the lines of ListAudit.
type ListAuditResult struct {
	Voter  string `json:"Voter"`            // the name of the voter that was searched
	More   bool   `json:"More,omitempty"`   // Limit left out older lines
	Oldest string `json:"Oldest,omitempty"` // start of the audit trail; set if the requested period starts earlier

	Missing      []AuditRange `json:"Missing,omitempty"` // the first ranges that the voter lacks
	MissingLines uint64       `json:"MissingLines,omitempty"`
	Damaged      uint64       `json:"Damaged,omitempty"` // the first line that breaks the chain
}

// ReportRefusedLoginRequest is a console's report that a directory has rejected a login.
type ReportRefusedLoginRequest struct {
	Provider string `json:"Provider"`
	User     string `json:"User,omitempty"` // only if the directory has this user; anything else may be a password
	Reason   string `json:"Reason,omitempty"`
}

// ExportAuditRequest asks for a signed checkpoint, followed by the lines of a period.
type ExportAuditRequest struct {
	Period AuditPeriod `json:"Period,omitzero"`
}

// VerifyAuditRequest asks all voters to check their files.
type VerifyAuditRequest struct{}

// VerifyAuditResult is the result of the voters' checks.
type VerifyAuditResult struct {
	Last   uint64       `json:"Last"` // the line at which the voters were compared
	Hash   string       `json:"Hash"` // hash of line Last
	Voters []VoterAudit `json:"Voters"`
}

// Statuses of a voter's audit trail.
const (
	AuditIntact  = "intact"
	AuditDamaged = "damaged"
	AuditDiffers = "differs" // differs from the trail of the voter that served the request
	AuditUnknown = "unknown"
)

// VoterAudit is the result of one voter's check.
type VoterAudit struct {
	InstanceId   NodeID         `json:"InstanceId"`
	Name         string         `json:"Name"`
	Status       string         `json:"Status"`
	Reason       string         `json:"Reason,omitempty"`
	First        uint64         `json:"First,omitempty"` // earlier lines were deleted on purpose
	Problems     []AuditProblem `json:"Problems,omitempty"`
	MoreProblems int            `json:"MoreProblems,omitempty"`
}
