package enrollcmd

import (
	"fmt"
	"slices"

	"github.com/urfave/cli/v2"

	"fleet/node/cli/cmdenv"
	"fleet/node/cli/display"
	"fleet/node/fleet"
	"fleet/node/operator/enroll"
	"fleet/node/spec/nodeset"
	"fleet/node/system/openssh"
)

// alwaysKept is what fleet may have made on any host, but that belongs to its users.
const alwaysKept = "the accounts and home directories of people, whatever your commands, associations and patches changed, and the system log"

// UnenrollCommand returns "fleet unenroll".
func UnenrollCommand(env *cmdenv.Env) *cli.Command {
	return env.Leaf(&cli.Command{
		Name: "unenroll", Category: cmdenv.CategoryHost, ArgsUsage: "[DESTINATION...]",
		Usage: "remove fleet from hosts over ssh, or remove the whole fleet",
		Description: `List what fleet has installed on the hosts, ask, and remove it: the service, the
binary, the host's keys and data, and the firewall rule of "fleet enroll". The hosts also
leave the fleet. After a failure or an interruption, repeat the command to finish.

Destinations and logins work as for "fleet enroll". A voter is removed only with --all.

--all removes every member, the voters last, and then your credential. It reaches each
member by its name, unless a DESTINATION or the inventory leads to it.

Examples:
  fleet unenroll 'web[01-03]'
  fleet unenroll --all --dry-run
  fleet unenroll --all --inventory hosts.ini --ask-sudo

Exit codes: 0 success, 1 failed, 2 some hosts failed, 3 no quorum, 4 permission denied,
64 usage error`,
		Flags: cmdenv.Flags([]cli.Flag{
			opt.All.Define("remove the whole fleet, with its secrets, history and recordings"),
			opt.Force.Define("continue if the fleet does not respond, or with --all, if some members fail"),
			opt.Inventory.Define("Ansible inventory `FILE`, in INI or YAML", "i"),
			opt.Binary.Define("use this fleet binary `FILE` on hosts of its architecture; may be repeated (default: this binary)"),
		}, sshRunFlags(), cmdenv.YesFlag("skip the confirmation prompt"), cmdenv.OutputFlag(), cmdenv.ClientFlags(), cmdenv.TimeoutFlag()),
	}, cmdenv.AnyArgs, cmdenv.WithFormatCheck(unenrollHosts))
}

func unenrollHosts(env *cmdenv.Env, c *cli.Context) error {
	options, err := readUnenrollOptions(env, c)
	if err != nil {
		return err
	}

	progress := newProgress(env)
	options.Observer = progress
	var declined error
	options.Confirm = func(plan *enroll.Result) error {
		progress.reportProblems(plan)
		writePlan(env, plan, options)
		declined = env.ConfirmUnlessYes(c, question(plan, options))
		return declined
	}

	env.IgnoreBrokenPipe()
	result, runErr := enroll.Unenroll(c.Context, *options)
	progress.reportProblems(result)
	if result == nil || declined != nil {
		return runErr
	}

	if options.DryRun {
		writePlan(env, result, options)
	} else {
		writeKept(env, result)
	}
	if result.FleetRemoved {
		env.Say("the root key and any backups of fleet " + options.Credential.Name + " remain; delete them unless you want to restore it")
	}
	if err := printResult(env, c, result, removalSummary(result, options)); err != nil {
		return err
	}
	return exitStatus(result, runErr)
}

func readUnenrollOptions(env *cmdenv.Env, c *cli.Context) (*enroll.UnenrollOptions, error) {
	shared, err := readSharedOptions(env, c)
	if err != nil {
		return nil, err
	}
	switch {
	case len(shared.Targets) == 0 && !opt.All.Get(c):
		return nil, cmdenv.Usagef("no hosts to unenroll").WithHint("name them, as in 'web[01-20]', or use --all to remove the whole fleet")
	case opt.All.Get(c) && env.CredentialDir() == "":
		return nil, cmdenv.Usagef("cannot determine the home directory").WithHint("set HOME or XDG_CONFIG_HOME")
	}

	shared.Credential, shared.CredentialPath, shared.Client, err = env.ClientOptions(c)
	if cmdenv.IsNoCredential(err) {
		return nil, fleet.Errorf(fleet.KindOf(err), "%w", err).
			WithHint("if you have lost it, run: fleet login HOST --root-key FILE; without that key, run on each host: fleet uninstall --purge --force")
	}
	if err != nil {
		return nil, err
	}
	choice, err := env.Choose(c)
	if err != nil {
		return nil, err
	}
	settings, err := prepareLogins(env, c, shared)
	if err != nil {
		return nil, err
	}

	return &enroll.UnenrollOptions{
		Options:     *shared,
		WholeFleet:  opt.All.Get(c),
		Force:       opt.Force.Get(c),
		Credentials: env.Store(),
		Context:     choice.Name,
		TargetFor: func(name string) enroll.Target {
			target := enroll.Target{Name: name, SSH: openssh.Destination{Host: name}}
			settings.apply(&target)
			return target
		},
	}, nil
}

// writePlan lists what the removal does. It names the hosts of an item unless all have it.
func writePlan(env *cmdenv.Env, plan *enroll.Result, options *enroll.UnenrollOptions) {
	hosts := plan.In(enroll.Ready)
	if len(hosts) == 0 {
		return
	}

	env.Say("on " + nodeset.Fold(hosts) + ", this")
	writeItems(env, "stops", plan, func(host enroll.HostResult) []string { return host.AllChanges().Stops })
	writeItems(env, "removes", plan, func(host enroll.HostResult) []string { return host.AllChanges().Removes })
	if options.WholeFleet && options.Context != "" {
		writeItem(env, "removes", env.Tilde(options.CredentialPath)+" from this machine, once no member remains")
	}
	writeItems(env, "keeps", plan, func(host enroll.HostResult) []string { return host.AllChanges().Keeps })
	writeItem(env, "keeps", alwaysKept)
}

// writeKept lists what stays on the hosts that no longer have fleet.
func writeKept(env *cmdenv.Env, result *enroll.Result) {
	kept := func(host enroll.HostResult) []string { return host.AllChanges().Keeps }
	for _, group := range groupHosts(only(result, enroll.Removed, enroll.Absent), kept) {
		writeItem(env, "kept", "on "+group.hosts+": "+group.text)
	}
}

// only returns the part of a result whose hosts are in one of the states.
func only(result *enroll.Result, states ...enroll.State) *enroll.Result {
	inOtherState := func(host enroll.HostResult) bool { return !slices.Contains(states, host.State) }
	return &enroll.Result{Hosts: slices.DeleteFunc(slices.Clone(result.Hosts), inOtherState)}
}

// writeItems writes the items of the hosts that are ready.
func writeItems(env *cmdenv.Env, verb string, plan *enroll.Result, itemsOf func(enroll.HostResult) []string) {
	all := nodeset.Fold(plan.In(enroll.Ready))
	for _, group := range groupHosts(only(plan, enroll.Ready), itemsOf) {
		if group.hosts == all {
			writeItem(env, verb, group.text)
		} else {
			writeItem(env, verb, "on "+group.hosts+": "+group.text)
		}
	}
}

func writeItem(env *cmdenv.Env, verb, text string) {
	label := fmt.Sprintf("  %-9s", verb)
	fmt.Fprintln(env.Err, label+env.Wrap(len(label), display.EscapeCell(text)))
}

func question(plan *enroll.Result, options *enroll.UnenrollOptions) string {
	hosts := display.Count(len(plan.In(enroll.Ready)), "host")
	if options.WholeFleet {
		return fmt.Sprintf("Permanently remove fleet %s from %s, with its secrets, history and recordings?", options.Credential.Name, hosts)
	}
	return fmt.Sprintf("Permanently remove fleet from %s?", hosts)
}

// removalSummary returns a line such as "4 removed; fleet acme no longer exists".
func removalSummary(result *enroll.Result, options *enroll.UnenrollOptions) string {
	line := countStates(result,
		stateWord{enroll.Removed, "removed"}, stateWord{enroll.Ready, "ready to remove"}, stateWord{enroll.Absent, "without fleet"})

	switch {
	case options.DryRun:
		return line + "; nothing was changed"
	case result.FleetRemoved:
		return line + "; fleet " + options.Credential.Name + " no longer exists"
	}
	return line
}
