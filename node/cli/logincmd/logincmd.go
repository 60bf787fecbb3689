// Package logincmd has the commands for logins, contexts and identity providers.
package logincmd

import "fleet/node/cli/kit"

// CLI is one invocation with the methods of this package.
type CLI struct{ *kit.Env }

// On returns the CLI of an invocation.
func On(e *kit.Env) *CLI { return &CLI{e} }

// opt has the flags of this package.
var opt = kit.Bind[struct {
	AskPassword, NoBrowser, NoWait, PasswordStdin, SSO kit.Bool

	Console, LDAP, Scope kit.List

	Group kit.Raw

	BaseDN, BindDN, BindPassword, CA, ClientID, ClientSecret, ConsoleCA, ConsoleURL, Description kit.String
	Domain, File, Fleet, GroupBaseDN, GroupsClaim, Issuer, KeyFile, Lifetime, Operator           kit.String
	Provider, Proxy, RedirectURL, User, UserAttribute, UserClaim, UserFilter                     kit.String
}]()
