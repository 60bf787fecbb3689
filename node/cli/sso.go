package cli

import (
	"cmp"
	"fmt"
	"io"
	"slices"
	"strings"

	"github.com/urfave/cli/v2"

	"fleet/node/api/client"
	"fleet/node/fleet"
	"fleet/node/operator"
	"fleet/node/operator/definitions"
	"fleet/node/operator/providers"
	"fleet/node/spec/definition"
	"fleet/node/spec/folder"
	"fleet/node/spec/sso"
)

func (e *env) ssoCommand() *cli.Command {
	e.offer(storedNames(fleet.ProviderType), "PROVIDER")
	e.offer(storedNames(definition.Parameter), "sso SECRET")
	return &cli.Command{
		Name: "sso", Category: categoryNouns, Usage: "manage single sign-on with OIDC, LDAP and Active Directory",
		Subcommands: []*cli.Command{
			interruptible(e.ssoPutCommand()),
			leaf(&cli.Command{
				Name: "ls", Aliases: []string{"list"}, Usage: "list identity providers",
				Description: "LOGINS counts the active logins; \"fleet lease ls\" lists them.\n\nExample:\n  fleet sso ls" + requestExits,
				Flags:       readFlags(),
			}, 0, 0, e.connected(e.ssoLs)),
			leaf(&cli.Command{
				Name: "show", Aliases: []string{"get"}, ArgsUsage: "NAME", Usage: "show an identity provider and the roles of its groups",
				Description: "Examples:\n  fleet sso show corp\n  fleet sso show corp --content > corp.yaml" + requestExits,
				Flags:       append(readFlags(), &cli.BoolFlag{Name: "content", Usage: `print the provider as a file for "fleet sso put"`}),
			}, 1, 1, e.forProvider(e.ssoShow)),
			e.ssoTestCommand(),
			leaf(&cli.Command{
				Name: "rm", Aliases: []string{"delete"}, ArgsUsage: "NAME...", Usage: "delete identity providers",
				Description: `The provider's logins end at once, also if you put it back.

Example:
  fleet sso rm corp` + requestExits,
				Flags: flags(yesFlag("skip the confirmation prompt"), clientFlags(), timeoutFlag()),
			}, 1, -1, e.ssoRm),
		},
	}
}

// forProvider is an action on the provider that the first argument names.
func (e *env) forProvider(action func(*cli.Context, *client.Client, *providers.View) error) cli.ActionFunc {
	return func(c *cli.Context) error {
		if err := sso.CheckName(c.Args().First()); err != nil {
			return err
		}
		return e.connected(func(c *cli.Context, api *client.Client) error {
			v, err := providers.Find(c.Context, api, c.Args().First())
			if err != nil {
				return err
			}
			return action(c, api, v)
		})(c)
	}
}

// providerText returns a provider's protocol and address.
func providerText(p *fleet.IdentityProvider) string {
	if p.OIDC != nil {
		return "OIDC " + p.OIDC.Issuer
	}
	return "LDAP " + strings.Join(p.LDAP.Servers, " ")
}

func (e *env) ssoLs(c *cli.Context, api *client.Client) error {
	all, err := providers.List(c.Context, api)
	if err != nil {
		return err
	}
	t := newTable("NAME", "TYPE", "GROUPS", "LIFETIME", "LOGINS", "SERVER")
	var warnings []fleet.Warning
	for _, v := range all {
		protocol, server, _ := strings.Cut(providerText(&v.IdentityProvider), " ")
		t.add(v.Name, protocol, fmt.Sprint(len(v.Groups)), sso.FormatLifetime(sso.Lifetime(&v.IdentityProvider)), fmt.Sprint(v.ActiveLogins), server)
		warnings = append(warnings, v.Warnings()...)
	}
	defer e.warningLines(warnings)
	names := operator.Map(all, func(v providers.View) string { return v.Name })
	return e.print(c, result{value: struct{ Providers []providers.View }{all}, names: names, table: t.write})
}

func (e *env) ssoShow(c *cli.Context, _ *client.Client, v *providers.View) error {
	p := &v.IdentityProvider
	if c.Bool("content") {
		_, err := e.out.Write(folder.FormatProvider(v.Name, p))
		return err
	}
	warnings := v.Warnings()
	if v.Stopped != "" {
		warnings = append(warnings, fleet.Warning{
			Message: fmt.Sprintf("identity provider %s stopped working: %s", v.Name, v.Stopped), Remedy: "correct that, then check it with: fleet sso test " + v.Name,
		})
	}
	defer e.warningLines(warnings)
	return e.print(c, result{value: v, names: []string{v.Name}, table: func(w io.Writer) {
		rows := []string{"provider", fmt.Sprintf("%s, version %d, put by %s on %s", v.Name, v.Version, v.Operator, date(v.Modified)), "description", p.Description}
		for _, f := range append(sso.Fields(p), sso.Field{Name: "CA", Text: &p.CA}) {
			text := f.Value()
			if f.Name == "RedirectURL" {
				text = cmp.Or(text, sso.DefaultRedirectURL)
			} else if strings.HasSuffix(f.Name, "CA") && text != "" {
				text = count(strings.Count(text, "-----BEGIN"), "certificate")
			}
			rows = append(rows, flagOfProviderField[f.Name], text)
		}
		properties(w, append(rows, "lifetime", sso.FormatLifetime(sso.Lifetime(p)), "logins", fmt.Sprint(v.ActiveLogins, " active"))...)
		t := newTable("GROUP", "ROLES")
		for _, g := range p.Groups {
			t.add(g.Group, strings.Join(operator.Map(g.Roles, func(role string) string {
				if slices.Contains(v.MissingRoles, role) {
					return role + " (missing)"
				}
				return role
			}), ", "))
		}
		fmt.Fprintln(w)
		t.write(w)
	}})
}

func (e *env) ssoRm(c *cli.Context) error {
	names := slices.Compact(slices.Sorted(slices.Values(c.Args().Slice())))
	for _, name := range names {
		if err := sso.CheckName(name); err != nil {
			return err
		}
	}
	return e.connected(func(c *cli.Context, api *client.Client) error {
		found, err := providers.List(c.Context, api, names...)
		if err != nil {
			return err
		}
		what := operator.Map(found, func(v providers.View) string { return v.Name + " and end its " + count(v.ActiveLogins, "active login") })
		if len(found) > 0 {
			if err := e.confirmUnlessYes(c, "Delete identity provider "+strings.Join(what, ", and ")+"?"); err != nil {
				return err
			}
		}
		gone, err := definitions.Remove(c.Context, api, fleet.ProviderType, names)
		if err != nil {
			return err
		}
		for _, note := range gone {
			_ = e.removedBefore(note) // it prints the note
		}
		for _, v := range found {
			e.say(fmt.Sprintf("deleted identity provider %s; %s stopped working", v.Name, count(v.ActiveLogins, "login")))
		}
		return nil
	})(c)
}
