package rpc

// CheckAuditRequest asks a voter to check its audit trail.
type CheckAuditRequest struct{}

// CheckAuditResponse is what it found.
type CheckAuditResponse struct{}
