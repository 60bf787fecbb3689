package runbookcmd

import (
	"fmt"
	"maps"
	"os"
	"path/filepath"
	"slices"
	"strings"

	"github.com/urfave/cli/v2"

	"fleet/node/api/client"
	"fleet/node/cli/cmdenv"
	"fleet/node/cli/defverbs"
	"fleet/node/cli/display"
	"fleet/node/fleet"
	"fleet/node/operator/access"
	"fleet/node/operator/definitions"
	"fleet/node/operator/runbooks"
	"fleet/node/spec/window"
)

func runbookPutCommand(env *cmdenv.Env) *cli.Command {
	return env.Leaf(&cli.Command{
		Name: "put", ArgsUsage: "FILE", Usage: "create or update a runbook",
		Description: `Stores an SSM Automation document (schema 0.3), in JSON or YAML, as the default version.
The name is the file name without its extension. If nothing has changed, no version is
created. Store the documents and child runbooks that it uses first.

A run has the permissions of whoever starts it. With --owner, every run has those of a
service account. Runs that a trigger starts have the owner's: yours, without --owner.
With an owner's permissions, a run uses the versions of documents and child runbooks that
are pinned now; to update them, put the runbook again.

Later versions keep the service account and the host. To change only those, give the
runbook's name instead of a file.

Examples:
  fleet runbook put rolling-restart.yaml
  fleet runbook put clean-disk.yaml --owner janitor --host ops1
  fleet runbook put clean-disk --host ops2` + cmdenv.RequestExits,
		Flags: cmdenv.Flags([]cli.Flag{
			defverbs.Opt.Name.Define("runbook `NAME`, instead of the file name"),
			opt.Host.Define("run scripts and webhooks on `HOST`, unless their step has an InstanceId"),
			opt.Force.Define("create a version even if nothing has changed, to accept changes to documents that cannot be pinned"),
		}, cmdenv.OwnerFlag(), cmdenv.OutputFlag(), cmdenv.ClientFlags(), cmdenv.TimeoutFlag()),
	}, cmdenv.OneArg, runbookPut)
}

func runbookPut(env *cmdenv.Env, c *cli.Context) error {
	d, summary, err := readRunbook(env, c)
	if err != nil {
		return err
	}

	return env.WithClient(c, func(api *client.Client) error {
		done, err := runbooks.Put(c.Context, api, d)
		if err != nil {
			return err
		}

		var warnings []fleet.Warning
		if v, err := runbooks.State(c.Context, api, d.Name); err != nil {
			env.Notes([]string{"the runbook is stored, but cannot be read back: " + err.Error()})
		} else {
			summary = display.JoinNonEmpty(", ", summary, runsAsText(v))
			warnings = slices.Concat(runbooks.Problems(v), pausedWarnings(v), delegationWarnings(c, api, v))
		}

		if len(d.Name) < 3 {
			env.Notes([]string{"AWS clients cannot start a runbook whose name has fewer than 3 characters"})
		}
		approverWarnings := access.ReviewRunbookApprovers(c.Context, api, d.Name, d.Content)

		printErr := defverbs.PrintPut(env, c, []definitions.PutResult{done}, func(string) string { return summary })
		env.WarningLines(approverWarnings)
		env.WarningLines(warnings)
		return printErr
	})
}

// isRunbookName reports whether the argument of "runbook put" looks like a name, and not like a file.
func isRunbookName(arg string) bool {
	if _, err := os.Stat(arg); err == nil {
		return false
	}
	hasFileExtension := slices.Contains([]string{".yaml", ".yml", ".json"}, strings.ToLower(filepath.Ext(arg)))
	return !hasFileExtension && window.CheckName(arg) == nil
}

// readRunbook returns the draft that the command line describes, and a summary of its file.
func readRunbook(env *cmdenv.Env, c *cli.Context) (d runbooks.Draft, summary string, err error) {
	path := c.Args().First()
	d = runbooks.Draft{Host: strings.TrimSpace(opt.Host.Get(c)), Force: opt.Force.Get(c)}
	if d.Owner, err = cmdenv.OwnerOption(c); err != nil {
		return d, "", err
	}

	// With a name instead of a file, only the owner or the host changes.
	setsOwnerOrHost := d.Owner != "" || d.Host != ""
	if setsOwnerOrHost && !defverbs.Opt.Name.IsSet(c) && isRunbookName(path) {
		d.Name = path
		return d, "", nil
	}

	name, content, err := env.ReadDocument(path)
	if err != nil {
		return d, "", err
	}
	d.Name = cmdenv.FirstOf(defverbs.Opt.Name.Get(c), name)
	d.Content = content
	d.Path = path
	if d.Name == "" {
		return d, "", cmdenv.Usagef("--name is required to read a runbook from stdin").WithHint("fleet runbook put --name NAME -")
	}

	summary, err = checkRunbook(env, path, content)
	if err != nil {
		return d, "", err
	}
	return d, summary, window.CheckName(d.Name)
}

// checkRunbook prints the warnings of a runbook and returns a summary.
func checkRunbook(env *cmdenv.Env, path string, content []byte) (string, error) {
	rb, warnings, err := runbooks.Check(path, content)
	env.Notes(warnings)
	if err != nil {
		return "", err
	}

	summary := display.Count(len(rb.Steps), "step")
	if len(rb.Triggers) > 0 {
		summary += ", " + display.Count(len(rb.Triggers), "trigger")
	}
	if len(rb.Parameters) > 0 {
		summary += ", parameters: " + strings.Join(slices.Sorted(maps.Keys(rb.Parameters)), " ")
	}
	return summary, nil
}

func runbookValidate(env *cmdenv.Env, c *cli.Context) (failure error) {
	for _, path := range c.Args().Slice() {
		_, content, err := env.ReadDocument(path)
		if err != nil {
			return err
		}
		if summary, err := checkRunbook(env, path, content); err != nil {
			failure = cmdenv.ExitError(cmdenv.ExitFailed)
			env.Fail(err)
		} else {
			fmt.Fprintln(env.Out, display.EscapeCell(path+": "+summary))
		}
	}
	return failure
}

// delegationWarnings returns the warnings for a runbook that has a service account's permissions.
func delegationWarnings(c *cli.Context, api *client.Client, v *fleet.RunbookView) []fleet.Warning {
	if !v.Delegated {
		return nil
	}
	_, rb, err := runbooks.Content(c.Context, api, v.Name)
	if err != nil {
		return []fleet.Warning{{Message: "cannot check the parameters of the runbook: " + err.Error()}}
	}
	return runbooks.Unrestricted(v.Name, v.Owner, rb)
}

// pausedWarnings returns warnings that explain why a runbook's triggers will not start runs.
func pausedWarnings(v *fleet.RunbookView) (all []fleet.Warning) {
	for _, note := range v.Notes {
		all = append(all, fleet.Warning{
			Message: note,
			Remedy:  "allow that, or choose another owner: fleet runbook put " + v.Name + " --owner NAME",
		})
	}
	if v.Paused {
		all = append(all, fleet.Warning{
			Message: "the runbook is paused: its triggers start nothing",
			Remedy:  "resume it with: fleet runbook resume " + v.Name,
		})
	}
	return all
}
