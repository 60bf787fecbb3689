// Package logincmd has the commands for logins, contexts and identity providers.
package logincmd

import "fleet/node/cli/kit"

// opt has the flags of this package.
var opt = kit.Bind[struct {
	AskPassword, NoBrowser, NoWait, Passphrase, PasswordStdin, Remove, SSHAgent, SSO kit.Bool

	Console, LDAP, Scope kit.List

	Group kit.Raw

	BaseDN, BindDN, BindPassword, CA, ClientID, ClientSecret, ConsoleCA, ConsoleURL, Description kit.String
	Domain, File, Fleet, GroupBaseDN, GroupsClaim, Issuer, KeyFile, Lifetime, Operator           kit.String
	Provider, Proxy, RedirectURL, SSHKey, User, UserAttribute, UserClaim, UserFilter             kit.String
}]()
