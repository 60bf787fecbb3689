package fleet

import "time"

// RootKeyWait is how long a voter waits before it approves the replacement of a lost root key.
const RootKeyWait = 72 * time.Hour

// Codes of the warnings about recovery.
const (
	WarnAutomationPaused = "AutomationPaused"
	WarnRootKeyPending   = "RootKeyReplacementPending"
	WarnRootKeyOutdated  = "RootKeyOutdated"
)

// ConfirmRootKeyRequest confirms a new root key on the local socket of a voter.
type ConfirmRootKeyRequest struct {
	Key string `json:"Key"` // in the format of PublicKey.Text; empty withdraws the confirmation
}

// RootKeyConfirmation is a voter's confirmation for replacing a lost root key. It is zero if
// there is none.
type RootKeyConfirmation struct {
	Key      string  `json:"Key,omitempty" msgpack:"k,omitempty"`
	Due      Instant `json:"Due,omitempty" msgpack:"d,omitempty"`      // the end of the waiting period
	Approval []byte  `json:"Approval,omitempty" msgpack:"a,omitempty"` // the voter's signature, available after Due
}

// DescribeRootKeyRequest asks for the root key, and for a replacement in progress.
type DescribeRootKeyRequest struct{}

// DescribeRootKeyResult describes the root key and each voter's pending confirmation.
type DescribeRootKeyResult struct {
	Fingerprint string         `json:"Fingerprint"`
	Former      []string       `json:"Former,omitempty"` // fingerprints, oldest first
	Voters      []RootKeyVoter `json:"Voters"`           // in the order of trust.json
}

// RootKeyVoter is the response of one voter.
type RootKeyVoter struct {
	InstanceId NodeID `json:"InstanceId"`
	Name       string `json:"Name"`
	Error      string `json:"Error,omitempty"` // why the voter did not respond
	RootKeyConfirmation
}

// ResumeAutomationRequest ends the pause after a restore. The answer is empty.
type ResumeAutomationRequest struct{}

// PlanResumeRequest asks what ResumeAutomation would change.
type PlanResumeRequest struct{}

// PlanResumeResult lists the effects of resuming automation.
type PlanResumeResult struct {
	PausedSince Instant        `json:"PausedSince,omitempty"` // absent if automation is not paused
	Changes     []ResumeChange `json:"Changes"`
	Unknown     []string       `json:"Unknown,omitempty"` // hosts that are offline, or whose release is too old to respond
}

// ResumeChange is one effect of resuming.
type ResumeChange struct {
	Type   string `json:"Type"` // such as "association" or "window"
	Name   string `json:"Name"`
	Change string `json:"Change"`
	Hosts  string `json:"Hosts,omitempty"` // a node set
}
