package fleet

// ProviderType is the definition type of identity providers. The content is an IdentityProvider in JSON.
const ProviderType = "IdentityProvider"

// ProviderPrefix starts the Parent of an OIDC login; the provider's name follows. No operator
// can have such a name.
const ProviderPrefix = "sso:"

// ActionLogin is the audit action of a login through an identity provider.
const ActionLogin = "Login"

// IdentityProvider says who can log in, and with which roles. Exactly one of OIDC and LDAP is set.
type IdentityProvider struct {
	Description string        `json:"Description,omitempty"`
	OIDC        *OIDCProvider `json:"OIDC,omitempty"`
	LDAP        *LDAPProvider `json:"LDAP,omitempty"`

	Groups          []GroupRoles `json:"Groups,omitempty"`
	LifetimeSeconds int64        `json:"LifetimeSeconds,omitempty"` // maximum login duration; absent: 8 hours
	CA              string       `json:"CA,omitempty"`              // PEM certificates that replace the system's roots
}

// GroupRoles gives roles to the members of a group. An OIDC group is compared exactly. An LDAP
// group is a DN, or a name that only one group has, and case does not matter.
type GroupRoles struct {
	Group string   `json:"Group"`
	Roles []string `json:"Roles"`
}

// OIDCProvider is an OpenID Connect provider. Only voters and browsers connect to it.
type OIDCProvider struct {
	Issuer       string `json:"Issuer"`
	ClientID     string `json:"ClientID"`
	ClientSecret string `json:"ClientSecret,omitempty"` // {{ssm-secure:NAME}}; absent for a public client

	// Scopes are requested in addition to openid. The default is whichever of profile, email and
	// groups the provider advertises, or profile and email if it advertises no scopes.
	Scopes      []string `json:"Scopes,omitempty"`
	UserClaim   string   `json:"UserClaim,omitempty"`   // absent: preferred_username, email or sub
	GroupsClaim string   `json:"GroupsClaim,omitempty"` // absent: groups; dots select nested claims
	RedirectURL string   `json:"RedirectURL,omitempty"` // used by the CLI; absent: sso.DefaultRedirectURL
	Proxy       string   `json:"Proxy,omitempty"`       // URL of an HTTP proxy, or "none"; absent: the agent's environment
}

// LDAPProvider is an LDAP directory or Active Directory. Only a shared console connects to it.
type LDAPProvider struct {
	Servers []string `json:"Servers"` // ldaps://HOST[:PORT], or ldap:// with StartTLS; tried in order
	BaseDN  string   `json:"BaseDN,omitempty"`

	// Domain is the DNS name of an Active Directory domain. It selects that schema, and the default BaseDN.
	Domain string `json:"Domain,omitempty"`

	// BindDN is the account for directory searches. If it is empty, Active Directory is searched
	// as the user who logs in. Other directories are searched anonymously to find the user's
	// entry, and as the user after that.
	BindDN       string `json:"BindDN,omitempty"`
	BindPassword string `json:"BindPassword,omitempty"` // {{ssm-secure:NAME}}

	UserAttribute string `json:"UserAttribute,omitempty"` // absent: uid, or sAMAccountName with Domain
	UserFilter    string `json:"UserFilter,omitempty"`    // an additional filter that a user's entry must match
	GroupBaseDN   string `json:"GroupBaseDN,omitempty"`   // absent: BaseDN

	Consoles   []string `json:"Consoles"`            // the operators whose consoles may issue logins
	ConsoleURL string   `json:"ConsoleURL"`          // https://HOST[:PORT], where the CLI sends passwords
	ConsoleCA  string   `json:"ConsoleCA,omitempty"` // like CA, but for ConsoleURL
}

// Person is someone whom a provider has authenticated.
type Person struct {
	Subject string   `json:"Subject"` // never changes: sub, objectGUID or entryUUID
	User    string   `json:"User"`    // as the provider spells it
	Groups  []string `json:"Groups"`  // all of the person's groups, for display
	Matched []string `json:"Matched"` // each GroupRoles.Group that the person belongs to, spelled as configured
}

// Login is the person behind a lease. Issuer and Subject identify them.
type Login struct {
	Provider string   `json:"Provider"`
	Issuer   string   `json:"Issuer"`
	Subject  string   `json:"Subject"`
	User     string   `json:"User"`
	Groups   []string `json:"Groups"` // the mapped groups that give the lease's roles
}

// PlanLoginRequest asks which lease a login would get now. It changes nothing.
type PlanLoginRequest struct {
	Login   Login `json:"Login"`
	Seconds int64 `json:"Seconds,omitempty"` // absent: the provider's lifetime
}

// PlanLoginResult has the fields of a CreateLeaseRequest.
type PlanLoginResult struct {
	Name  OperatorName `json:"Name"`
	Roles []string     `json:"Roles"`
	Until int64        `json:"Until"` // Unix seconds
}

// ProviderOffer is the public information about a provider, which voters serve without authentication.
type ProviderOffer struct {
	Name        string `json:"Name"`
	Description string `json:"Description,omitempty"`
	SHA256      string `json:"SHA256"` // digest of the provider's definition

	// Only for OIDC. AuthURL and Scopes are set only for the provider that was asked for.
	Issuer      string   `json:"Issuer,omitempty"`
	ClientID    string   `json:"ClientID,omitempty"`
	RedirectURL string   `json:"RedirectURL,omitempty"`
	AuthURL     string   `json:"AuthURL,omitempty"`
	Scopes      []string `json:"Scopes,omitempty"`

	// Only for LDAP.
	ConsoleURL string `json:"ConsoleURL,omitempty"`
	ConsoleCA  string `json:"ConsoleCA,omitempty"`
}

// IsOIDC reports whether people log in with a browser instead of a password.
func (o *ProviderOffer) IsOIDC() bool { return o.Issuer != "" }

// FinishLoginRequest exchanges an OIDC authorization code for a lease.
type FinishLoginRequest struct {
	Provider    string `json:"Provider"`
	PublicKey   []byte `json:"PublicKey"`         // Ed25519
	Seconds     int64  `json:"Seconds,omitempty"` // absent: the provider's lifetime
	Code        string `json:"Code"`
	Verifier    string `json:"Verifier"` // PKCE
	RedirectURL string `json:"RedirectURL"`
	Test        bool   `json:"Test,omitempty"` // dry run: verify the login on every voter, but issue no lease
}

// FinishLoginResult is the lease of a login. For a test, it is the lease that would have been issued.
type FinishLoginResult struct {
	Person Person `json:"Person"`
	PlanLoginResult

	// These are set only if the request had Test set.
	Denied   string   `json:"Denied,omitempty"`   // why the person gets no lease
	Warnings []string `json:"Warnings,omitempty"` // about voters that cannot verify the login
}
