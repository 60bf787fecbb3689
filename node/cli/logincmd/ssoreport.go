package logincmd

import (
	"cmp"
	"context"
	"fmt"
	"io"
	"strings"
	"time"

	"github.com/urfave/cli/v2"

	"fleet/node/api/client"
	"fleet/node/cli/cmdenv"
	"fleet/node/cli/display"
	"fleet/node/fleet"
	"fleet/node/operator/providers"
	"fleet/node/spec/sso"
	"fleet/node/system/browser"
)

func ssoTestCommand(env *cmdenv.Env) *cli.Command {
	return env.Leaf(&cli.Command{
		Name: "test", ArgsUsage: "NAME [USER]", Usage: "show a user's groups and roles, or why their login fails",
		Description: `No lease is issued.

OIDC: you log in with a browser, and every voter verifies the result. Without a terminal,
a browser or --no-browser, only the voters' connection to the provider is tested.

LDAP: this machine connects to each server and to the console, and looks up USER. You
are asked for the user's password only with --ask-password, or if there is no bind account.

Examples:
  fleet sso test corp
  fleet sso test ad alice

Exit codes: 0 no problem found, 1 the login would fail or the request failed, 3 no quorum,
4 permission denied, 64 usage error`,
		Flags: cmdenv.Flags(signOnFlags(), []cli.Flag{
			opt.AskPassword.Define("LDAP: ask for the user's password, and check it"),
			cmdenv.Opt.Timeout.Define("wait at most `DURATION` for the login (default 10m)"),
		}, cmdenv.OutputFlag(), cmdenv.ClientFlags()),
	}, cmdenv.MinArgs(1), func(env *cmdenv.Env, c *cli.Context) error {
		if c.NArg() > 2 { // do not print the extra argument: it may be a password
			return cmdenv.Usagef("fleet sso test takes only NAME and USER").WithHint("--ask-password takes no value")
		}
		return forProvider(ssoTest)(env, c)
	})
}

func ssoTest(env *cmdenv.Env, c *cli.Context, api *client.Client, v *providers.View) error {
	wait, err := cmdenv.Opt.Timeout.Duration(c)
	if err != nil {
		return err
	}
	ctx, cancel := withLoginTimeout(c.Context, cmp.Or(wait, defaultLogin))
	defer cancel()

	test := testLDAP
	if v.OIDC != nil {
		test = testOIDC
	}
	r, err := test(ctx, env, c, api, v)
	if err != nil {
		return err
	}
	if v.Stopped != "" {
		r.Problems = append(r.Problems, v.Stopped)
	}

	var names []string
	if r.Lease != nil {
		names = []string{string(r.Lease.Name)}
	}
	table := func(w io.Writer) { writeLoginReport(w, r, sso.Lifetime(&v.IdentityProvider)) }
	if err := env.Print(c, cmdenv.Result{Value: r, Names: names, Table: table}); err != nil {
		return err
	}

	warnings := v.Warnings()
	for _, text := range r.Warnings {
		warnings = append(warnings, fleet.Warning{Message: text})
	}
	env.WarningLines(warnings)
	if len(r.Problems) > 0 {
		return fleet.Errorf(fleet.Other, "the login would fail: %s", strings.Join(r.Problems, "\n"))
	}
	return nil
}

func testOIDC(ctx context.Context, env *cmdenv.Env, c *cli.Context, api *client.Client, v *providers.View) (*providers.Report, error) {
	login, err := browserLogin(env, c, v.Name)
	switch {
	case err != nil:
		return nil, err
	case !env.InTTY && !opt.NoBrowser.Get(c) && !browser.Available(env.Getenv):
		login = nil
		env.Notes([]string{
			"there is no terminal or browser, so no login is tested; to get a link for one, add --no-browser",
			"only a login checks the client ID, the client secret and the redirect URL",
		})
	case c.NArg() > 1:
		env.Notes([]string{fmt.Sprintf("OIDC cannot look up a user: the result is for the user who logs in, so log in as %s", c.Args().Get(1))})
	}
	return providers.TestOIDC(ctx, api, v.Name, login)
}

func testLDAP(ctx context.Context, env *cmdenv.Env, c *cli.Context, api *client.Client, v *providers.View) (*providers.Report, error) {
	user := strings.TrimSpace(c.Args().Get(1))
	asked := opt.AskPassword.Get(c) || opt.PasswordStdin.Get(c)
	if user == "" && asked {
		return nil, cmdenv.Usagef("a password requires a USER").WithHint("fleet sso test %s USER", v.Name)
	}

	// Without a bind account, the search may have to run as the user.
	searchesAsUser := user != "" && v.LDAP.BindDN == "" && env.InTTY
	if !asked && !searchesAsUser {
		return providers.TestLDAP(ctx, api, v.Name, user, nil)
	}

	password, err := readDirectoryPassword(ctx, env, c, user)
	if err != nil {
		return nil, err
	}
	return providers.TestLDAP(ctx, api, v.Name, user, &password)
}

func writeLoginReport(w io.Writer, r *providers.Report, lifetime time.Duration) {
	rows := []string{"provider", r.Provider, "login page", r.LoginPage, "scopes", strings.Join(r.Scopes, " ")}
	for _, s := range r.Servers {
		rows = append(rows, "server", s.Server+": "+cmp.Or(s.Problem, "ok"))
	}
	if s := r.Console; s != nil {
		rows = append(rows, "console", s.Server+": "+cmp.Or(s.Problem, "ok"))
	}
	switch p := r.Person; {
	case p != nil:
		rows = append(rows, "user", p.User, "subject", p.Subject)
		if len(p.Groups) == 0 {
			rows = append(rows, "group", "none")
		}
		for _, group := range p.Groups { // one on each line, because DNs contain commas
			rows = append(rows, "group", group)
		}
	case len(r.Problems) == 0:
		rows = append(rows, "user", "none was tested")
	}
	if l := r.Lease; l != nil {
		rows = append(rows, "name", string(l.Name), "roles", strings.Join(l.Roles, " "), "lifetime", sso.FormatLifetime(lifetime))
	}
	display.WriteProperties(w, rows...)
}
