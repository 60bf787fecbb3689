package fleet

// This file has the API's requests and results for the quorum: the voters, which hold the fleet's
// state, and the eligible hosts, which can become voters. The voters are listed in trust.json, which
// the fleet's root key signs. A ticket is their signed proof that a command was committed.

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

	Warnings []Warning `json:"Warnings,omitempty"` // running work that the change has ended
}
