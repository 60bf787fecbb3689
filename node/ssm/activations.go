package ssm

// CreateActivationRequest creates an activation, which permits hosts to enroll.
type CreateActivationRequest struct {
	Description         string `json:"Description,omitempty"`         // at most 256
	DefaultInstanceName string `json:"DefaultInstanceName,omitempty"` // at most 256; for hosts that give no name
	RegistrationLimit   int    `json:"RegistrationLimit,omitempty"`   // 1 to 1000, default 1
	ExpirationDate      Time   `json:"ExpirationDate,omitempty"`      // at most 30 days ahead, default 24 hours
	Tags                []Tag  `json:"Tags,omitempty"`
	IamRole             string `json:"IamRole,omitempty"` // has no effect

	// LiteralTags is a fleet extension: SSM clients see the label PatchGroup under that key, not
	// as "Patch Group".
	LiteralTags bool `json:"LiteralTags,omitempty"`

	// PublicKey is a fleet extension: the Ed25519 key whose seed is the activation code. The
	// caller generates the code, so it is never transmitted.
	PublicKey []byte `json:"PublicKey,omitempty"`

	// Replaces is a fleet extension: the ID of the node that the new host replaces.
	Replaces string `json:"Replaces,omitempty"`
}

// CreateActivationResult names the activation.
type CreateActivationResult struct {
	ActivationId   string `json:"ActivationId"`
	ActivationCode string `json:"ActivationCode,omitempty"` // empty if the caller generated the code

	// Fleet extensions, as in Activation.
	ExpirationDate Time   `json:"ExpirationDate,omitempty"`
	EndsWith       string `json:"EndsWith,omitempty"`
}

// DeleteActivationRequest deletes an activation. Hosts that enrolled with it remain.
type DeleteActivationRequest struct {
	ActivationId string `json:"ActivationId"`
}

// DeleteActivationResult is empty.
type DeleteActivationResult struct{}

// DescribeActivationsFilter keys: ActivationIds, DefaultInstanceName, IamRole.
type DescribeActivationsFilter struct {
	FilterKey    string   `json:"FilterKey"`
	FilterValues []string `json:"FilterValues"`
}

// DescribeActivationsRequest asks for a page of activations.
type DescribeActivationsRequest struct {
	Filters    []DescribeActivationsFilter `json:"Filters,omitempty"`
	MaxResults int                         `json:"MaxResults,omitempty"` // 1 to 50
	NextToken  string                      `json:"NextToken,omitempty"`
}

// DescribeActivationsResult is a page of activations.
type DescribeActivationsResult struct {
	ActivationList []Activation `json:"ActivationList"`
	NextToken      string       `json:"NextToken,omitempty"`
}

// Activation is one activation.
type Activation struct {
	ActivationId        string `json:"ActivationId"`
	Description         string `json:"Description,omitempty"`
	DefaultInstanceName string `json:"DefaultInstanceName,omitempty"`
	RegistrationLimit   int    `json:"RegistrationLimit"`
	RegistrationsCount  int    `json:"RegistrationsCount"`
	ExpirationDate      Time   `json:"ExpirationDate"`
	Expired             bool   `json:"Expired"`
	CreatedDate         Time   `json:"CreatedDate"`
	Tags                []Tag  `json:"Tags,omitempty"`
	IamRole             string `json:"IamRole,omitempty"`

	LiteralTags  bool `json:"LiteralTags,omitempty"`  // fleet extension; see CreateActivationRequest
	DefaultLimit bool `json:"DefaultLimit,omitempty"` // fleet extension: the request had no RegistrationLimit

	// Fleet extensions: the ID and name of the node that the enrolling host replaces.
	Replaces     string `json:"Replaces,omitempty"`
	ReplacesName string `json:"ReplacesName,omitempty"`
	Operator     string `json:"Operator,omitempty"` // the activation's creator

	// Fleet extensions for an activation that depends on its creator's access. If that access expires
	// first, ExpirationDate is its expiry, and RequestedExpirationDate is set. EndsWith names the access,
	// such as "lease ci", in that case and for every login.
	RequestedExpirationDate Time   `json:"RequestedExpirationDate,omitempty"`
	EndsWith                string `json:"EndsWith,omitempty"`

	// Problem is a fleet extension: why no host can join, although the activation has uses and time left.
	// Expired is then set too, for clients that know no other sign.
	Problem string `json:"Problem,omitempty"`
}
