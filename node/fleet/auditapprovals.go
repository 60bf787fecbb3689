package fleet

// Keys of Activity.Detail that describe a request for approval, from feature level 7. The lines of
// the request and its answers have them. So does the first line of a command or session that it allowed.
const (
	DetailApprovalID        = "ApprovalId"   // the execution that asked
	DetailApprovalType      = "ApprovalType" // AccessType, RolloutType or RunbookType
	DetailApprovalRunbook   = "ApprovalRunbook"
	DetailApprovalRequester = "ApprovalRequester"
	DetailApprovalRole      = "ApprovalRole"
	DetailApprovalAccess    = "ApprovalAccess"  // what the role gave at the time, such as "root on role=web"
	DetailApprovalSeconds   = "ApprovalSeconds" // how long temporary access lasts
	DetailApprovalReason    = "ApprovalReason"
	DetailApprovedBy        = "ApprovedBy" // names, separated by commas
)

// MaxApprovalText limits each field of a CommandApproval, in bytes.
const MaxApprovalText = 512

// A CommandApproval is the approval that allowed a command or session. It is zero if none was
// needed, or if voters before release 0.5.0 stored the session.
type CommandApproval struct {
	ExecutionId string `json:"ExecutionId" msgpack:"i"`
	Role        string `json:"Role,omitempty" msgpack:"o,omitempty"`

	// These are empty if the request had already been deleted. The audit trail still has it.
	ApprovedBy string `json:"ApprovedBy,omitempty" msgpack:"b,omitempty"` // names, separated by commas
	Reason     string `json:"Reason,omitempty" msgpack:"r,omitempty"`
}

// IsZero lets encoders omit a missing approval.
func (a CommandApproval) IsZero() bool { return a == CommandApproval{} }

// AddTo adds the approval to the audit line of something that it allowed.
func (a CommandApproval) AddTo(line *Activity) {
	line.SetDetail(DetailApprovalID, a.ExecutionId)
	line.SetDetail(DetailApprovalRole, a.Role)
	line.SetDetail(DetailApprovalReason, a.Reason)
	line.SetDetail(DetailApprovedBy, a.ApprovedBy)
}
