package patchcmd

import (
	"cmp"
	"fmt"
	"io"
	"maps"
	"slices"
	"strings"
	"time"

	"github.com/urfave/cli/v2"

	"fleet/node/api/client"
	"fleet/node/cli/cmdenv"
	"fleet/node/cli/display"
	"fleet/node/cli/patchflags"
	"fleet/node/cli/remoterun"
	"fleet/node/operator"
	"fleet/node/operator/patching"
	"fleet/node/operator/targets"
	"fleet/node/spec/nodeset"
	"fleet/node/spec/patchspec"
)

func patchUndoCommand(env *cmdenv.Env) *cli.Command {
	rateControl := []cli.Flag{
		remoterun.Opt.Concurrency.Default("10%").Define("undo `N` or N% of the hosts at a time (default 10%)"),
		remoterun.Opt.MaxErrors.Default("0").Define("stop once more than `N` or N% of the hosts have failed (default 0)"),
	}
	return env.Leaf(&cli.Command{
		Name: "undo", ArgsUsage: "RUN [SET]", Usage: "return hosts to the package versions from before a run",
		Description: `Shows a plan, asks for confirmation, and downgrades the packages that the run upgraded.
The earlier versions come from the host's package cache, a snapshot, a peer or a repository.
The plan names what cannot be undone; the exit code is then 2. Data and configuration are not restored.

RUN is an ID, a prefix of one, or "last" for your own most recent installation.
Without a SET, it works on all hosts of the run. The selected hosts, even those that the run
did not reach, do not install the undone versions again until "fleet patch release".
The run's --before, --after, --health, --via, --reboot and --timeout apply unless you set them.

Examples:
  fleet patch undo last --dry-run
  fleet patch undo 3f2a91c4 --only nginx
  fleet patch undo 3f2a91c4 web1` + patchExits,
		Flags: cmdenv.Flags(cmdenv.SelectFlags(), rateControl, installFlags(), []cli.Flag{
			patchflags.Opt.Only.Define("undo only packages that match `PATTERN`; comma-separated"),
			patchflags.Opt.Reboot.Define("reboot hosts `WHEN`: if-needed or never"),
			cmdenv.Opt.DryRun.Define("only show the plan"),
			cmdenv.Opt.Yes.Define("do not ask for confirmation", "y"),
		}, patchSourceFlags(), cmdenv.QuietFlag(), cmdenv.OutputFlag(), cmdenv.ClientFlags()),
	}, cmdenv.ArgsBetween(1, 2), cmdenv.Connected(patchUndo))
}

// findUndo looks up the patch run to undo, limited to the hosts selected on the command line, if any.
func findUndo(env *cmdenv.Env, c *cli.Context, api *client.Client) (*patching.Undo, error) {
	id, err := patchRunArgument(env, c, api)
	if err != nil {
		return nil, err
	}

	// ReadSelection reads only flags, so the argument SET is turned into --node.
	if c.NArg() > 1 {
		if err := c.Set(cmdenv.Opt.Node.Name, c.Args().Get(1)); err != nil {
			return nil, err
		}
	}
	if !cmdenv.SelectsHosts(c) {
		return patching.NewUndo(c.Context, api, id, nil, env.Now())
	}

	selector, err := cmdenv.ReadSelection(c)
	if err != nil {
		return nil, err
	}
	s, err := resolveHosts(env, c, api, selector)
	if err != nil {
		return nil, err
	}
	return patching.NewUndo(c.Context, api, id, s.Nodes, env.Now())
}

func patchUndo(env *cmdenv.Env, c *cli.Context, api *client.Client) error {
	install, err := readInstallation(c)
	if err != nil {
		return err
	}
	options, err := patchflags.ReadOptions(c)
	if err != nil {
		return err
	}

	undo, err := findUndo(env, c, api)
	if err != nil {
		return err
	}
	if !cmdenv.Opt.DryRun.Get(c) {
		if err := undo.CheckStopped(); err != nil {
			return err
		}
	}

	p := &patchView{env: env, c: c, api: api}
	p.Set, err = undo.Plan(c.Context, api, options)
	p.report(err)
	if err != nil {
		return err
	}

	// What cannot be undone sets the exit code. The rest is still undone.
	exitStatus := p.reportUndoProblems()
	p.adviseSiblings(undo)
	p.warnOfOtherRuns(undo)
	p.warnOfEarlyStop(undo)

	if len(undo.Changed.Hosts) == 0 && exitStatus == nil {
		env.Say("nothing to undo; if this run was a retry, find the one that made the changes with: fleet patch history --packages")
	}

	// If nothing will run, the plan is the command's result, so it goes to stdout.
	if cmdenv.Opt.DryRun.Get(c) || len(undo.Changed.Hosts) == 0 {
		p.notesToStderr = true
		printErr := p.show(func(w io.Writer) { p.writeUndoPlan(w, undo) })
		return cmp.Or(printErr, exitStatus)
	}

	p.writeUndoPlan(env.Err, undo)
	if err := p.runUndo(undo, options, install); err != nil {
		return err
	}
	return exitStatus
}

// reportUndoProblems prints where the plan falls short of what the user asked for. It returns the
// exit status for that, or nil.
func (p *patchView) reportUndoProblems() (exitStatus error) {
	exitStatus = p.reportFailedHosts("cannot plan the undo")

	for _, pattern := range p.Unmatched() {
		p.env.Say("--only " + pattern + " matches no package that the run changed; see: fleet patch history --packages")
		exitStatus = cmdenv.ExitError(cmdenv.ExitSome)
	}

	for _, h := range p.Sorted() {
		if !hasIrreversibleChanges(h) {
			continue
		}
		exitStatus = cmdenv.ExitError(cmdenv.ExitSome)
		p.warnOfUnrepairedPackages(h)
	}
	return exitStatus
}

// adviseSiblings prints the command that also reverts the packages without which --only cannot work.
func (p *patchView) adviseSiblings(u *patching.Undo) {
	hostsBySiblings := map[string][]string{}
	for _, h := range p.Sorted() {
		if hasIrreversibleChanges(h) && len(h.Report.Plan.Siblings) > 0 {
			siblings := strings.Join(h.Report.Plan.Siblings, ",")
			hostsBySiblings[siblings] = append(hostsBySiblings[siblings], h.Name)
		}
	}

	for _, siblings := range slices.Sorted(maps.Keys(hostsBySiblings)) {
		hosts := cmdenv.ShellWord(nodeset.Fold(hostsBySiblings[siblings]))
		only := cmdenv.ShellWord(patchflags.Opt.Only.Get(p.c) + "," + siblings)
		p.env.Say(fmt.Sprintf("some packages can go back only together; to undo them, run: fleet patch undo %.8s %s --only %s", u.Run.RunId, hosts, only))
	}
}

// warnOfOtherRuns names the hosts that keep an undone update, because another run installed it.
func (p *patchView) warnOfOtherRuns(u *patching.Undo) {
	hostsByCommand, err := u.OtherInstallations(p.c.Context, p.api, p.Set)
	if err != nil {
		// The undo itself does not need the history.
		p.env.Say("warning: cannot check whether other runs installed these updates: " + err.Error())
		return
	}

	only := ""
	if patterns := patchflags.Opt.Only.Get(p.c); patterns != "" {
		only = " --only '" + patterns + "'"
	}
	for _, command := range slices.Sorted(maps.Keys(hostsByCommand)) {
		hosts := nodeset.Fold(hostsByCommand[command])
		remedy := fmt.Sprintf("fleet patch undo %.8s%s", command, only)
		p.env.Say("warning: another run also updated these packages on " + hosts + "; to revert that too, run: " + remedy)
	}
}

// warnOfEarlyStop warns if a host that stays broken could keep the others from being repaired.
func (p *patchView) warnOfEarlyStop(u *patching.Undo) {
	failed := u.AlreadyFailed()
	if failed == 0 || len(u.Changed.Hosts) == 1 || remoterun.Opt.MaxErrors.IsSet(p.c) {
		return
	}
	p.env.Say(fmt.Sprintf("warning: the run failed on %s, and the undo stops if one fails again; to continue instead, add --max-errors %d",
		display.Count(failed, "host"), failed))
}

// warnOfUnrepairedPackages warns if an undo would revert working updates and leave a broken one.
func (p *patchView) warnOfUnrepairedPackages(h *patching.Host) {
	plan := h.Report.Plan
	if len(plan.Steps) == 0 {
		return
	}
	for _, broken := range h.Report.Of(patchspec.Failed) {
		if !plan.Changes(broken.Name) {
			p.env.Say(h.Name + ": " + broken.Name + " stays broken; this undo reverts only other updates, which may be security fixes")
		}
	}
}

func hasIrreversibleChanges(h *patching.Host) bool {
	return h.Report != nil && h.Report.Plan != nil && len(h.Report.Plan.Kept) > 0
}

// withHosts returns a copy of the view for another set of hosts.
func (p *patchView) withHosts(set *patching.Set) *patchView {
	view := *p
	view.Set = set
	return &view
}

// runUndo carries out the plan that p holds. The hosts that the run changed are downgraded, and
// the other selected hosts only put the undone versions on hold.
func (p *patchView) runUndo(u *patching.Undo, options patching.Options, install patching.Installation) error {
	changed := p.withHosts(u.Changed)
	install.Followed = true
	prepared, err := changed.Prepare(p.c.Context, p.api, u.Options(options), install)
	if err != nil {
		return err
	}

	plan, limits, err := changed.planPhases()
	if err != nil {
		return err
	}
	question := fmt.Sprintf("Undo run %.8s on %s?", u.Run.RunId, display.Count(plan.Hosts(), "host"))
	if err := p.env.ConfirmUnlessYes(p.c, question); err != nil {
		return err
	}

	p.env.IgnoreBrokenPipe() // a closed stdout must not stop the rollout halfway
	finishHolds, err := p.startHolds(u, options)
	if err != nil {
		return err
	}

	// The changed hosts are downgraded even if a hold has failed on another host.
	downgradeErr := changed.install(prepared, plan, limits)
	if counts := changed.countHosts(plan); counts.failed > 0 && counts.notStarted > 0 {
		p.env.Say("to continue after a host fails, add --max-errors 100%")
	}

	holdErr := finishHolds()
	if downgradeErr != nil {
		p.env.Say("the undo is incomplete; only on the hosts that it has reached, versions stay on hold until: fleet patch release SET")
	} else {
		p.env.Say("undone versions stay on hold until: fleet patch release SET")
	}
	p.warnOfUnplannedHosts()
	return cmp.Or(downgradeErr, holdErr)
}

// warnOfUnplannedHosts names the hosts that an undo has left out. The reasons were printed before
// the plan, but the counts at the end would suggest that every host is repaired.
func (p *patchView) warnOfUnplannedHosts() {
	var names []string
	for _, h := range p.Sorted() {
		if h.Report == nil || h.Report.Plan == nil {
			names = append(names, h.Name)
		}
	}
	if len(names) > 0 {
		p.env.Say("warning: nothing was undone on " + nodeset.Fold(names) + ", which may still be broken; repeat this command when they are back or fixed")
	}
}

// holdPatience is how long the repair of the changed hosts waits for the other hosts' holds. A host
// that has just gone down would otherwise delay it by minutes.
const holdPatience = 15 * time.Second

// startHolds puts the undone versions on hold on the hosts that the run did not change. It returns
// within holdPatience. finish waits for the remaining hosts, and reports those that failed.
func (p *patchView) startHolds(u *patching.Undo, options patching.Options) (finish func() error, _ error) {
	var others *patching.Set
	var err error
	done := make(chan struct{})
	go func() {
		defer close(done)
		others, err = u.HoldOthers(p.c.Context, p.api, options, p.Set)
	}()

	select {
	case <-done:
		if err != nil {
			return nil, err
		}
	case <-time.After(holdPatience):
	}

	return func() error {
		stopWaiting := p.env.WhileWaiting(p.c, "waiting for the other hosts to put the versions on hold")
		<-done
		stopWaiting()
		if err != nil {
			p.env.Say("warning: the other hosts may still install the undone versions")
			return err
		}

		exitStatus := p.withHosts(others).reportFailedHosts("cannot put the versions on hold")
		if exitStatus != nil {
			p.env.Say("those hosts may still install the undone versions; repeat this command when they are back or fixed")
		}
		return exitStatus
	}, nil
}

func (p *patchView) writeUndoPlan(w io.Writer, u *patching.Undo) {
	answered := slices.DeleteFunc(p.Sorted(), func(h *patching.Host) bool { return h.Report == nil })
	fmt.Fprintf(w, "run %.8s changed packages on %d of the %s that answered\n",
		u.Run.RunId, len(u.Changed.Hosts), display.Count(len(answered), "host"))

	p.writeHostTable(w, []string{"ACTION", "PACKAGE", "NOW", "EARLIER", "REASON"}, undoRows)

	if len(u.Others) > 0 && len(u.Changed.Hosts) > 0 {
		others := slices.Collect(maps.Values(targets.NamesByID(u.Others)))
		fmt.Fprintln(w, "also puts these versions on hold on:", display.EscapeCell(nodeset.Fold(others)))
	}

	// The undo reuses each script of the original run, unless a flag replaces it.
	for _, parameter := range []string{"Before", "After", "Health"} {
		flag := strings.ToLower(parameter)
		if u.Inherited[parameter] != nil && !p.c.IsSet(flag) {
			fmt.Fprintf(w, "uses the run's --%s script\n", flag)
		}
	}
}

// undoRows returns the table rows of one host's plan: what is undone, what cannot be undone,
// the new dependencies that stay installed, and the reasons for a reboot.
func undoRows(r *patchspec.Report) (rows [][]string) {
	if r.Plan == nil {
		return nil
	}

	for _, s := range slices.Concat(r.Plan.Steps, r.Plan.Kept, r.Plan.Added) {
		rows = append(rows, []string{s.Action, s.Name, s.From, s.To, s.Reason})
	}
	for _, why := range r.Plan.Reboot {
		rows = append(rows, []string{patching.Reboot, "", "", "", why})
	}
	return rows
}

// reportFailedHosts prints message and the reason for each host on which a scan failed. It
// returns the exit status for them, or nil if there are none.
func (p *patchView) reportFailedHosts(message string) (exitStatus error) {
	for _, h := range p.Sorted() {
		// The status alone is not enough: a host that is still drained (out of service since a
		// --before script) can be unsuccessful although the scan itself worked.
		scanWorked := h.Report != nil && h.Report.Error == ""
		if h.Status == "Success" || scanWorked {
			continue
		}

		p.env.Say(h.Name + ": " + message + ": " + cmdenv.FirstOf(h.Reason, h.Status))
		exitStatus = cmdenv.ExitError(cmdenv.ExitSome)
	}
	return exitStatus
}

func patchReleaseCommand(env *cmdenv.Env) *cli.Command {
	return env.Leaf(&cli.Command{
		Name: "release", ArgsUsage: "SET", Usage: "let hosts install undone versions again",
		Description: `Ends the holds of "fleet patch undo", and scans the hosts. Nothing is installed.

Examples:
  fleet patch release --all
  fleet patch release web1 --only openssl` + patchExits,
		Flags: cmdenv.Flags(cmdenv.SelectFlags(), []cli.Flag{
			patchflags.Opt.Only.Define("release only packages that match `PATTERN`; comma-separated"),
		}, patchSourceFlags(), cmdenv.OutputFlag(), cmdenv.ClientFlags()),
	}, cmdenv.OptionalArg, patchRelease)
}

func patchRelease(env *cmdenv.Env, c *cli.Context) error {
	options, err := patchflags.ReadOptions(c)
	if err != nil {
		return err
	}
	p, err := connectPatchView(env, c, requireSelection)
	if err != nil {
		return err
	}
	defer p.api.Close()

	err = p.Release(c.Context, p.api, options)
	p.report(err)
	if err != nil {
		return err
	}

	p.notesToStderr = true
	printErr := p.show(p.writeReleasedVersions)
	exitStatus := p.reportFailedHosts("cannot release")
	return cmp.Or(printErr, exitStatus)
}

func (p *patchView) writeReleasedVersions(w io.Writer) {
	released := slices.DeleteFunc(p.Sorted(), func(h *patching.Host) bool {
		return h.Report == nil || len(h.Report.Released) == 0
	})
	fmt.Fprintln(w, "ended holds on", display.Count(len(released), "host"))

	p.writeHostTable(w, []string{"RELEASED"}, func(r *patchspec.Report) [][]string {
		return operator.Map(r.Released, func(version string) []string { return []string{version} })
	})
}
