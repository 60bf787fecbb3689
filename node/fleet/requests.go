package fleet

import "math"

// This file has the time format of the operations that fleet adds to SSM, and the JSON types of the
// smaller ones. Larger groups have their own files, such as nodeapi.go. SSM's types are in node/ssm.

// Instant is a time in requests and answers: seconds since the Unix epoch as a
// JSON number, 0 for none.
type Instant float64

// InstantOf converts nanoseconds since the Unix epoch.
func InstantOf(nanos int64) Instant { return Instant(float64(nanos/1000) / 1e6) }

// Nanos converts back, to the microsecond.
func (i Instant) Nanos() int64 { return int64(math.Round(float64(i)*1e6)) * 1000 }

// StartSessionRequest asks for a connection to a host. The session itself is sent as a
// separate command.
type StartSessionRequest struct {
	InstanceId string `json:"InstanceId"`
}

// ReplaySessionRequest asks for the encrypted recording of a session.
type ReplaySessionRequest struct {
	CommandId string `json:"CommandId"`
}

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

	// FeatureLevel is the fleet's committed feature level.
	FeatureLevel uint32 `json:"FeatureLevel,omitempty"`
}

// CreateBackupRequest asks for a voter's snapshot of the committed state. The response is not JSON.
type CreateBackupRequest struct {
	// With these, the response is one stored file for the backup instead of the snapshot. They are
	// the SHA-256 of a definition's list of files, and that of a file in the list or of the list itself.
	Manifest string `json:"Manifest,omitempty"`
	File     string `json:"File,omitempty"`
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
