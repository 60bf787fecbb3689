package agentcmd

import (
	"fmt"
	"os"
	"slices"

	"github.com/urfave/cli/v2"

	"fleet/node/cli/cmdenv"
	"fleet/node/cli/display"
	"fleet/node/cli/hostconfig"
	"fleet/node/feature/personalaccounts"
	"fleet/node/fleet"
	"fleet/node/operator"
	"fleet/node/operator/setup"
	"fleet/node/system/config"
	"fleet/node/system/service"
)

// UninstallCommand returns "fleet uninstall".
func UninstallCommand(env *cmdenv.Env) *cli.Command {
	return env.Leaf(&cli.Command{
		Name: "uninstall", Category: cmdenv.CategoryHost, Usage: "remove the service from this host, and with --purge its data",
		Description: `List what will be removed, ask for confirmation, and remove it. Without --purge, the
host keeps its identity and "fleet agent --service" restores the service. Files from
a package are left to the package manager. Operator credentials and the binary you
copied to /usr/local/bin are kept, even with --purge. If an upgrade replaced that
binary with a link, it becomes a copy of the current binary. Your own files in
the data directory, and file systems mounted below it, are always kept.

Run "fleet leave" first, or the host stays registered until "fleet node rm NAME".
Skip both on a clone, or if this host was restored on another machine: they would
remove that machine. To do both from your own machine, use "fleet unenroll".

Example:
  fleet uninstall
  fleet uninstall --purge --yes

Exit codes: 0 success, 1 failed, 4 not root, 64 usage error`,
		Flags: []cli.Flag{
			opt.Purge.Define("also remove the configuration and fleet's files in the data directory, including this host's keys"),
			cmdenv.Opt.Yes.Define("skip the confirmation prompt", "y"),
			opt.Force.Define("uninstall even if this host is a voter, leaving one fewer reachable voter"),
			hostconfig.Opt.Config.Define("host configuration `FILE` (default: the one the service uses)"),
		},
	}, cmdenv.NoArgs, uninstall)
}

func uninstall(env *cmdenv.Env, c *cli.Context) error {
	manager, err := env.Manager()
	if err != nil {
		if !opt.Purge.Get(c) {
			return err // there is no service to remove
		}
		manager = nil
	}

	sources := config.Sources{
		File:         cmdenv.FirstOf(hostconfig.Opt.Config.Get(c), env.Getenv("FLEET_CONFIG")),
		FileRequired: hostconfig.Opt.Config.Get(c) != "",
		Getenv:       env.Getenv,
	}
	r, err := setup.PlanRemoval(c.Context, manager, sources, opt.Purge.Get(c))
	if err != nil {
		return err
	}
	hasFiles := len(r.Paths) > 0 || r.Data != "" || r.Config != "" || r.Record != ""
	if !hasFiles && !r.Status.Running && r.Commands == 0 {
		fmt.Fprintln(env.Err, "nothing to remove")
		return nil
	}
	if err := r.Check(c.Context, opt.Force.Get(c)); err != nil {
		return err
	}

	listRemoval(env, r)
	if accounts := personalaccounts.InUse(); len(accounts) > 0 {
		env.WarningLines([]fleet.Warning{{Message: "uninstalling kills the sessions and background jobs of " + operator.Some(accounts)}})
	}
	if err := env.ConfirmUnlessYes(c, "Uninstall?"); err != nil {
		return err
	}
	finished := env.WhileWaiting(c, "waiting for the agent and its commands to stop")
	err = r.Apply(c.Context)
	finished()
	if err != nil {
		return err
	}
	if err := personalaccounts.EndAll(c.Context); err != nil {
		return err
	}

	fmt.Fprintln(env.Out, "removed")
	if len(r.Mounted) > 0 {
		env.WarningLines([]fleet.Warning{{
			Message: fmt.Sprintf("fleet deletes nothing on another mount, so these remain in %s: %s", r.Data, operator.Some(r.Mounted)),
			Remedy:  "check what is mounted there, and delete fleet's files yourself",
		}})
	}

	adviseDeregistration(env, r)
	return nil
}

// adviseDeregistration explains whether to remove the uninstalled host from its fleet.
func adviseDeregistration(env *cmdenv.Env, r *setup.Removal) {
	if r.Host == nil || r.Left || r.Moved {
		return
	}
	name := display.EscapeCell(r.Host.NodeName)
	if r.Superseded {
		env.Tellf("%s now runs on another machine, so keep it registered; to reuse this one: fleet join --node-name NAME\n", name)
		return
	}
	if r.Voter && r.Others == 0 {
		return // without a remaining voter, there is no registration to remove
	}

	// Suggest the ID, because another host may have taken the name.
	env.Tellf("%s is still registered in fleet %s; remove it from another host with: fleet node rm %s\n",
		name, display.EscapeCell(r.Host.Name), r.Host.Node)
	if r.Voter {
		// A voter that has stayed off cannot know about a restore.
		env.Tellf("skip that if you restored %s on another machine, which has the same ID\n", name)
	}
}

func listRemoval(env *cmdenv.Env, r *setup.Removal) {
	if r.Status.Running {
		env.Tellf("stops    the service, %s; commands running on this host are killed\n", r.Status.State)
	} else if r.Commands > 0 {
		fmt.Fprintf(env.Err, "stops    %s still running on this host\n", display.Count(r.Commands, "command"))
	}

	for _, p := range r.Paths {
		fmt.Fprintf(env.Err, "removes  %s\n", p)
	}
	if r.Data != "" {
		env.Tellf("removes  fleet's files in %s: this host's keys, journal, command output and copy of the fleet state\n", r.Data)
	}
	for _, p := range r.Holds {
		env.Tellf("removes  %s, which holds back the versions that fleet patch undo reverted\n", p)
	}
	if len(r.Kept) > 0 {
		fmt.Fprintf(env.Err, "keeps    the other files in %s: %s\n", r.Data, display.EscapeCell(operator.Some(r.Kept)))
	}
	if r.Config != "" {
		fmt.Fprintf(env.Err, "removes  %s\n", r.Config)
	}
	if r.Record != "" {
		fmt.Fprintf(env.Err, "removes  %s\n", r.Record)
	}

	for _, rule := range r.FirewallRules() {
		env.Tellf("keeps    a firewall rule of fleet enroll; remove it with: %s\n", rule.RemoveCommand())
	}
	if r.Status.Packaged {
		env.Tellf("keeps    the binary and the service file, which belong to a package\n")
	}
	if r.Data == "" && r.Host != nil {
		env.Tellf("keeps    the data directory and the configuration (--purge removes them)\n")
	}
	if r.Manager != nil {
		fmt.Fprintln(env.Err, "keeps    the service's entries in the system log")
	}
	if names, _ := env.Store().Contexts(); len(names) > 0 { // an unreadable directory is no reason to fail
		fmt.Fprintf(env.Err, "keeps    your operator credentials in %s, which stay valid\n", env.CredentialDir())
	}

	if removesOnlyProgram(r) { // several remedies continue with "fleet join"
		env.Notes([]string{"this removes the only fleet program here; to join again, use fleet enroll from your machine, " +
			"or first run: cp " + service.ProgramPath + " /usr/local/bin"})
	}
	env.WarningLines(r.Warnings)
	if r.Status.Installed && service.HasConsole() {
		env.WarningLines([]fleet.Warning{{
			Message: "the shared console on this host keeps running and accepting logins",
			Remedy:  "to remove it, first run: fleet console --uninstall",
		}})
	}
	if r.Voter {
		fmt.Fprintf(env.Err, "%s  %s is a voter: %d of %d voters will remain\n",
			env.Paint(env.ErrTTY, cmdenv.Yellow, "WARNING"), display.EscapeCell(r.Host.NodeName), r.Others, r.Others+1)
	}
}

// removesOnlyProgram reports whether this process runs the binary that is removed, and no usual copy remains.
func removesOnlyProgram(r *setup.Removal) bool {
	exists := func(path string) bool {
		_, err := os.Lstat(path)
		return err == nil
	}
	running, err := os.Executable()
	return err == nil && running == service.ProgramPath && slices.Contains(r.Paths, running) && !slices.ContainsFunc(service.LocalBinaries, exists)
}
