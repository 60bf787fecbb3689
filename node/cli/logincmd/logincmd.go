// Package logincmd has the commands for logins, contexts and identity providers.
package logincmd

import "fleet/node/cli/flagdef"

// opt has the flags of this package.
var opt = flagdef.Bind[struct {
	AskPassword, NoBrowser, NoWait, Passphrase, PasswordStdin, Remove, SSHAgent, SSO flagdef.Bool

	Console, LDAP, Scope flagdef.List

	Group flagdef.Raw

	BaseDN, BindDN, BindPassword, CA, ClientID, ClientSecret, ConsoleCA, ConsoleURL, Description flagdef.String
	Domain, File, Fleet, GroupBaseDN, GroupsClaim, Issuer, KeyFile, Lifetime, Operator           flagdef.String
	Provider, Proxy, RedirectURL, SSHKey, User, UserAttribute, UserClaim, UserFilter             flagdef.String
}]()
