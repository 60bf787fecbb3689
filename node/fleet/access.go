package fleet

import (
	"fmt"
	"time"
)

// RoleType is the definition type of roles. The content is an AccessRole in JSON.
const RoleType = "Role"

// OwnerAttribute is the attribute of a definition that names the service account
// that owns it. Without it, the signer is the owner.
const OwnerAttribute = "fleet:owner"

// CodeUnsignedLabels is the error code for a role that selects hosts by an unverifiable label.
// Labels set before feature level 5 have no stored signed request to prove them.
const CodeUnsignedLabels = "UnsignedLabels"

// AccessRole is a named set of permissions. A request is allowed if any rule allows it.
type AccessRole struct {
	Description string       `json:"Description,omitempty"`
	Rules       []AccessRule `json:"Rules"`

	// With Approvers, holders have the permissions only in an approved run or lease.
	Approvers *Approvers `json:"Approvers,omitempty"`

	RoleTerms `json:",inline"`
}

// RoleTerms limit temporary access with a role. They require feature level 6.
type RoleTerms struct {
	// MaxDuration limits a lease or login with the role. With Approvers, it limits only the
	// approved lease. It is a number and one of the units s, m, h and d.
	MaxDuration string `json:"MaxDuration,omitempty"`

	// KillAtExpiry makes a holder's expiry or logout kill the processes of their open sessions.
	KillAtExpiry bool `json:"KillAtExpiry,omitempty"`
}

// AccessRule allows operations within limits. node/spec/policy defines which limit
// applies to which operation.
type AccessRule struct {
	Operations []string `json:"Operations"`

	// Labels selects the hosts that have all of them. Voters are excluded unless
	// Voters is set. Without Labels the rule covers every host, including voters.
	Labels map[string]string `json:"Labels,omitempty"`
	Voters bool              `json:"Voters,omitempty"`

	Documents []DocumentRule `json:"Documents,omitempty"` // absent: any document
	Accounts  []string       `json:"Accounts,omitempty"`  // OS accounts on the host; absent: any account

	// Groups are the supplementary groups of the holder's personal account, if Accounts has Personal.
	// It requires feature level 7.
	Groups []string `json:"Groups,omitempty"`

	// Paths are parameter paths without a trailing slash; "/" covers all parameters.
	// A rule that has other limits and no Paths covers no parameters.
	Paths []string `json:"Paths,omitempty"`

	// Prefixes limits by name which documents, packages, saved targets and compliance rules
	// can be changed.
	Prefixes []string `json:"Prefixes,omitempty"`

	// Tunnels limits StartSession to forwarding connections to these destinations, each HOST:PORT
	// or the path of a Unix socket. It requires feature level 6.
	Tunnels []string `json:"Tunnels,omitempty"`
}

// DocumentRule allows one document with fixed content, so that editing the document
// does not change what the rule allows.
type DocumentRule struct {
	Name   string   `json:"Name"`
	SHA256 []string `json:"SHA256,omitempty"` // digest of each allowed version; required when stored

	// Parameters lists the parameters that may be passed. One with an empty list may
	// have any value. One with values must be passed, and only with those values.
	Parameters map[string][]string `json:"Parameters,omitempty"`

	// Includes has the SHA-256 of each document that this one runs or downloads, by
	// the name under which a command carries it.
	Includes map[string]string `json:"Includes,omitempty"`
}

// HeldRole is a role of an operator or lease, with its rules.
type HeldRole struct {
	Name  string       `json:"Name"`
	Rules []AccessRule `json:"Rules"`

	Approvers *Approvers `json:"Approvers,omitempty"` // set if the rules still require approval

	RoleTerms `json:",inline"`
}

// CreateLeaseRequest gives a key permissions until a time. Exactly one of May and
// Roles is set. Repeating it for an active lease with the same key changes Until.
type CreateLeaseRequest struct {
	Name      string   `json:"Name"`
	PublicKey []byte   `json:"PublicKey"` // Ed25519
	May       []string `json:"May,omitempty"`
	Roles     []string `json:"Roles,omitempty"`
	Until     int64    `json:"Until"` // Unix seconds

	Login *Login `json:"Login,omitempty"` // accepted only from a console listed in the identity provider; see PlanLoginRequest

	// Parent is a service account that the lease depends on, instead of the caller. It requires
	// feature level 6.
	Parent string `json:"Parent,omitempty"`
}

// CreateLeaseResult is the lease that was created or renewed.
type CreateLeaseResult struct {
	Lease LeaseView `json:"Lease"`
}

// RevokeLeaseRequest ends the lease that has this name and key. Revoking a lease
// that has already ended is not an error.
type RevokeLeaseRequest struct {
	Name      string `json:"Name"`
	PublicKey []byte `json:"PublicKey"`

	Person bool `json:"Person,omitempty"` // if the lease is a login, end all logins of that person
}

// RevokeLeaseResult has no members.
type RevokeLeaseResult struct{}

// DescribeLeasesRequest asks for a page of leases. Empty fields match all.
type DescribeLeasesRequest struct {
	Name       string `json:"Name,omitempty"`
	Parent     string `json:"Parent,omitempty"`
	Ended      bool   `json:"Ended,omitempty"` // also list expired and revoked leases that are still stored
	MaxResults int    `json:"MaxResults,omitempty"`
	NextToken  string `json:"NextToken,omitempty"`
}

// DescribeLeasesResult is a page of leases.
type DescribeLeasesResult struct {
	Leases    []LeaseView `json:"Leases"`
	NextToken string      `json:"NextToken,omitempty"`
}

// Values of LeaseView.Status.
const (
	LeaseActive    = "active"
	LeaseExpired   = "expired"
	LeaseRevoked   = "revoked"   // the lease or its issuer was revoked
	LeaseSuspended = "suspended" // the issuer no longer has all of the lease's permissions
)

// LeaseView is one lease.
type LeaseView struct {
	Name    OperatorName `json:"Name"`
	Key     string       `json:"Key"`    // in the format of PublicKey.Text
	Parent  OperatorName `json:"Parent"` // the operator who issued it
	May     []string     `json:"May,omitempty"`
	Roles   []string     `json:"Roles,omitempty"`
	Created Instant      `json:"Created"`
	Until   Instant      `json:"Until"`
	Status  string       `json:"Status"`
	Reason  string       `json:"Reason,omitempty"` // why it is suspended

	LoggedOut bool `json:"LoggedOut,omitempty"` // the status is LeaseRevoked because the person ended this login themselves

	Request string `json:"Request,omitempty"` // the ID of the approved request that yielded it
	Login   *Login `json:"Login,omitempty"`   // set if a person logged in; Name is then the person's

	Creator OperatorName `json:"Creator,omitempty"` // set if Parent is a service account: who first issued the lease

	Account *PersonalAccount `json:"Account,omitempty"` // the person's own account on hosts, after its first use
}

// Expiry describes what expired, for an operator or lease for which Over is true.
func (o *Operator) Expiry() string {
	at := time.Unix(0, o.Until).UTC().Format(time.RFC3339)
	switch {
	case o.Login != nil && !o.EndsWithParent:
		return fmt.Sprintf("the login of %s expired at %s", o.Name, at)
	case o.EndsWithParent:
		return fmt.Sprintf("the permissions of operator %s, who issued lease %s, expired at %s", o.Parent, o.Name, at)
	case o.Parent != "":
		return fmt.Sprintf("lease %s expired at %s", o.Name, at)
	}
	return fmt.Sprintf("the permissions of operator %s expired at %s", o.Name, at)
}

// CheckAccessRequest asks whether an operator or lease is allowed to perform an operation. If
// a field such as Host is empty, restrictions on that field are not checked.
type CheckAccessRequest struct {
	Operator   string              `json:"Operator,omitempty"` // absent: the caller
	Operation  string              `json:"Operation"`
	Host       string              `json:"Host,omitempty"`     // name or ID
	Document   string              `json:"Document,omitempty"` // NAME or NAME:VERSION
	Parameters map[string][]string `json:"Parameters,omitempty"`
	Account    string              `json:"Account,omitempty"`
	Name       string              `json:"Name,omitempty"`   // name of a parameter, grant, document or saved target
	Tunnel     string              `json:"Tunnel,omitempty"` // for StartSession, a destination; absent: a shell
}

// CheckAccessResult is a decision and its reason.
type CheckAccessResult struct {
	Allowed bool        `json:"Allowed"`
	Reason  string      `json:"Reason"`
	Role    string      `json:"Role,omitempty"` // the role that allows the request, or the closest match
	Rule    *AccessRule `json:"Rule,omitempty"`

	Lease OperatorName `json:"Lease,omitempty"` // set if only this lease of the operator allows the request
}

// DescribeDependentsRequest asks what would stop if an operator were removed.
type DescribeDependentsRequest struct {
	Name string `json:"Name"`

	// Stopped lists the grants, backup schedules and leases that have already stopped working,
	// across all operators.
	Stopped bool `json:"Stopped,omitempty"`

	// If Stopped is set, Name and Roles filter by owner: the named operator, or holders of these roles.
	Roles []string `json:"Roles,omitempty"`
}

// DescribeDependentsResult lists the objects that depend on an operator.
type DescribeDependentsResult struct {
	Dependents []Dependent `json:"Dependents"`
}

// Dependent is an object that works only while its owner has the permission.
type Dependent struct {
	Type string `json:"Type"` // such as "grant", "lease", "login" or "identity provider"
	Name string `json:"Name"`

	Reason string `json:"Reason,omitempty"` // why it does not work; only with Stopped
}
