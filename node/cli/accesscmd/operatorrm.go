package accesscmd

// This file implements "fleet operator rm". Some things work only while their operator exists, such
// as the leases that they issued and the backup schedules that they own. These are the operator's
// dependents, which the command lists before it removes anyone.

import (
	"fmt"
	"slices"

	"github.com/urfave/cli/v2"

	"fleet/node/api/client"
	"fleet/node/cli/cmdenv"
	"fleet/node/cli/display"
	"fleet/node/fleet"
	"fleet/node/operator"
	"fleet/node/operator/access"
	"fleet/node/operator/standing"
)

func operatorRmCommand(env *cmdenv.Env) *cli.Command {
	return env.Leaf(&cli.Command{
		Name: "rm", Aliases: []string{"delete"}, ArgsUsage: "NAME...", Usage: "remove operators and revoke their keys",
		Description: `Permanently revoke the operator's key and activations. Their connections close
immediately and their sessions within 30 seconds. Commands they already sent keep
running and are listed. The last administrator cannot be removed.

Their leases end, and the grants and backup schedules they own stop working. These are
listed on stderr first, with their sessions and runs, and with the operators, keys and
definitions that they created and that remain. To keep a grant or schedule, give it a
service account as its owner, before or after. --dry-run removes nothing, and prints what
would stop to stdout; "-o json" has the rest too.

Examples:
  fleet operator rm ci
  fleet operator rm kim --dry-run
  fleet operator rm ada@laptop --yes` + cmdenv.RequestExits,
		Flags: cmdenv.Flags(cmdenv.YesFlag("skip the confirmation prompt when removing yourself"),
			[]cli.Flag{cmdenv.Opt.DryRun.Define("only list what would stop working")},
			cmdenv.OutputFlag(), cmdenv.ClientFlags(), cmdenv.TimeoutFlag()),
	}, cmdenv.MinArgs(1), OperatorRm)
}

// OperatorRm removes the operators in the arguments, after warning about what depends on them.
func OperatorRm(env *cmdenv.Env, c *cli.Context) error {
	var names []fleet.OperatorName
	for _, arg := range c.Args().Slice() {
		name, err := fleet.ParseOperatorName(arg)
		if err != nil {
			return cmdenv.Usagef("%s", err)
		}
		if !slices.Contains(names, name) {
			names = append(names, name)
		}
	}

	api, err := env.Connect(c)
	if err != nil {
		return err
	}
	defer api.Close()
	if cmdenv.Opt.DryRun.Get(c) {
		return printDependents(env, c, api, names)
	}

	// The client normally previews each change, and warns about the work that it stops. Turn that
	// off, because warnOfDependents reports the same and more.
	c.Context = client.WithReviewer(c.Context, nil)
	if err := warnOfDependents(env, c, api, names); err != nil {
		return err
	}
	if slices.Contains(names, api.Operator()) {
		question := fmt.Sprintf("Revoke your own access to fleet %s (you are %s)?", api.FleetName(), api.Operator())
		if err := env.ConfirmUnlessYes(c, question); err != nil {
			return err
		}
	}

	warnOfOpenCommands := func(name fleet.OperatorName) {
		env.WarningLines(access.OpenCommands(c.Context, api, name))
	}
	return access.Remove(c.Context, api, names, env.Say, warnOfOpenCommands)
}

// warnOfDependents warns about what removing the operators stops. It fails only without a quorum.
func warnOfDependents(env *cmdenv.Env, c *cli.Context, api *client.Client, names []fleet.OperatorName) error {
	var dependents []access.Dependent
	for _, name := range names {
		found, err := access.Dependents(c.Context, api, name)
		switch kind := fleet.KindOf(err); {
		case kind == fleet.NoQuorum:
			return err
		case kind == fleet.NotFound || kind == fleet.Denied:
			// The removal request reports these itself.
		case err != nil:
			env.WarningLines([]fleet.Warning{{Message: fmt.Sprintf("cannot list what depends on %s: %v", name, err)}})
		}

		// Other errors must not prevent a revocation, so continue with whatever was found.
		env.WarningLines(operator.Map(found, access.Dependent.Warning))
		dependents = append(dependents, found...)
	}

	// Commands are listed after the removal.
	effects := otherEffects(env, c, api, names, dependents)
	effects = slices.DeleteFunc(effects, func(one fleet.Consequence) bool { return one.Type == "command" })
	env.WarningLines(standing.SideEffects(effects))
	return nil
}

// otherEffects returns the consequences of removing operators, apart from their dependents.
func otherEffects(env *cmdenv.Env, c *cli.Context, api *client.Client, names []fleet.OperatorName,
	dependents []access.Dependent) []fleet.Consequence {
	listed := operator.Map(dependents, func(d access.Dependent) fleet.Dependent { return d.Dependent })
	all, err := standing.IndirectEffects(c.Context, api, names, listed)
	if err != nil {
		env.WarningLines([]fleet.Warning{{Message: "cannot check what else this change stops: " + err.Error()}})
	}
	return all
}

// printDependents lists what would stop working if the operators were removed.
func printDependents(env *cmdenv.Env, c *cli.Context, api *client.Client, names []fleet.OperatorName) error {
	all := []access.Dependent{}
	for _, name := range names {
		if err := access.CheckNotALease(c.Context, api, name); err != nil {
			env.WarningLines([]fleet.Warning{{Message: err.Error(), Remedy: fleet.HintOf(err)}})
		}
		found, err := access.Dependents(c.Context, api, name)
		if err != nil {
			return err
		}
		all = append(all, found...)
	}
	others := otherEffects(env, c, api, names, all)

	t := display.NewTable("OPERATOR", "TYPE", "NAME", "ACTION")
	for _, d := range all {
		t.Add(string(d.Operator), d.Type, d.Name, d.Remedy)
	}
	err := env.Print(c, cmdenv.Result{
		Value: map[string]any{"Dependents": all, "Consequences": others},
		Names: operator.Map(all, func(d access.Dependent) string { return d.Name }),
		Table: t.Write,
	})
	env.WarningLines(standing.SideEffects(others))
	return err
}
