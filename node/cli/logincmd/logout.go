package logincmd

import (
	"github.com/urfave/cli/v2"

	"fleet/node/cli/cmdenv"
)

// This file implements "fleet logout", which deletes a context: a named credential on this machine.

// LogoutCommand returns "fleet logout".
func LogoutCommand(env *cmdenv.Env) *cli.Command {
	contextFlag := cmdenv.ContextFlags()[1:] // without --credential, because logout deletes only stored contexts
	return env.Leaf(&cli.Command{
		Name: "logout", Category: cmdenv.CategoryMe, ArgsUsage: "[NAME]", Usage: "delete a credential from this machine",
		Description: `Delete the credential of context NAME (see "fleet context ls"), by default the
current one. The fleet accepts the key until you run "fleet operator rm".

A login from single sign-on is also revoked, with the logins that it replaced and the
leases that were approved for them, and asks only if that can stop a run or a job. Your
sessions are hung up, and the background jobs of your personal account are killed. The
fleet's address is kept for the next "fleet login --sso"; "fleet context rm" deletes that too.

Example:
  fleet logout acme

Exit codes: 0 success, 1 failed, 4 no credential, 64 usage error`,
		Flags: cmdenv.Flags(cmdenv.YesFlag("skip the confirmation prompt"), contextFlag),
	}, cmdenv.OptionalArg, logout)
}

func logout(env *cmdenv.Env, c *cli.Context) error {
	if name := c.Args().First(); name != "" {
		return deleteCredentials(env, c, name)
	}

	// Logging out twice is not an error. This does not hide a mistyped --context, which fails with
	// a different error than having no credential at all.
	const anyContext = "*"
	which, err := env.Choose(c)
	if cmdenv.IsNoCredential(err) && env.Store().Deleted(anyContext) {
		env.Say("nothing to do: the credential was already deleted")
		return nil
	}
	if err != nil {
		return env.NameFleet(c, err)
	}

	if which.Name == "" {
		selected := "the file " + which.Path
		if which.Path == "" {
			selected = "an inline key"
		}
		return cmdenv.Usagef("%s selects %s, but logout deletes only credentials in ~/.config/fleet", which.Reason, selected).
			WithHint("run fleet logout NAME; list the names with: fleet context ls")
	}
	return deleteCredentials(env, c, which.Name)
}
