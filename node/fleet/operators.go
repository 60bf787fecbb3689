package fleet

// CreateOperatorRequest lets a person or program sign requests.
type CreateOperatorRequest struct {
	Name      string   `json:"Name"`
	PublicKey []byte   `json:"PublicKey"` // Ed25519
	May       []string `json:"May"`       // names of operations, or "*" alone; nothing that the caller may not do
}

// CreateOperatorResult is the operator that was made.
type CreateOperatorResult struct {
	Operator OperatorView `json:"Operator"`
}

// PutOperatorRequest says what an operator may from now on.
type PutOperatorRequest struct {
	Name      string   `json:"Name"`
	PublicKey []byte   `json:"PublicKey,omitempty"` // of an operator who is to be made; absent, there is one
	May       []string `json:"May"`
	Until     int64    `json:"Until,omitempty"`   // Unix seconds; if absent, the permissions do not expire
	Roles     []string `json:"Roles,omitempty"`   // instead of May
	Service   bool     `json:"Service,omitempty"` // create a service account, which has no PublicKey
}

// AppointOperatorRequest is a CreateOperatorRequest that the root key signed, as
// the local socket takes it.
type AppointOperatorRequest struct {
	Request []byte `json:"Request"`
	Proof   []byte `json:"Proof"`
}

// DeleteOperatorRequest ends an operator's rights.
type DeleteOperatorRequest struct {
	Name string `json:"Name"`
}

// DeleteOperatorResult has no members.
type DeleteOperatorResult struct{}

// DescribeOperatorsRequest has no members.
type DescribeOperatorsRequest struct{}

// DescribeOperatorsResult is the operators by name, and those whose rights
// have ended.
type DescribeOperatorsResult struct {
	Operators []OperatorView `json:"Operators"`
	Former    []OperatorView `json:"Former,omitempty"`
}

// OperatorView is one operator.
type OperatorView struct {
	Name    OperatorName `json:"Name"`
	Keys    []string     `json:"Keys"` // as PublicKey.Text writes them
	May     []string     `json:"May"`
	Created Instant      `json:"Created"`
	Until   Instant      `json:"Until,omitempty"` // when his rights end, or ended, by themselves
	Ended   Instant      `json:"Ended,omitempty"`
	Roles   []string     `json:"Roles,omitempty"`
	Service bool         `json:"Service,omitempty"`
}
