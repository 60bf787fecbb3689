package rpc

// These messages maintain the identities in a fleet: a host's certificate and address, its removal,
// its promotion to a voter, and operators that the root key creates. trust.json is the list of voters
// and their keys, signed by the root key.

// RenewResponse is a new agent certificate for the key of the caller's
// connection.
type RenewResponse struct {
	Certificate []byte `msgpack:"c"` // leaf, DER
	Issuer      []byte `msgpack:"i"` // certificate of the issuing key, DER
	NodeRecord  []byte `msgpack:"r"`
	Root        []byte `msgpack:"o,omitempty"` // the certificate that signed Issuer; absent before release 0.4.0
}

// ChangeAddressRequest reports the caller's new address.
type ChangeAddressRequest struct {
	Change []byte `msgpack:"c"` // identity.NewAddressChange
}

// ChangeAddressResponse carries the node record with the new address.
type ChangeAddressResponse struct {
	NodeRecord []byte `msgpack:"r"`
}

// LeaveRequest asks to remove the caller from the fleet permanently.
type LeaveRequest struct {
	Farewell []byte `msgpack:"f"` // identity.NewLeave
}

// LeaveResponse confirms that the removal was committed.
type LeaveResponse struct {
	At int64 `msgpack:"t"` // log timestamp
}

// AppointRequest creates an operator with the root key's authority.
type AppointRequest struct {
	Request []byte `msgpack:"r"` // JSON, fleet.CreateOperatorRequest
	Proof   []byte `msgpack:"p"` // identity.SignProof, by the root key
}

// AppointResponse is the operator that was created.
type AppointResponse struct {
	Result []byte `msgpack:"r"` // JSON, fleet.CreateOperatorResult
}

// TrustRequest carries the caller's trust.json.
type TrustRequest struct {
	Trust []byte `msgpack:"t"`
}

// Validate checks the size.
func (r *TrustRequest) Validate() error {
	return checkSizes(size{"trust", len(r.Trust), maxTrustBytes})
}

// TrustResponse is the host's trust.json after it has processed the caller's.
type TrustResponse struct {
	Trust []byte `msgpack:"t"`
}

// Validate checks the size.
func (r *TrustResponse) Validate() error {
	return checkSizes(size{"trust", len(r.Trust), maxTrustBytes})
}

// CandidateRequest fetches a host's request to become a voter or, with NewIssuer, a voter's
// request to rotate its issuing key.
type CandidateRequest struct {
	NewIssuer bool `msgpack:"i,omitempty"`
}

// CandidateResponse is a host's request to become a voter.
type CandidateResponse struct {
	Candidate []byte `msgpack:"c"`           // identity.NewCandidate
	Level     uint32 `msgpack:"f,omitempty"` // the newest feature level that the host knows, as in AppliedResponse
	System    string `msgpack:"o,omitempty"` // the host's GOOS; empty before release 0.5.0
}

// InstallQuorumRequest makes a host a quorum member. It carries the certificates that the root
// key signed for the host's candidate request, and trust.json.
type InstallQuorumRequest struct {
	QuorumCert []byte `msgpack:"q"` // DER
	IssuerCert []byte `msgpack:"i"` // DER
	Trust      []byte `msgpack:"t"`
}
