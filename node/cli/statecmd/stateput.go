package statecmd

import (
	"cmp"
	"fmt"

	"github.com/urfave/cli/v2"

	"fleet/node/api/client"
	"fleet/node/cli/cmdenv"
	"fleet/node/cli/defverbs"
	"fleet/node/cli/display"
	"fleet/node/cli/staterollout"
	"fleet/node/cli/taskflags"
	"fleet/node/fleet"
	"fleet/node/operator/associations"
	"fleet/node/operator/definitions"
	"fleet/node/spec/association"
	"fleet/node/spec/folder"
	"fleet/node/spec/nodeset"
	"fleet/node/spec/window"
)

// An association is a desired state that hosts apply on their own schedule. "fleet state put" reads
// one from a file or from flags (see stateflags.go), checks it for mistakes, and stores it as a new
// version. The voters then roll that version out, and the command waits for the result.

func statePutCommand(env *cmdenv.Env) *cli.Command {
	putFlags := []cli.Flag{
		taskflags.Opt.File.Define("read the association from the YAML or JSON `FILE` (- for stdin); NAME is then optional", "f"),
		opt.Paused.Define("also pause the association, so that nothing is rolled out"),
		opt.Strict.Define(defverbs.StrictUsage),
	}

	return env.Leaf(&cli.Command{
		Name: "put", ArgsUsage: "NAME [-- PROGRAM [ARGUMENT...]]", Usage: "create or replace an association, and roll it out",
		Description: `Stores an association: a document, command or patch scan that the selected hosts apply on
their own schedule, even without a quorum. Hosts that match later apply it too. A script
reports a correction by printing a line that starts with "changed: ".

A change goes to one canary, then to 10% of the hosts at a time, and becomes active unless
the canary or more than 10% of the hosts fail. Until then, hosts keep the previous version.
The command waits for this rollout, which continues if you press Ctrl-C. Putting the same
association again stores no version, but repeats a rollout that did not pass.

--schedule takes rate(N minutes|hours|days), cron(MINUTE HOUR DAY MONTH WEEKDAY YEAR),
boot or once. --owner alone changes only the owner, whose permissions it runs with.
Labels are evaluated continuously. Host names, patterns, saved targets and document
versions are resolved now.

` + defverbs.EditHelp + `

--before, --after and --health run as root, on a host that needs a change. A rollout also
runs them on a host that has not passed them yet. With any of them, hosts with the same
"cluster" label change one at a time, and --max-errors defaults to 0.

With --mode ssm, a change has no canary, and becomes active even if it fails. A failure is
tried again at the next scheduled time. --concurrency and --max-errors default to 100%, and
also limit scheduled runs, which then need a quorum. --runbook implies this mode.

An association that installs patches needs --schedule. The voters start each installation,
with the safeguards of a maintenance window.

Likely mistakes are printed as warnings. With --strict, nothing is stored and the exit
code is 1. If a step could change hosts despite --check, the association is paused.

Examples:
  fleet state put no-telnet --label role=web --schedule 'rate(30 minutes)' --document Fleet-Port Port=23 State=closed
  fleet state put motd --all --document Fleet-File Path=/etc/motd --param-from Content=motd.txt
  fleet state put scan --all --schedule 'cron(0 3 ? * * *)' --timezone Europe/Berlin --patch-scan
  fleet state put patch --all --schedule 'cron(0 2 ? * SUN *)' --only-at-schedule --document AWS-RunPatchBaseline Operation=Install
  fleet state put warm-cache --label role=web --schedule boot -- /opt/app/warm-cache
  fleet state put shop --label role=app --document shop --before drain.sh --after undrain.sh --health check.sh
  fleet state put rotate --label role=db --schedule 'rate(7 days)' --runbook rotate-keys --each InstanceId
  fleet state put no-telnet Port=2323 --merge
  fleet state put --file no-telnet.yaml` + rolloutExits,
		Flags: cmdenv.Flags(stateFlags(), putFlags, defverbs.EditFlags(), cmdenv.OwnerFlag(), followFlags(),
			cmdenv.OutputFlag(), cmdenv.ClientFlags()),
	}, cmdenv.AnyArgs, statePut)
}

// readAssociation reads an association from a file or from flags.
func readAssociation(env *cmdenv.Env, c *cli.Context) (in defverbs.PutInput[fleet.Association], _ error) {
	line, err := taskflags.ReadPutLine(c, "association", stateFlags())
	if err != nil {
		return in, err
	}
	if line.Path != "" {
		return defverbs.ReadPutFile(env, c, line, parseAssociationFile)
	}

	in.Name = line.Name
	if line.OwnerOnly {
		// There is no content, and no flag to attribute an error to.
		in.Explain = func(err error) error { return err }
		return in, nil
	}

	flags, err := readStateFlags(env, c, line)
	if err != nil {
		return in, err
	}
	return defverbs.FromFlags(c, line.Name, flags.apply, taskflags.AttributeToFlag)
}

func parseAssociationFile(content []byte) (in defverbs.PutInput[fleet.Association], _ error) {
	f, err := folder.ParseAssociationFile(content)
	if err != nil {
		return in, err
	}
	if f.Destinations != nil {
		return in, folder.ErrDestinations
	}
	return defverbs.PutInput[fleet.Association]{
		Name:    f.Name,
		Content: &f.Association,
		Explain: f.Locate,
		Owner:   fleet.OperatorName(f.Owner),
		Paused:  f.Paused,
	}, nil
}

func statePut(env *cmdenv.Env, c *cli.Context) error {
	in, err := readAssociation(env, c)
	if err != nil {
		return err
	}
	owner, err := cmdenv.OwnerOption(c)
	if err != nil {
		return err
	}
	owner = cmp.Or(owner, in.Owner)
	if err := window.CheckName(in.Name); err != nil {
		return err
	}

	return env.WithClient(c, func(api *client.Client) error {
		a, err := in.Result(env, c, api, fleet.AssociationType, association.Parse, func(a *fleet.Association) error {
			return completeAssociation(env, c, api, in.Name, a)
		})
		if err == nil && a == nil { // only the owner changes
			a, err = associations.Content(c.Context, api, in.Name)
		}
		if err != nil {
			return in.Explain(err)
		}

		draft, err := lintAssociation(env, c, api, in.Name, a, in.File)
		if err != nil {
			return err
		}

		// An association that could change hosts despite --check must not be rolled out.
		pause := opt.Paused.Get(c) || in.Paused || len(draft.UnsafeCheck()) > 0
		env.WarningLines(draft.Leftovers())
		impact := associations.ImpactOf(c.Context, api, in.Name, a, owner)
		if err := confirmImpact(env, c, in.Name, impact, pause); err != nil {
			return err
		}

		done, err := associations.Put(c.Context, api, in.Name, a, owner, pause)
		if err != nil {
			return in.Explain(err)
		}
		return reportPutAndFollow(env, c, api, a, done)
	})
}

// lintAssociation warns about likely mistakes, which are an error with --strict. It returns the
// linter's analysis of the association.
func lintAssociation(env *cmdenv.Env, c *cli.Context, api *client.Client,
	name string, a *fleet.Association, file definitions.File) (*associations.Draft, error) {
	env.WarningLines(associations.ShellWarnings(name, a))

	store := definitions.Store(c.Context, api)
	linter := associations.NewLinter(c.Context, api, store)
	draft := linter.Add(name, a, file)

	mistakes := append(draft.Mistakes(), draft.MissingGrants()...)
	if err := defverbs.ReportMistakes(env, mistakes, opt.Strict.Get(c)); err != nil {
		return nil, err
	}
	return draft, nil
}

// confirmImpact reports what a put will do to hosts, and asks at most one question.
func confirmImpact(env *cmdenv.Env, c *cli.Context, name string, impact associations.Impact, pause bool) error {
	env.Notes(impact.Notes)
	if n := len(impact.Dropped); n > 0 {
		dropped := display.Truncate(nodeset.Fold(impact.Dropped), display.MaxHostList)
		env.WarningLines([]fleet.Warning{{
			Message: fmt.Sprintf("this change removes %s from %s: %s", name, display.Count(n, "host"), dropped),
			Remedy:  "hosts keep what it has applied; if that is not intended, correct the labels or host names and put it again",
		}})
	}
	if pause {
		return nil
	}

	if impact.Repeats {
		env.Notes([]string{fmt.Sprintf("this change runs %s again, also on the hosts that have already applied it", name)})
		if env.InTTY {
			return env.ConfirmUnlessYes(c, fmt.Sprintf("Run %s on %s now?", name, display.Count(impact.Hosts, "host")))
		}
	}
	return env.ConfirmMany(c, impact.Hosts)
}

// completeAssociation resolves the host names and document versions of an association, and chooses a shell for its command.
func completeAssociation(env *cmdenv.Env, c *cli.Context, api *client.Client, name string, a *fleet.Association) error {
	notes, err := associations.ResolveAs(c.Context, api, definitions.Store(c.Context, api), a, env.Now(), taskflags.Resolver(c))
	env.Notes(notes) // printed even if there is an error
	if err != nil {
		return err
	}

	old, err := definitions.NewestContent(c.Context, api, fleet.AssociationType, name)
	if err != nil {
		return err
	}
	if err := associations.CheckExclusions(c.Context, api, a, old); err != nil {
		return err
	}
	return associations.ChooseShell(c.Context, api, a, old)
}

// reportPutAndFollow reports a put, and follows or repeats its rollout.
func reportPutAndFollow(env *cmdenv.Env, c *cli.Context, api *client.Client, a *fleet.Association, done definitions.PutResult) error {
	v, err := associations.State(c.Context, api, done.Name)
	if err != nil {
		return fmt.Errorf("version %d is stored, but cannot be read back: %w", done.Version, err)
	}
	if cmdenv.Opt.Output.Get(c) == cmdenv.FormTable {
		runsAs := func(string) string { return "runs as " + string(v.Owner) }
		if err := defverbs.PrintPut(env, c, []definitions.PutResult{done}, runsAs); err != nil {
			return err
		}
	}

	result := staterollout.Result{AssociationView: v, Unchanged: done.Unchanged}
	if v.Paused {
		env.Notes([]string{"the association is paused, so nothing is rolled out; resume it with: fleet state resume " + v.Name})
		return staterollout.Print(env, c, result)
	}

	// The voters start the rollout of a new version by themselves.
	if !done.Unchanged || associations.Busy(v) {
		return staterollout.Follow(env, c, api, done, noRolloutID)
	}

	// A put that changes nothing retries a rollout that did not pass. The exception is an active
	// version with --only-at-schedule, because a retry would run it outside its schedule.
	awaitsSchedule := association.AwaitsSchedule(a) && v.ActiveVersion == v.Version
	if associations.Passed(v) || awaitsSchedule {
		return staterollout.Print(env, c, result, staterollout.ActiveText(v))
	}
	env.Say("the last rollout did not pass; trying again")
	return staterollout.Start(env, c, api, done)
}
