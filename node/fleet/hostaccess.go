package fleet

// DescribeHostAccessRequest asks who can run something on hosts.
type DescribeHostAccessRequest struct {
	Nodes     []string `json:"Nodes,omitempty"`   // names or IDs; absent: all hosts
	Account   string   `json:"Account,omitempty"` // only access as this account
	NextToken string   `json:"NextToken,omitempty"`
}

// DescribeHostAccessResult has all access to some of the hosts, in the order of their IDs.
type DescribeHostAccessResult struct {
	Access    []HostAccess `json:"Access"`
	NextToken string       `json:"NextToken,omitempty"`
}

// ListPastAccessRequest asks who could run something on hosts at any time in a period. The response is
// a stream of HostAccess rows, and then a ListPastAccessResult.
type ListPastAccessRequest struct {
	Period  AuditPeriod `json:"Period"`            // Since is required
	Nodes   []string    `json:"Nodes,omitempty"`   // names or IDs, also of removed hosts; absent: all hosts
	Account string      `json:"Account,omitempty"` // only access as this account
}

// ListPastAccessResult says what a review of a past period covers.
type ListPastAccessResult struct {
	Period AuditPeriod `json:"Period"` // the part of the requested period that was reviewed
	Hosts  int         `json:"Hosts"`  // how many of the hosts were in the fleet then

	Gaps  []Warning `json:"Gaps,omitempty"` // history that is missing, so that the rows may be wrong
	Notes []string  `json:"Notes,omitempty"`
}

// HostAccess is one way in which someone can run something on one host.
type HostAccess struct {
	InstanceId NodeID `json:"InstanceId"`
	Host       string `json:"Host"`

	Who  string `json:"Who"`  // an operator, person or service account, GROUP@PROVIDER, or RootOperator
	Kind string `json:"Kind"` // of Who; see the constants Who*

	Accounts []string `json:"Accounts,omitempty"` // absent: any account, including root
	Groups   []string `json:"Groups,omitempty"`   // of the personal account, if Accounts has Personal

	// Allows is AllowsAnything, or a list such as "shell", "document NAME" or "tunnel to HOST:PORT".
	Allows string `json:"Allows"`

	Via   string       `json:"Via"`             // see the constants Via*
	Role  string       `json:"Role,omitempty"`  // absent for a list of permissions
	Lease OperatorName `json:"Lease,omitempty"` // the lease through which Who acts
	How   string       `json:"How"`             // Via, Role and Lease in words, with what Who must do first
	Until Instant      `json:"Until,omitzero"`

	// In a review of a past period, From and Until are when the access began and ended. Each is absent
	// if that was outside the period.
	From Instant `json:"From,omitzero"`

	User string `json:"User,omitempty"` // the name of Who at their identity provider, if Who does not spell it
}

// AllowsAnything is the value of HostAccess.Allows for any command and session.
const AllowsAnything = "anything"

// Values of HostAccess.Kind.
const (
	WhoOperator = "operator"
	WhoPerson   = "person" // logged in with single sign-on
	WhoGroup    = "group"  // of an identity provider
	WhoService  = "service account"
	WhoRootKey  = "root key"
	WhoEvent    = "event" // whoever can cause an event that starts a runbook
)

// Values of HostAccess.Via, besides "window", "association" and "runbook".
const (
	ViaKey      = "key"
	ViaLogin    = "login"
	ViaGroup    = "group"
	ViaLease    = "lease"
	ViaApproval = "approval" // Who can ask for a role, or has an approved lease
	ViaLabels   = "labels"   // Who can relabel the host into their role
)
