package logincmd

import (
	"fmt"
	"io"
	"slices"
	"strings"

	"github.com/urfave/cli/v2"

	"fleet/node/cli/cmdenv"
	"fleet/node/cli/display"
	"fleet/node/fleet"
	"fleet/node/identity"
	"fleet/node/operator/credentials"
)

// ContextCommand returns "fleet context".
func ContextCommand(env *cmdenv.Env) *cli.Command {
	env.Offer(func(*cmdenv.Completer, string) cmdenv.Completion {
		names, _ := env.Store().Contexts() //nolint:errcheck // completion prints no errors
		return cmdenv.Choices(names...)
	}, "CONTEXT", "--context", "context NAME", "logout NAME")
	return &cli.Command{
		Name: "context", Aliases: []string{"contexts"}, Category: cmdenv.CategoryMe, Usage: "manage the credentials stored on this machine",
		Subcommands: []*cli.Command{
			env.Leaf(&cli.Command{
				Name: "ls", Aliases: []string{"list"}, Usage: "list contexts; * marks the current one",
				Description: `List the credentials in ~/.config/fleet. No host is contacted.

Example:
  fleet context ls

Exit codes: 0 success, 1 failed, 64 usage error`,
				Flags: cmdenv.OutputFlag(),
			}, cmdenv.NoArgs, cmdenv.WithFormatCheck(contextLs)),
			env.Leaf(&cli.Command{
				Name: "show", Aliases: []string{"get"}, ArgsUsage: "[NAME]", Usage: "show a context, or the current one and why it is selected",
				Description: `Show a context. The current one is selected by --credential or --context, then
FLEET_CREDENTIAL or FLEET_CONTEXT, then "fleet context use". If there is only one
context, it is the default.

Example:
  fleet context show

Exit codes: 0 success, 1 failed, 4 no credential, 64 usage error`,
				Flags: cmdenv.Flags(cmdenv.OutputFlag(), cmdenv.ContextFlags()),
			}, cmdenv.OptionalArg, cmdenv.WithFormatCheck(contextShow)),
			env.Leaf(&cli.Command{
				Name: "use", ArgsUsage: "NAME", Usage: "set the current context",
				Description: `Example:
  fleet context use acme

Exit codes: 0 success, 1 context not found, 64 usage error`,
			}, cmdenv.OneArg, contextUse),
			passphraseCommand(env),
			env.Leaf(&cli.Command{
				Name: "rm", Aliases: []string{"delete"}, ArgsUsage: "NAME...", Usage: "delete contexts and their credentials",
				Description: `Delete credentials from this machine, as "fleet logout" does. The fleet still accepts
their keys, except those of logins from single sign-on, which are revoked.

Example:
  fleet context rm acme

Exit codes: 0 success, 1 failed, 64 usage error`,
				Flags: cmdenv.YesFlag("skip the confirmation prompt"),
			}, cmdenv.MinArgs(1), contextRm),
		},
	}
}

type contextsResult struct {
	Contexts []credentials.View `json:"Contexts"`
}

func contextLs(env *cmdenv.Env, c *cli.Context) error {
	names, err := env.Store().Contexts()
	if err != nil {
		return err
	}

	// The list is useful even if no context is current, so chooseErr is not returned.
	current, chooseErr := env.Choose(c)
	r := contextsResult{Contexts: []credentials.View{}}
	for _, name := range names {
		v := credentials.Choice{Name: name, Path: env.Store().Path(name)}.View()
		if chooseErr == nil && current.Path == v.File {
			v.Current = true
			v.Reason = current.Reason
		}
		r.Contexts = append(r.Contexts, v)
	}

	if len(names) == 0 {
		dir := cmdenv.FirstOf(env.Tilde(env.CredentialDir()), "~/.config/fleet")
		fmt.Fprintf(env.Err, "no credentials in %s; create one with: fleet login HOST\n", dir)
	}
	if chooseErr == nil && current.Name == "" { // the credential in use is not a stored context
		fmt.Fprintf(env.Err, "using %s, selected by %s\n", display.EscapeCell(cmdenv.FirstOf(current.Path, "an inline key")), current.Reason)
	}

	return env.Print(c, cmdenv.Result{Value: r, Names: names, Table: func(w io.Writer) {
		t := display.NewTable("", "NAME", "FLEET", "OPERATOR", "KEY", "ADDRESSES")
		for _, v := range r.Contexts {
			mark := " "
			if v.Current {
				mark = "*"
			}
			if v.Problem != "" {
				t.Add(mark, v.Name, "", "", "", "cannot be used: "+v.Problem)
				continue
			}
			t.Add(mark, v.Name, v.FleetName+" "+string(v.FleetId)[:8], string(v.Operator), v.KeyId, strings.Join(v.Addresses, " "))
		}
		t.Write(w)
	}})
}

// contextToShow returns the context that the argument names, or else the current one. Its Reason
// is set only if it is the current one.
func contextToShow(env *cmdenv.Env, c *cli.Context) (credentials.Choice, error) {
	current, currentErr := env.Choose(c)
	name := c.Args().First()
	if name == "" {
		if currentErr != nil {
			return current, env.NameFleet(c, currentErr)
		}
		return current, nil
	}

	if err := env.Store().Check(name); err != nil {
		return credentials.Choice{}, err
	}
	path := env.Store().Path(name)
	if currentErr == nil && current.Path == path {
		return current, nil
	}
	return credentials.Choice{Path: path, Name: name}, nil
}

func contextShow(env *cmdenv.Env, c *cli.Context) error {
	which, err := contextToShow(env, c)
	if err != nil {
		return err
	}

	v := which.View()
	v.Current = which.Reason != ""
	v.Reason = which.Reason
	if v.Problem != "" {
		// The view has the problem only as text, so read the credential again for the error.
		_, err := which.Read()
		return err
	}

	return env.Print(c, cmdenv.Result{Value: v, Names: []string{cmdenv.FirstOf(v.Name, v.File, v.FleetName)}, Table: func(w io.Writer) {
		display.WriteProperties(w,
			"context", v.Name,
			"used", v.Reason,
			"fleet", v.FleetName+"  "+string(v.FleetId),
			"operator", string(v.Operator),
			"key", v.KeyId,
			"public key", v.PublicKey,
			"protection", strings.TrimSpace(string(v.Protection)+"  "+v.SSHKey),
			"file", env.Tilde(v.File),
			"addresses", strings.Join(v.Addresses, " "),
			"floor", v.TrustFloor)
	}})
}

func contextUse(env *cmdenv.Env, c *cli.Context) error {
	name := c.Args().First()
	if err := env.Store().Use(name); err != nil {
		return err
	}
	fmt.Fprintf(env.Err, "switched to context %s\n", name)
	warnOverride(env)
	return nil
}

// contextRm deletes credentials, and also the fleet details that are saved for the next single sign-on.
func contextRm(env *cmdenv.Env, c *cli.Context) error {
	names := c.Args().Slice()
	if err := deleteCredentials(env, c, names...); err != nil {
		return err
	}
	for _, name := range names {
		if err := env.Store().Forget(name); err != nil {
			return err
		}
	}
	return nil
}

// deleteCredentials deletes the credentials of the named contexts from this machine. There are two
// kinds: an operator's key, which the fleet still accepts afterwards, and a login from single
// sign-on, which is also revoked. All names are checked before anything is deleted.
func deleteCredentials(env *cmdenv.Env, c *cli.Context, args ...string) error {
	var keys, logins []string
	for _, name := range args {
		switch err := env.Store().Check(name); {
		case fleet.KindOf(err) == fleet.NotFound && env.Store().Deleted(name):
			env.Say("nothing to do: " + name + " was already deleted")
		case err != nil:
			return err
		case env.Store().IsLogin(name):
			logins = append(logins, name)
		case !slices.Contains(keys, name):
			keys = append(keys, name)
		}
	}

	if err := deleteKeys(env, c, keys); err != nil {
		return err
	}
	slices.Sort(logins)
	for _, name := range slices.Compact(logins) {
		if err := endLogin(env, c, name); err != nil {
			return err
		}
	}
	return nil
}

// deleteKeys deletes contexts that cannot be restored by logging in again.
func deleteKeys(env *cmdenv.Env, c *cli.Context, names []string) error {
	if len(names) == 0 {
		return nil
	}
	question := fmt.Sprintf("Delete the key for %s? It cannot be recovered unless you have a copy.", strings.Join(names, ", "))
	if err := env.ConfirmUnlessYes(c, question); err != nil {
		return err
	}

	for _, name := range names {
		// The credential is read only for the message. A damaged one must still be deleted.
		path := env.Store().Path(name)
		cred, loadErr := identity.LoadCredential(path)
		if err := env.Store().Delete(name); err != nil {
			return err
		}
		if loadErr != nil {
			fmt.Fprintf(env.Err, "%s deleted\n", env.Tilde(path))
			continue
		}
		env.Tellf("%s deleted. Fleet %s still accepts the key of operator %s; revoke it with: fleet operator rm %s\n",
			env.Tilde(path), cred.Name, cred.Operator, cred.Operator)
	}
	return nil
}

// warnOverride warns about variables that take precedence over the current context.
func warnOverride(env *cmdenv.Env) {
	for _, variable := range []string{"FLEET_CREDENTIAL", "FLEET_CONTEXT"} {
		if env.Getenv(variable) != "" {
			env.WarningLines([]fleet.Warning{{Message: variable + " is set and takes precedence", Remedy: "unset " + variable}})
		}
	}
}
