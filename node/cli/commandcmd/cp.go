package commandcmd

import (
	"cmp"
	"fmt"

	"github.com/urfave/cli/v2"

	"fleet/node/api/client"
	"fleet/node/cli/cmdenv"
	"fleet/node/document"
	"fleet/node/fleet"
	"fleet/node/operator/copying"
	"fleet/node/operator/platforms"
	"fleet/node/operator/targets"
)

// CpCommand returns "fleet cp".
func CpCommand(env *cmdenv.Env) *cli.Command {
	env.Offer(cmdenv.CompleteCopyPath, "cp *")
	return env.Leaf(&cli.Command{
		Name:      "cp",
		Category:  cmdenv.CategoryDaily,
		Usage:     "copy files and folders to hosts, or collect them",
		ArgsUsage: "SRC... SET:PATH | SET:PATH... DIR",
		Description: `Hosts pass the data to each other, so you send it once. Unchanged files are skipped,
and old files are replaced only when all new ones are complete. To resume an
interrupted copy, repeat the command.

PATH is absolute. It is the folder to copy into, or the new name of a single file.
As in rsync, "app" copies that folder and "app/" its contents. To select hosts with
flags, leave SET empty.

Collected files go to DIR/HOST/. Their PATH can be a pattern.

If a role gives you a personal account on the hosts, the copy runs as that account.
You then send the data to each host, and an interrupted file starts over.

Examples:
  fleet cp app.tar 'web[01-50]:/srv/'
  fleet cp --label role=web --owner www-data --mode 0640 site/ :/var/www/
  fleet cp --delete --exclude-files '*.log' --dry-run site/ 'web*:/var/www/'
  fleet cp 'web*:/var/log/nginx/*.log' logs

Exit codes: 0 success, 1 request failed, 2 some hosts failed, 3 no quorum,
4 permission denied, 64 usage error`,
		Flags: cmdenv.Flags(copySelectFlags(), copyOptionFlags(), cmdenv.OutputFlag(), cmdenv.ClientFlags()),
	}, cmdenv.MinArgs(2), cp)
}

func copyOptionFlags() []cli.Flag {
	return []cli.Flag{
		opt.Delete.Define("delete files that the source lacks from the copied folders, unless they are excluded"),
		cmdenv.Opt.DryRun.Define("list what would change on each host, and change nothing", "n"),
		cmdenv.Opt.Online.Define("skip offline hosts, which otherwise count as failed"),
		cmdenv.Opt.Owner.Define("set the `OWNER`: USER, USER:GROUP or :GROUP (default: that of the old file, or root)"),
		opt.AsRoot.Define("copy as root even if a role gives you a personal account"),
		opt.Mode.Define("set the mode of files to `OCTAL`, or to the source's with \"preserve\" (default: that of the old file, or the source's)"),
		opt.Bwlimit.Define("limit each sender to `RATE` bytes per second, such as 500K or 10M; when collecting, all together"),
		cmdenv.Opt.Timeout.Define("stop a host after `DURATION`, up to 48h (default 24h)"),
		opt.Comment.Define("`TEXT` for the command history and audit trail (default: the paths)"),
		opt.Recursive.Define("has no effect: folders are always copied", "r"),
		cmdenv.Opt.Quiet.Define("print only failures and warnings", "q"),
		cmdenv.Opt.Yes.Define("do not ask for confirmation", "y"),
	}
}

func cp(env *cmdenv.Env, c *cli.Context) error {
	job := &copying.Copy{Options: copying.Options{Dial: env.Dial, Now: env.Now}}
	if err := cmdenv.CheckForm(c); err != nil {
		return err
	}
	if err := readCopyPaths(c, &job.Options); err != nil {
		return err
	}
	if err := readCopyFlags(c, &job.Options); err != nil {
		return err
	}
	selector, err := cmdenv.ReadSelectionExcept(c, opt.ExcludeHosts.Get(c))
	if err != nil {
		return err
	}

	api, err := env.Connect(c)
	if err != nil {
		return err
	}
	defer api.Close()

	if !opt.AsRoot.Get(c) {
		asRoot, err := job.Permission()
		if err != nil {
			return err
		}
		job.Account, err = targets.CopyAccount(c.Context, api, selector, asRoot)
		if err != nil {
			return err
		}
	}
	hosts, err := hostsToCopy(env, c, api, job, selector)
	if err != nil {
		return err
	}

	// Warn about hosts whose platform has limited support for the action that will run there.
	if job.Delete {
		env.Notes(platforms.OfAction(hosts.Nodes, document.ActionCopyV2))
	} else if !job.Collect {
		env.Notes(platforms.OfAction(hosts.Nodes, document.ActionCopy))
	}
	if !job.DryRun {
		if err := env.ConfirmMany(c, len(hosts.Nodes)); err != nil {
			return err
		}
	}
	return runCopy(env, c, api, job, hosts.Nodes)
}

// hostsToCopy resolves the selection to the hosts on which the caller's roles allow the copy.
func hostsToCopy(env *cmdenv.Env, c *cli.Context, api *client.Client, job *copying.Copy,
	selector targets.Selector) (*targets.Selection, error) {
	permission, err := job.Permission()
	if err != nil {
		return nil, err
	}
	selector.For = permission

	hosts, err := targets.Resolve(c.Context, api, selector)

	// These options become parameters of the copy command, which a role has to allow explicitly.
	needsParameters := job.Account == "" && (job.Delete || job.DryRun)
	if fleet.KindOf(err) == fleet.Denied && needsParameters {
		return nil, fleet.Errorf(fleet.Denied, "%v", err).
			WithHint("a role must allow these options by name: fleet role put ROLE --refresh --parameter dryRun --parameter delete --parameter exclude")
	}
	if err != nil {
		return nil, err
	}

	env.Notes(hosts.Notes)
	selectionErr := hosts.Require()
	onlineErr := env.OnlyOnline(c, api, hosts)
	return hosts, cmp.Or(selectionErr, onlineErr)
}

// runCopy runs a copy and prints its outcome, even a partial one.
func runCopy(env *cmdenv.Env, c *cli.Context, api *client.Client, job *copying.Copy, nodes []fleet.NodeView) error {
	env.IgnoreBrokenPipe()

	stopProgress := showCopyProgress(env, c, job)
	began := env.Now()
	outcome, err := job.Run(c.Context, api, nodes)
	stopProgress()
	if err != nil && len(outcome.Commands) == 0 {
		return err // nothing was sent to the hosts, so there is no outcome
	}

	exitErr := printCopy(env, c, job, outcome, env.Now().Sub(began))
	if err != nil {
		fmt.Fprintln(env.Err, "repeat the command to resume")
		return err
	}
	return exitErr
}
