package logincmd

import (
	"cmp"
	"fmt"
	"path/filepath"
	"slices"
	"strings"

	"github.com/urfave/cli/v2"

	"fleet/node/api/client"
	"fleet/node/cli/cmdenv"
	"fleet/node/cli/defverbs"
	"fleet/node/cli/display"
	"fleet/node/fleet"
	"fleet/node/operator/definitions"
	"fleet/node/operator/providers"
	"fleet/node/spec/folder"
	"fleet/node/spec/sso"
	"fleet/node/spec/window"
)

func ssoPutCommand(env *cmdenv.Env) *cli.Command {
	return env.Leaf(&cli.Command{
		Name: "put", ArgsUsage: "NAME", Usage: "create or replace an identity provider",
		Description: `Lets the members of the mapped groups log in as USER@NAME, with the roles of their
groups. This requires all permissions, and an operator's own key that does not expire.
A login is suspended while its groups no longer map to its roles.

` + defverbs.EditHelp + `

With --issuer, people log in with a browser, and the voters connect to the provider.
With --ldap, people send their password to a shared console ("fleet console --listen"),
whose operator needs CreateLease and the mapped roles. LDAP connections always use TLS.

A SECRET is the path of a secret parameter ("fleet param put /PATH --secret"), never the
value. A GROUP of a directory is a DN, or a name that only one group has.

Examples:
  fleet sso put corp --issuer https://login.example.com --client-id fleet \
    --group web-team=web-ops --group sre=admin
  fleet sso put ad --ldap dc1.corp.example.com --ldap dc2.corp.example.com --ca corp-ca.cer \
    --domain corp.example.com --console portal --console-url https://fleet.example.com \
    --group 'CN=Web Team,OU=Groups,DC=corp,DC=example,DC=com=web-ops,viewer'
  fleet sso put corp --group dba=db-admin --merge
  fleet sso put --file corp.yaml` + cmdenv.RequestExits,
		Flags: cmdenv.Flags(providerFlags(), []cli.Flag{
			opt.File.Define("read the provider from the YAML or JSON `FILE` (- for stdin); NAME is then optional", "f"),
		}, defverbs.EditFlags(), cmdenv.OutputFlag(), cmdenv.ClientFlags()),
	}, cmdenv.AnyArgs, ssoPut)
}

// providerFlags define the content of a provider.
func providerFlags() []cli.Flag {
	return []cli.Flag{
		opt.Group.Define("give roles to a group's members: `GROUP=ROLE`[,ROLE]; repeatable"),
		opt.Issuer.Define("OIDC: the issuer's `URL`, exactly as its tokens have it"),
		opt.ClientID.Define("OIDC: the client `ID` that is registered for fleet"),
		opt.ClientSecret.Define("OIDC: authenticate the client with the value of `SECRET` (default: a public client)"),
		opt.Scope.Define("OIDC: request `SCOPE` besides openid; repeatable (default: profile, email and groups, if offered)"),
		opt.UserClaim.Define("OIDC: the `CLAIM` with the user's name (default: preferred_username, email or sub)"),
		opt.GroupsClaim.Define("OIDC: the `CLAIM` with the groups; dots select nested claims (default groups)"),
		opt.RedirectURL.Define("OIDC: the loopback `URL` where the CLI waits (default " + sso.DefaultRedirectURL + ")"),
		opt.Proxy.Define("OIDC: `URL` of an HTTP proxy, or none (default: each voter's environment)"),
		opt.LDAP.Define("LDAP: server `URL`: ldaps://HOST[:PORT], or ldap:// for StartTLS; repeatable"),
		opt.Domain.Define("LDAP: the DNS `NAME` of an Active Directory domain"),
		opt.BaseDN.Define("LDAP: search below `DN` (default: that of --domain)"),
		opt.BindDN.Define("LDAP: search as the account `DN`, or with --domain also USER@DOMAIN (default: anonymously, or as the user)"),
		opt.BindPassword.Define("LDAP: that account's password is in `SECRET`"),
		opt.UserAttribute.Define("LDAP: the `ATTRIBUTE` with the user's name (default: uid, or sAMAccountName with --domain)"),
		opt.UserFilter.Define("LDAP: accept only users who match `FILTER`"),
		opt.GroupBaseDN.Define("LDAP: search for groups below `DN` (default: the base DN)"),
		opt.Console.Define("LDAP: let the shared console of `OPERATOR` issue logins; repeatable"),
		opt.ConsoleURL.Define("LDAP: the `URL` of that console, where the CLI sends passwords"),
		opt.ConsoleCA.Define("LDAP: verify the console with the certificates in `FILE` (default: the system's)"),
		opt.CA.Define("verify the provider with the PEM or DER certificates in `FILE` (default: the system's)"),
		opt.Lifetime.Define("end each login after `DURATION`, at most 7d (default 8h)"),
		opt.Description.Define("`TEXT` that anyone who can reach a voter may read"),
	}
}

// flagOfProviderField names the flag that sets each field. It also lets errors name the flag that the
// user typed: window.InField tags an error with a field, and defverbs.ByFieldFlag looks that field up here.
var flagOfProviderField = map[string]string{
	"Groups":      "group",
	"CA":          "ca",
	"Lifetime":    "lifetime",
	"Description": "description",

	// OIDC
	"Issuer":       "issuer",
	"ClientID":     "client-id",
	"ClientSecret": "client-secret",
	"Scopes":       "scope",
	"UserClaim":    "user-claim",
	"GroupsClaim":  "groups-claim",
	"RedirectURL":  "redirect-url",
	"Proxy":        "proxy",

	// LDAP
	"Servers":       "ldap",
	"Domain":        "domain",
	"BaseDN":        "base-dn",
	"BindDN":        "bind-dn",
	"BindPassword":  "bind-password",
	"UserAttribute": "user-attribute",
	"UserFilter":    "user-filter",
	"GroupBaseDN":   "group-base-dn",
	"Consoles":      "console",
	"ConsoleURL":    "console-url",
	"ConsoleCA":     "console-ca",
}

// providerFields returns pointers to the settings of p's protocol, and to CA, which both protocols have.
func providerFields(p *fleet.IdentityProvider) []sso.Field {
	return append(sso.Fields(p), sso.Field{Name: "CA", Text: &p.CA})
}

// holdsCertificates reports whether a field is CA or ConsoleCA.
func holdsCertificates(field sso.Field) bool { return strings.HasSuffix(field.Name, "CA") }

// readProvider reads a provider from a file or from flags, and validates it without connecting.
// The result's Explain function rewrites an error so that it names the file or flag at fault.
func readProvider(env *cmdenv.Env, c *cli.Context) (in defverbs.PutInput[fleet.IdentityProvider], err error) {
	line := defverbs.PutLine{Noun: "sso", Name: c.Args().First(), Path: opt.File.Get(c)}
	hasProviderFlags := slices.ContainsFunc(providerFlags(), func(f cli.Flag) bool { return c.IsSet(f.Names()[0]) })

	// "fleet sso put corp.yaml" is short for "fleet sso put --file corp.yaml".
	namesFile := slices.Contains([]string{".yaml", ".yml", ".json"}, filepath.Ext(line.Name))
	if namesFile && !opt.File.IsSet(c) {
		line.Path = line.Name
		line.Name = ""
	}

	switch {
	case c.NArg() > 1: // do not print the extra argument: it may be part of an unquoted password
		return in, cmdenv.Usagef("fleet sso put takes only one NAME").
			WithHint("quote values that contain spaces, and repeat --group and --ldap for each value")
	case line.Path != "" && hasProviderFlags:
		return in, cmdenv.Usagef("%s defines the whole provider: it cannot be combined with flags that define one", line.Path)
	case line.Path != "":
		return defverbs.ReadPutFile(env, c, line, parseProviderFile)
	case line.Name == "":
		return in, cmdenv.Usagef("fleet sso put requires a NAME or --file FILE").WithHint("fleet sso put --help")
	}

	explain := func(err error) error { return defverbs.ByFieldFlag(flagOfProviderField, err) }
	certificates, err := readCertificates(env, c)
	if err != nil {
		return in, explain(err)
	}
	apply := func(p *fleet.IdentityProvider) error { return explain(applyProviderFlags(c, certificates, p)) }
	return defverbs.FromFlags(c, line.Name, apply, explain)
}

func parseProviderFile(content []byte) (in defverbs.PutInput[fleet.IdentityProvider], err error) {
	in.Name, in.Content, err = folder.ParseProvider(content)
	if err != nil {
		return in, err
	}
	_, err = providers.Encode(in.Content) // only to validate it
	return in, err
}

// selectProtocol gives p the protocol that the flags name, and rejects the flags of the other one.
func selectProtocol(c *cli.Context, p *fleet.IdentityProvider) error {
	oidc, ldap := opt.Issuer.IsSet(c), opt.LDAP.IsSet(c)
	switch {
	case oidc && !ldap:
		p.OIDC, p.LDAP = cmp.Or(p.OIDC, new(fleet.OIDCProvider)), nil
	case ldap && !oidc:
		p.OIDC, p.LDAP = nil, cmp.Or(p.LDAP, new(fleet.LDAPProvider))
	case oidc, p.OIDC == nil && p.LDAP == nil:
		return cmdenv.Usagef("specify either --issuer or --ldap").WithHint("to change a stored provider, add --merge")
	}

	return defverbs.CheckTaskFlags(c, []defverbs.FlagGroup{
		defverbs.Require("--issuer", p.OIDC != nil,
			opt.ClientID, opt.ClientSecret, opt.Scope, opt.UserClaim, opt.GroupsClaim, opt.RedirectURL, opt.Proxy),
		defverbs.Require("--ldap", p.LDAP != nil,
			opt.Domain, opt.BaseDN, opt.BindDN, opt.BindPassword, opt.UserAttribute, opt.UserFilter, opt.GroupBaseDN,
			opt.Console, opt.ConsoleURL, opt.ConsoleCA),
	})
}

// applyProviderFlags is defverbs.Edit.Apply. certificates is the result of readCertificates.
func applyProviderFlags(c *cli.Context, certificates map[string]string, p *fleet.IdentityProvider) (err error) {
	if err := selectProtocol(c, p); err != nil {
		return err
	}

	opt.Description.Update(c, &p.Description)
	for _, f := range providerFields(p) {
		switch name := flagOfProviderField[f.Name]; {
		case !c.IsSet(name):
		case f.List != nil:
			*f.List = c.StringSlice(name)
		default:
			*f.Text = cmp.Or(certificates[f.Name], c.String(name))
		}
	}

	var given []fleet.GroupRoles
	for _, text := range opt.Group.Get(c) {
		g, err := sso.ParseGroup(text)
		if err != nil {
			return window.InField("Groups", err)
		}
		given = append(given, g)
		p.Groups = slices.DeleteFunc(p.Groups, func(stored fleet.GroupRoles) bool { return stored.Group == g.Group })
	}
	p.Groups = append(p.Groups, given...)

	if opt.Lifetime.IsSet(c) {
		if p.LifetimeSeconds, err = sso.ParseLifetime(opt.Lifetime.Get(c)); err != nil {
			return window.InField("Lifetime", err)
		}
	}
	sso.Normalize(p)
	_, err = providers.Encode(p) // only to validate it
	return err
}

// readCertificates reads the files of --ca and --console-ca. The result's keys are the names of their fields.
func readCertificates(env *cmdenv.Env, c *cli.Context) (map[string]string, error) {
	certificates := map[string]string{}
	for _, field := range []string{"CA", "ConsoleCA"} {
		flag := flagOfProviderField[field]
		if !c.IsSet(flag) {
			continue
		}

		// The file can be larger than what is stored, for example if it is in UTF-16.
		const maxFileBytes = 4 * sso.MaxContent
		file, err := env.ReadBytes(c.String(flag), maxFileBytes)
		if err != nil {
			return nil, cmdenv.Usagef("--%s: %s", flag, err)
		}
		if certificates[field], err = sso.DecodeCA(file); err != nil {
			return nil, window.InField(field, err)
		}
	}
	return certificates, nil
}

func ssoPut(env *cmdenv.Env, c *cli.Context) error {
	in, err := readProvider(env, c)
	if err != nil {
		return err
	}
	if err := sso.CheckName(in.Name); err != nil {
		return err
	}

	return env.WithClient(c, func(api *client.Client) error {
		if in.Content, err = in.Result(env, c, api, fleet.ProviderType, sso.Decode, nil); err != nil {
			return err
		}

		// The change can suspend logins. Record the active ones first, to compare them afterward.
		findSuspendedLogins := providers.WatchLogins(c.Context, api)
		done, old, err := providers.Put(c.Context, api, in.Name, in.Content)
		if err != nil {
			return in.Explain(err)
		}

		printErr := defverbs.PrintPut(env, c, []definitions.PutResult{done}, func(string) string {
			return providerText(in.Content) + ", " + display.Count(len(in.Content.Groups), "group")
		})
		if !done.Unchanged {
			env.WarningLines(findSuspendedLogins())
			env.Notes(providerNotes(in.Name, old, in.Content))
		}
		return printErr
	})
}

// providerNotes returns notes on the next setup steps. old may be nil.
func providerNotes(name string, old, p *fleet.IdentityProvider) (notes []string) {
	if len(p.Groups) == 0 {
		notes = append(notes, "nobody can log in until you map a group with --group GROUP=ROLE")
	}

	// The remaining notes describe setup steps, which need repeating only if their settings changed.
	if old != nil && externalSetupOf(old) == externalSetupOf(p) {
		return notes
	}
	if p.OIDC == nil {
		return append(notes, fmt.Sprintf("start the shared console at %s, then check a user with: fleet sso test %s USER", p.LDAP.ConsoleURL, name))
	}
	redirect := cmp.Or(p.OIDC.RedirectURL, sso.DefaultRedirectURL)
	return append(notes,
		fmt.Sprintf("register the redirect URL %s at the provider, and for a shared console also https://CONSOLE/sso/callback", redirect),
		"then check a login with: fleet sso test "+name)
}

// externalSetup has the settings that require a step outside this command: registering the client
// with an OIDC provider, or starting the shared console for LDAP.
type externalSetup struct {
	serverURL             string // of the OIDC issuer, or of the shared console
	clientID, redirectURL string // only for OIDC
}

func externalSetupOf(p *fleet.IdentityProvider) externalSetup {
	if p.OIDC == nil {
		return externalSetup{serverURL: p.LDAP.ConsoleURL}
	}
	return externalSetup{serverURL: p.OIDC.Issuer, clientID: p.OIDC.ClientID, redirectURL: p.OIDC.RedirectURL}
}
