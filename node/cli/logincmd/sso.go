package logincmd

import (
	"cmp"
	"fmt"
	"io"
	"slices"
	"strings"

	"github.com/urfave/cli/v2"

	"fleet/node/api/client"
	"fleet/node/cli/cmdenv"
	"fleet/node/cli/defverbs"
	"fleet/node/cli/display"
	"fleet/node/fleet"
	"fleet/node/operator"
	"fleet/node/operator/definitions"
	"fleet/node/operator/providers"
	"fleet/node/spec/definition"
	"fleet/node/spec/folder"
	"fleet/node/spec/sso"
)

// SSOCommand returns "fleet sso".
func SSOCommand(env *cmdenv.Env) *cli.Command {
	env.Offer(cmdenv.StoredNames(fleet.ProviderType), "PROVIDER")
	env.Offer(cmdenv.StoredNames(definition.Parameter), "sso SECRET")
	return &cli.Command{
		Name: "sso", Category: cmdenv.CategoryNouns, Usage: "manage single sign-on with OIDC, LDAP and Active Directory",
		Subcommands: []*cli.Command{
			cmdenv.Interruptible(ssoPutCommand(env)),
			env.Leaf(&cli.Command{
				Name: "ls", Aliases: []string{"list"}, Usage: "list identity providers",
				Description: "LOGINS counts the active logins; \"fleet lease ls\" lists them.\n\nExample:\n  fleet sso ls" + cmdenv.RequestExits,
				Flags:       cmdenv.ReadFlags(),
			}, cmdenv.NoArgs, cmdenv.Connected(ssoLs)),
			env.Leaf(&cli.Command{
				Name: "show", Aliases: []string{"get"}, ArgsUsage: "NAME", Usage: "show an identity provider and the roles of its groups",
				Description: "Examples:\n  fleet sso show corp\n  fleet sso show corp --content > corp.yaml" + cmdenv.RequestExits,
				Flags:       append(cmdenv.ReadFlags(), defverbs.Opt.Content.Define(`print the provider as a file for "fleet sso put"`)),
			}, cmdenv.OneArg, forProvider(ssoShow)),
			ssoTestCommand(env),
			env.Leaf(&cli.Command{
				Name: "rm", Aliases: []string{"delete"}, ArgsUsage: "NAME...", Usage: "delete identity providers",
				Description: `The provider's logins end at once, also if you put it back.

Example:
  fleet sso rm corp` + cmdenv.RequestExits,
				Flags: cmdenv.Flags(cmdenv.YesFlag("skip the confirmation prompt"), cmdenv.ClientFlags(), cmdenv.TimeoutFlag()),
			}, cmdenv.MinArgs(1), ssoRm),
		},
	}
}

// forProvider wraps an action so that it runs with a connected client, and with the identity
// provider that the first argument names.
func forProvider(action func(*cmdenv.Env, *cli.Context, *client.Client, *providers.View) error) cmdenv.Action {
	return func(env *cmdenv.Env, c *cli.Context) error {
		if err := sso.CheckName(c.Args().First()); err != nil {
			return err
		}
		return env.WithClient(c, func(api *client.Client) error {
			v, err := providers.Find(c.Context, api, c.Args().First())
			if err != nil {
				return err
			}
			return action(env, c, api, v)
		})
	}
}

// providerText returns a provider's protocol, a space and its addresses, such as
// "OIDC https://login.example.com".
func providerText(p *fleet.IdentityProvider) string {
	if p.OIDC != nil {
		return "OIDC " + p.OIDC.Issuer
	}
	return "LDAP " + strings.Join(p.LDAP.Servers, " ")
}

func ssoLs(env *cmdenv.Env, c *cli.Context, api *client.Client) error {
	all, err := providers.List(c.Context, api)
	if err != nil {
		return err
	}

	t := display.NewTable("NAME", "TYPE", "GROUPS", "LIFETIME", "LOGINS", "SERVER")
	var warnings []fleet.Warning
	for _, v := range all {
		protocol, server, _ := strings.Cut(providerText(&v.IdentityProvider), " ")
		lifetime := sso.FormatLifetime(sso.Lifetime(&v.IdentityProvider))
		t.Add(v.Name, protocol, fmt.Sprint(len(v.Groups)), lifetime, fmt.Sprint(v.ActiveLogins), server)
		warnings = append(warnings, v.Warnings()...)
	}
	defer env.WarningLines(warnings) // below the result

	names := operator.Map(all, func(v providers.View) string { return v.Name })
	return env.Print(c, cmdenv.Result{Value: struct{ Providers []providers.View }{all}, Names: names, Table: t.Write})
}

func ssoShow(env *cmdenv.Env, c *cli.Context, _ *client.Client, v *providers.View) error {
	if defverbs.Opt.Content.Get(c) {
		_, err := env.Out.Write(folder.FormatProvider(v.Name, &v.IdentityProvider))
		return err
	}

	warnings := v.Warnings()
	if v.Stopped != "" {
		warnings = append(warnings, fleet.Warning{
			Message: fmt.Sprintf("identity provider %s stopped working: %s", v.Name, v.Stopped),
			Remedy:  "correct that, then check it with: fleet sso test " + v.Name,
		})
	}
	defer env.WarningLines(warnings) // below the result
	return env.Print(c, cmdenv.Result{Value: v, Names: []string{v.Name}, Table: func(w io.Writer) { writeProvider(w, v) }})
}

// writeProvider writes a provider's settings, labeled with their flags, and the roles of its groups.
func writeProvider(w io.Writer, v *providers.View) {
	p := &v.IdentityProvider
	rows := []string{
		"provider", fmt.Sprintf("%s, version %d, put by %s on %s", v.Name, v.Version, v.Operator, display.Date(v.Modified)),
		"description", p.Description,
	}
	for _, field := range providerFields(p) {
		rows = append(rows, flagOfProviderField[field.Name], providerFieldText(field))
	}
	rows = append(rows, "lifetime", sso.FormatLifetime(sso.Lifetime(p)), "logins", fmt.Sprint(v.ActiveLogins, " active"))
	display.WriteProperties(w, rows...)

	t := display.NewTable("GROUP", "ROLES")
	for _, g := range p.Groups {
		roles := operator.Map(g.Roles, func(role string) string {
			if slices.Contains(v.MissingRoles, role) {
				return role + " (missing)"
			}
			return role
		})
		t.Add(g.Group, strings.Join(roles, ", "))
	}
	fmt.Fprintln(w)
	t.Write(w)
}

// providerFieldText returns the value of a setting for display. Certificates are only counted.
func providerFieldText(field sso.Field) string {
	text := field.Value()
	if field.Name == "RedirectURL" {
		return cmp.Or(text, sso.DefaultRedirectURL)
	}
	if holdsCertificates(field) && text != "" {
		return display.Count(strings.Count(text, "-----BEGIN"), "certificate")
	}
	return text
}

func ssoRm(env *cmdenv.Env, c *cli.Context) error {
	sorted := slices.Sorted(slices.Values(c.Args().Slice()))
	names := slices.Compact(sorted)
	for _, name := range names {
		if err := sso.CheckName(name); err != nil {
			return err
		}
	}

	return env.WithClient(c, func(api *client.Client) error { return deleteProviders(env, c, api, names) })
}

// deleteProviders asks for confirmation, and deletes the named providers.
func deleteProviders(env *cmdenv.Env, c *cli.Context, api *client.Client, names []string) error {
	// This client may be unable to read a provider that a newer release has stored, but must still be
	// able to delete it. With listCtx, List records such a provider in omissions instead of failing.
	listCtx, omissions := operator.WithOmissions(c.Context)
	found, err := providers.List(listCtx, api, names...)
	if err != nil {
		return err
	}

	// The question has one clause for each provider that exists.
	clauses := operator.Map(found, func(v providers.View) string {
		return v.Name + " and end its " + display.Count(v.ActiveLogins, "active login")
	})
	for _, unreadable := range omissions.All() {
		clauses = append(clauses, unreadable.Name+" and end its active logins")
	}
	if len(clauses) > 0 && !cmdenv.Opt.DryRun.Get(c) {
		question := "Delete identity provider " + strings.Join(clauses, ", and ") + "?"
		if err := env.ConfirmUnlessYes(c, question); err != nil {
			return err
		}
	}

	// With --dry-run, the client only previews this change, and returns an error that ends the command.
	alreadyDeleted, err := definitions.Remove(c.Context, api, fleet.ProviderType, names)
	if err != nil {
		return err
	}
	for _, notFound := range alreadyDeleted {
		_ = env.IgnoreNotFound(notFound) // called only to print the note
	}
	for _, v := range found {
		env.Say(fmt.Sprintf("deleted identity provider %s; %s stopped working", v.Name, display.Count(v.ActiveLogins, "login")))
	}
	return nil
}
