package cli

import (
	"fmt"
	"io"
	"slices"
	"strings"

	"github.com/urfave/cli/v2"

	"fleet/node/fleet"
	"fleet/node/identity"
	"fleet/node/operator/credentials"
)

// choose finds the operator's credential: what a flag says, else the
// environment, else the current context, else the only one.
func (e *env) choose(c *cli.Context) (credentials.Choice, error) {
	return e.chooseNamed(c.String("credential"), c.String("context"))
}

// chooseNamed is choose for given values of --credential and --context.
func (e *env) chooseNamed(path, name string) (credentials.Choice, error) {
	reason := "--credential"
	if path != "" && name != "" {
		return credentials.Choice{}, usagef("--credential cannot be used with --context: both select a credential")
	}
	if path == "" && name == "" {
		path, name, reason = e.getenv("FLEET_CREDENTIAL"), e.getenv("FLEET_CONTEXT"), "FLEET_CREDENTIAL"
		if path == "" {
			reason = "FLEET_CONTEXT"
		}
	} else if path == "" {
		reason = "--context"
	}
	isKey := strings.HasPrefix(strings.TrimSpace(path), "{") // what CI systems keep as secrets are values, not files
	switch {
	case isKey && reason == "--credential":
		return credentials.Choice{}, usagef("--credential takes a file name, not the key itself, which other users can see in the process list").
			WithHint("FLEET_CREDENTIAL accepts either a file name or the key")
	case isKey:
		return credentials.Choice{Text: path, Reason: reason}, nil
	case path != "":
		return credentials.File(path, reason)
	}
	return e.store().Choose(name, reason)
}

// credential loads the operator's key. path is "" when it came without a file.
func (e *env) credential(c *cli.Context) (_ identity.Credential, path string, _ error) {
	which, err := e.choose(c)
	if err != nil {
		return identity.Credential{}, "", err
	}
	cred, err := which.Load()
	return cred, which.Path, err
}

func (e *env) contextCommand() *cli.Command {
	e.offer(func(*completer, string) completion {
		names, _ := e.store().Contexts() //nolint:errcheck // completion prints no errors
		return choices(names...)
	}, "CONTEXT", "--context", "context NAME", "logout NAME")
	return &cli.Command{
		Name: "context", Aliases: []string{"contexts"}, Category: categoryMe, Usage: "manage the credentials stored on this machine",
		Subcommands: []*cli.Command{
			leaf(&cli.Command{
				Name: "ls", Aliases: []string{"list"}, Usage: "list contexts; * marks the current one",
				Description: `List the credentials in ~/.config/fleet. No host is contacted.

Example:
  fleet context ls

Exit codes: 0 success, 1 failed, 64 usage error`,
				Flags: outputFlag(),
			}, 0, 0, formChecked(e.contextLs)),
			leaf(&cli.Command{
				Name: "show", Aliases: []string{"get"}, ArgsUsage: "[NAME]", Usage: "show a context, or the current one and why it is selected",
				Description: `Show a context. The current one is selected by --credential or --context, then
FLEET_CREDENTIAL or FLEET_CONTEXT, then "fleet context use". If there is only one
context, it is the default.

Example:
  fleet context show

Exit codes: 0 success, 1 failed, 4 no credential, 64 usage error`,
				Flags: flags(outputFlag(), contextFlags()),
			}, 0, 1, formChecked(e.contextShow)),
			leaf(&cli.Command{
				Name: "use", ArgsUsage: "NAME", Usage: "set the current context",
				Description: `Example:
  fleet context use acme

Exit codes: 0 success, 1 context not found, 64 usage error`,
			}, 1, 1, e.contextUse),
			leaf(&cli.Command{
				Name: "rm", Aliases: []string{"delete"}, ArgsUsage: "NAME...", Usage: "delete contexts and their credentials",
				Description: `Delete credentials from this machine, as "fleet logout" does. The fleet still accepts
their keys, except those of logins from single sign-on, which are revoked.

Example:
  fleet context rm acme

Exit codes: 0 success, 1 failed, 64 usage error`,
				Flags: yesFlag("skip the confirmation prompt"),
			}, 1, -1, func(c *cli.Context) error { return e.forget(c, true, c.Args().Slice()...) }),
		},
	}
}

func yesFlag(usage string) []cli.Flag {
	return []cli.Flag{&cli.BoolFlag{Name: "yes", Aliases: []string{"y"}, Usage: usage}}
}

type contextsResult struct {
	Contexts []credentials.View `json:"Contexts"`
}

func (e *env) contextLs(c *cli.Context) error {
	names, err := e.store().Contexts()
	if err != nil {
		return err
	}
	which, chooseErr := e.choose(c)
	r := contextsResult{Contexts: []credentials.View{}}
	for _, name := range names {
		v := credentials.Choice{Name: name, Path: e.store().Path(name)}.View()
		if chooseErr == nil && which.Path == v.File {
			v.Current, v.Reason = true, which.Reason
		}
		r.Contexts = append(r.Contexts, v)
	}
	if len(names) == 0 {
		fmt.Fprintf(e.err, "no credentials in %s; create one with: fleet login HOST\n", firstOf(e.tilde(e.credentialDir()), "~/.config/fleet"))
	}
	if chooseErr == nil && which.Name == "" {
		fmt.Fprintf(e.err, "using %s, selected by %s\n", escapeCell(firstOf(which.Path, "an inline key")), which.Reason)
	}
	return e.print(c, result{value: r, names: names, table: func(w io.Writer) {
		t := newTable("", "NAME", "FLEET", "OPERATOR", "KEY", "ADDRESSES")
		for _, v := range r.Contexts {
			mark := " "
			if v.Current {
				mark = "*"
			}
			if v.Problem != "" {
				t.add(mark, v.Name, "", "", "", "cannot be used: "+v.Problem)
				continue
			}
			t.add(mark, v.Name, v.FleetName+" "+string(v.FleetId)[:8], string(v.Operator), v.KeyId, strings.Join(v.Addresses, " "))
		}
		t.write(w)
	}})
}

func (e *env) contextShow(c *cli.Context) error {
	which, err := e.choose(c)
	if name := c.Args().First(); name != "" {
		if err := e.store().Check(name); err != nil {
			return err
		}
		path := e.store().Path(name)
		if err != nil || which.Path != path {
			which = credentials.Choice{Path: path, Name: name}
		}
	} else if err != nil {
		return e.nameFleet(c, err)
	}
	v := which.View()
	v.Current, v.Reason = which.Reason != "", which.Reason
	if v.Problem != "" {
		_, err := which.Read()
		return err
	}
	return e.print(c, result{value: v, names: []string{firstOf(v.Name, v.File, v.FleetName)}, table: func(w io.Writer) {
		properties(w, "context", v.Name, "used", v.Reason, "fleet", v.FleetName+"  "+string(v.FleetId), "operator", string(v.Operator),
			"key", v.KeyId, "public key", v.PublicKey, "file", e.tilde(v.File), "addresses", strings.Join(v.Addresses, " "))
	}})
}

func (e *env) contextUse(c *cli.Context) error {
	name := c.Args().First()
	if err := e.store().Use(name); err != nil {
		return err
	}
	fmt.Fprintf(e.err, "switched to context %s\n", name)
	e.warnOverride()
	return nil
}

// forget deletes the credentials of contexts from this machine. With entirely, the next
// single sign-on does not remember their fleets.
func (e *env) forget(c *cli.Context, entirely bool, args ...string) error {
	var names, logins []string
	for _, name := range args {
		switch err := e.store().Check(name); {
		case fleet.KindOf(err) == fleet.NotFound && e.store().Deleted(name):
			e.say("nothing to do: " + name + " was already deleted")
		case err != nil:
			return err
		case e.store().IsLogin(name):
			logins = append(logins, name)
		case !slices.Contains(names, name):
			names = append(names, name)
		}
	}
	if err := e.deleteKeys(c, names); err != nil {
		return err
	}
	for _, name := range slices.Compact(slices.Sorted(slices.Values(logins))) {
		if err := e.endLogin(c, name); err != nil {
			return err
		}
	}
	for _, name := range args {
		if entirely {
			if err := e.store().Forget(name); err != nil {
				return err
			}
		}
	}
	return nil
}

// deleteKeys deletes contexts that cannot be restored by logging in again.
func (e *env) deleteKeys(c *cli.Context, names []string) error {
	if len(names) == 0 {
		return nil
	}
	if err := e.confirmUnlessYes(c, fmt.Sprintf("Delete the key for %s? It cannot be recovered unless you have a copy.", strings.Join(names, ", "))); err != nil {
		return err
	}
	for _, name := range names {
		path := e.store().Path(name)
		cred, loadErr := identity.LoadCredential(path)
		if err := e.store().Delete(name); err != nil {
			return err
		}
		if loadErr != nil {
			fmt.Fprintf(e.err, "%s deleted\n", e.tilde(path))
			continue
		}
		fmt.Fprintf(e.err, "%s deleted. Fleet %s still accepts the key of operator %s; revoke it with: fleet operator rm %s\n",
			e.tilde(path), cred.Name, cred.Operator, cred.Operator)
	}
	return nil
}

// warnOverride warns about variables that take precedence over the current context.
func (e *env) warnOverride() {
	for _, variable := range []string{"FLEET_CREDENTIAL", "FLEET_CONTEXT"} {
		if e.getenv(variable) != "" {
			e.warningLines([]fleet.Warning{{Message: variable + " is set and takes precedence", Remedy: "unset " + variable}})
		}
	}
}
