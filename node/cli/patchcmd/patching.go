package patchcmd

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"io"
	"os"
	"slices"
	"sync"
	"time"

	"github.com/urfave/cli/v2"

	"fleet/node/cli/cmdenv"
	"fleet/node/cli/display"
	"fleet/node/cli/patchflags"
	"fleet/node/cli/remoterun"
	"fleet/node/fleet"
	"fleet/node/operator/access"
	"fleet/node/operator/patching"
	"fleet/node/operator/rollout"
	"fleet/node/operator/windows"
	"fleet/node/spec/patchspec"
)

// planPhases divides the hosts into the phases of a rollout, and prints those to stderr. It also
// returns the canary and rate control flags on which the plan is based.
func (p *patchView) planPhases() (plan rollout.Plan, limits rollout.Options, err error) {
	if limits, err = remoterun.RolloutOptions(p.c); err != nil {
		return plan, limits, err
	}
	if plan, err = p.Plan(p.c.Context, p.api, limits); err != nil {
		return plan, limits, err
	}

	remoterun.PrintPhases(p.env, plan)
	warnings, err := p.ClusterWarnings(p.c.Context, p.api)
	p.env.Notes(warnings)
	return plan, limits, err
}

// printPlan prints the result of "fleet patch plan".
func (p *patchView) printPlan() error {
	if _, _, err := p.planPhases(); err != nil { // called only to print the phases
		return err
	}

	if err := p.show(p.writePlan); err != nil {
		return err
	}

	if cmdenv.Opt.Output.Get(p.c) != cmdenv.FormTable { // programs parse stdout, so these tables go to stderr
		p.writePlanSizes(p.env.Err)
		p.writeHostTable(p.env.Err, []string{"CANNOT BE UNDONE", "REASON"}, irreversibleRows)
	}
	return nil
}

// irreversibleRows returns a table row for each planned step that "fleet patch undo" could not revert.
func irreversibleRows(r *patchspec.Report) (rows [][]string) {
	if r.Plan == nil {
		return nil
	}
	for _, s := range r.Plan.Irreversible {
		rows = append(rows, []string{s.String(), s.Reason})
	}
	return rows
}

// wantedLine counts the patches that an installation would install.
func (p *patchView) wantedLine() string {
	wanted := p.Wanted()
	hosts := map[string]bool{}
	for _, patch := range wanted {
		for _, name := range patch.Hosts {
			hosts[name] = true
		}
	}

	return fmt.Sprintf("%s would be brought up to date on %s", display.Count(len(wanted), "package"), display.Count(len(hosts), "host"))
}

// readInstallation reads installFlags.
func readInstallation(c *cli.Context) (install patching.Installation, _ error) {
	watch, err := patchflags.Opt.Watch.Duration(c)
	if err != nil || watch > 10*time.Minute {
		return install, cmdenv.Usagef("invalid --watch %s: expected a duration of at most 10m", patchflags.Opt.Watch.Get(c))
	}
	install.Watch = watch
	install.CanaryWatch = watch
	if !patchflags.Opt.Watch.IsSet(c) {
		install.CanaryWatch = patching.DefaultCanaryWatch
	}

	var beforeErr, afterErr, healthErr error
	install.Before, beforeErr = patchflags.ReadHook(c, patchflags.Opt.Before)
	install.After, afterErr = patchflags.ReadHook(c, patchflags.Opt.After)
	install.Health, healthErr = patchflags.ReadHook(c, patchflags.Opt.Health)
	return install, cmp.Or(beforeErr, afterErr, healthErr)
}

func patchInstall(env *cmdenv.Env, c *cli.Context) error {
	install, err := readInstallation(c)
	if err != nil {
		return err
	}
	install.Role, install.Reason, err = remoterun.RequestedRole(c)
	if err != nil {
		return err
	}

	p, err := connectPatchView(env, c, requireSelection)
	if err != nil {
		return err
	}
	defer p.api.Close()

	options, err := patchflags.ReadOptions(c)
	if err != nil {
		return err
	}
	needsApproval := install.Role != ""
	install.Followed = !remoterun.Opt.Detach.Get(c) && !needsApproval
	prepared, err := p.Prepare(c.Context, p.api, options, install)
	if err != nil {
		return err
	}
	env.Notes(p.Notes)
	p.Notes = nil // so that they are not printed again after the rollout

	plan, limits, err := p.planPhases()
	if err != nil {
		return err
	}
	if plan.Hosts() == 0 {
		return fleet.Errorf(fleet.Unavailable, "none of the selected hosts is online").
			WithHint("see when they were last seen with: fleet node ls")
	}

	// Warn if the caller's access may expire before the rollout ends.
	const noRunbook = ""
	env.WarningLines(access.Outlives(c.Context, p.api, noRunbook, env.FleetNow(p.api)))
	if err := env.ConfirmUnlessYes(c, fmt.Sprintf("Install missing patches on %s?", display.Count(plan.Hosts(), "host"))); err != nil {
		return err
	}

	env.IgnoreBrokenPipe() // a closed stdout must not stop the rollout halfway
	if !install.Followed {
		return p.handToVoters(prepared, plan, limits)
	}
	return p.install(prepared, plan, limits)
}

// install starts a rollout, and prints its progress.
func (p *patchView) install(prepared *patching.Installation, plan rollout.Plan, limits rollout.Options) error {
	var printing sync.Mutex
	line := func(host, text string) {
		printing.Lock()
		defer printing.Unlock()
		fmt.Fprintf(p.env.Err, "  %s  %s\n", display.EscapeCell(host), text)
	}
	p.Delayed = func(host, why string) { line(host, display.EscapeCell(why)) }

	// Even after Ctrl-C, the request must return the ID with which to stop the run.
	id, err := prepared.Start(context.WithoutCancel(p.c.Context), p.api, plan, limits)
	if err != nil {
		return p.finish(plan, err)
	}

	err = prepared.Follow(p.c.Context, p.api, id, plan, rollout.Progress[patching.Host]{
		Sent: func(phase string, hosts []rollout.Host, _ string) {
			fmt.Fprintf(p.env.Err, "%s: %s\n", phase, display.EscapeCell(remoterun.FoldHosts(hosts)))
		},
		Finished: func(h *patching.Host) { line(h.Name, p.outcomeText(h)) },
	})
	if _, stopped := errors.AsType[*rollout.Stopped](err); err != nil && !stopped {
		p.leave(id)
	}
	return p.finish(plan, err)
}

// stopTime limits the request that stops a run after Ctrl-C.
const stopTime = 15 * time.Second

// leave is called if the client cannot follow a run to its end. Only Ctrl-C stops the run: another signal may
// just mean that the user has logged out.
func (p *patchView) leave(id string) {
	signal, _ := errors.AsType[cmdenv.Interrupted](context.Cause(p.c.Context))
	if signal.Signal == os.Interrupt {
		ctx, cancel := context.WithTimeout(context.WithoutCancel(p.c.Context), stopTime)
		defer cancel()
		_, err := windows.Stop(ctx, p.api, id)
		if err == nil {
			p.env.Tellf("stopped: hosts that have started will finish; see them with: fleet patch report %.8s\n", id)
			return
		}
		p.env.Say("cannot stop the run: " + err.Error())
	}
	p.env.Tellf("see how the run continues with: fleet patch report %.8[1]s\nstop it with: fleet window stop %.8[1]s\n", id)
}

// handToVoters starts a rollout, and prints its ID. If the rollout needs
// approval and --detach is not set, it instead waits for the approval and follows the rollout.
func (p *patchView) handToVoters(prepared *patching.Installation, plan rollout.Plan, limits rollout.Options) error {
	id, err := prepared.Start(p.c.Context, p.api, plan, limits)
	p.env.Notes(p.Notes)
	if err != nil {
		return err
	}

	if prepared.Role != "" {
		if remoterun.Opt.Detach.Get(p.c) {
			return remoterun.PrintRequestID(p.env, p.c, id)
		}
		if _, err := remoterun.AwaitApproval(p.env, p.c, p.api, id); err != nil {
			return err
		}
		return remoterun.FollowRun(p.env, p.c, p.api, id)
	}

	fmt.Fprintf(p.env.Err, "the voters run the rollout\nfollow it with: fleet window show %s\nstop it with:   fleet window stop %[1]s\n", id)
	return p.env.Print(p.c, cmdenv.Result{
		Value: fleet.SignalExecutionResult{ExecutionId: id},
		Names: []string{id},
		Table: func(w io.Writer) { fmt.Fprintln(w, id) },
	})
}

// outcomeText describes the result of one host, such as "ok, rebooted".
func (p *patchView) outcomeText(h *patching.Host) string {
	mark := remoterun.HostMark(p.env, h.Status, h.Reason)
	switch {
	case h.Untouched():
		mark = "not started"
	case h.Status != "Success":
		// HostMark already describes the failure.
	case h.Unmatched():
		mark = "--only matches nothing here"
	case h.Report != nil && len(h.Report.Reboot) > 0:
		mark = "ok, needs a reboot"
	case h.Report != nil && h.Report.Rebooted:
		mark = "ok, rebooted"
	}

	// A successful host's Reason names what is left to do. A pending reboot is already in mark.
	remark := h.Remark()
	if remark.Left != "" && h.Status == "Success" && !remark.AwaitsReboot() {
		mark += ", but " + display.EscapeCell(remark.Left)
	}
	return mark
}

// hostCounts has the number of hosts with each outcome of a rollout.
type hostCounts struct {
	complete   int
	partial    int // succeeded, but something is left to do
	failed     int
	notStarted int
	offline    int
}

// countHosts counts the hosts of a plan by outcome. A host that had nothing to do because --only
// matches nothing there is not counted.
func (p *patchView) countHosts(plan rollout.Plan) hostCounts {
	// A host that was offline takes part if it has returned in time.
	returned := rollout.Phase{Hosts: slices.DeleteFunc(slices.Clone(plan.Away), func(away rollout.Host) bool {
		h := p.Hosts[away.ID]
		return h == nil || h.Untouched()
	})}

	counts := hostCounts{offline: len(plan.Away) - len(returned.Hosts)}
	for _, phase := range append(slices.Clip(plan.Phases), returned) {
		for _, host := range phase.Hosts {
			switch h := p.Hosts[host.ID]; {
			case h == nil || h.Untouched():
				counts.notStarted++
			case h.Status != "Success":
				counts.failed++
			case h.Remark().Left != "":
				counts.partial++
			case !h.Unmatched():
				counts.complete++
			}
		}
	}
	return counts
}

// summary returns a line such as "8 hosts patched, 1 failed".
func (c hostCounts) summary(verb string) string {
	return display.Count(c.complete, "host") + " " + verb +
		remoterun.CountIfAny(c.partial, "not fully "+verb) +
		remoterun.CountIfAny(c.failed, "failed") +
		remoterun.CountIfAny(c.notStarted, "not started") +
		remoterun.CountIfAny(c.offline, "offline")
}

// finish prints the result of an installation or undo that ended with runErr, and returns the
// exit status. A rollout that stopped itself, as after too many failures, still has a result.
func (p *patchView) finish(plan rollout.Plan, runErr error) error {
	p.report(runErr)
	stopReason, stoppedEarly := errors.AsType[*rollout.Stopped](runErr)
	if runErr != nil && !stoppedEarly {
		return runErr
	}

	verb := "patched"
	if p.c.Command.Name == "undo" {
		verb = "undone"
	}
	counts := p.countHosts(plan)
	fmt.Fprintln(p.env.Err, counts.summary(verb))
	if stoppedEarly {
		fmt.Fprintln(p.env.Err, display.EscapeCell(stopReason.Error()))
	}

	if err := p.printStatus(); err != nil {
		return err
	}
	fmt.Fprintf(p.env.Err, "see this run again with: fleet patch report %.8s\n", p.RunID)

	unmatched := p.warnOfUnmatchedPatterns()
	if unmatched || p.HasSnapshotGaps() || counts.failed+counts.notStarted+counts.offline > 0 {
		fmt.Fprintln(p.env.Err, "fix the cause and run the command again to resume")
		return cmdenv.ExitError(cmdenv.ExitSome)
	}
	return nil
}
