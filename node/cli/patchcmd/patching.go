package patchcmd

import (
	"cmp"
	"errors"
	"fmt"
	"io"
	"maps"
	"slices"
	"sync"
	"time"

	"github.com/urfave/cli/v2"

	"fleet/node/cli/cmdenv"
	"fleet/node/cli/display"
	"fleet/node/cli/patchflags"
	"fleet/node/cli/remoterun"
	"fleet/node/fleet"
	"fleet/node/operator"
	"fleet/node/operator/access"
	"fleet/node/operator/patching"
	"fleet/node/operator/rollout"
	"fleet/node/spec/nodeset"
	"fleet/node/spec/patchspec"
)

// order plans the phases and prints them.
func (p *patchView) order() (plan rollout.Plan, o rollout.Options, err error) {
	if o, err = remoterun.RolloutOptions(p.c); err != nil {
		return plan, o, err
	}
	if plan, err = p.Plan(p.c.Context, p.api, o); err != nil {
		return plan, o, err
	}

	remoterun.Phases(p.env, plan)
	warnings, err := p.ClusterWarnings(p.c.Context, p.api)
	p.env.Notes(warnings)
	return plan, o, err
}

func (p *patchView) printPlan() error {
	if _, _, err := p.order(); err != nil {
		return err
	}
	return p.show(func(w io.Writer) {
		wanted := p.Wanted()
		on := map[string]bool{}
		for _, m := range wanted {
			for _, name := range m.Hosts {
				on[name] = true
			}
		}
		fmt.Fprintf(w, "%s would be brought up to date on %s\n", display.Count(len(wanted), "package"), display.Count(len(on), "host"))
		p.patchTable(w, wanted)

		with := map[string][]string{} // host names by additional package
		for _, h := range p.Sorted() {
			if h.Report == nil {
				continue
			}
			for _, name := range h.Report.With {
				with[name] = append(with[name], h.Name)
			}
		}
		for _, name := range slices.Sorted(maps.Keys(with)) {
			fmt.Fprintf(w, "%s  comes with them: %s\n", display.EscapeCell(nodeset.Fold(with[name])), display.EscapeCell(name))
		}

		p.hostTable(w, []string{"ACTION", "PACKAGE", "OLD", "NEW", "REASON"}, p.planRows)
	})
}

// planRows returns a table row for each step of a host's planned package transaction, and for
// each missing patch that the plan skips.
func (p *patchView) planRows(r *patchspec.Report) [][]string {
	mayReboot := patchflags.Opt.Reboot.Get(p.c) != "never"
	steps := patching.Steps(r, r.Legacy() && mayReboot)
	return operator.Map(steps, func(s patchspec.Step) []string {
		reason := cmdenv.FirstOf(s.Reason, "patch")
		if s.Action == patching.Repair || s.Action == patching.Skip {
			reason = display.Cut(s.Reason, reasonWidth)
		}
		return []string{s.Action, s.Name, s.From, s.To, reason}
	})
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

	p, err := newPatching(env, c, requireSelection)
	if err != nil {
		return err
	}
	defer p.api.Close()
	options, err := patchflags.ReadOptions(c)
	if err != nil {
		return err
	}
	prepared, err := p.Prepare(c.Context, p.api, options, install)
	if err != nil {
		return err
	}
	env.Notes(p.Notes)
	p.Notes = nil // so that they are not printed again after the rollout

	plan, limits, err := p.order()
	if err != nil {
		return err
	}
	if plan.Hosts() == 0 {
		return fleet.Errorf(fleet.Unavailable, "none of the selected hosts is online").
			WithHint("see when they were last seen with: fleet node ls")
	}

	env.WarningLines(access.Outlives(c.Context, p.api, "", env.Now()))
	if err := env.ConfirmUnlessYes(c, fmt.Sprintf("Install missing patches on %s?", display.Count(plan.Hosts(), "host"))); err != nil {
		return err
	}

	env.IgnoreBrokenPipe()
	if remoterun.Opt.Detach.Get(c) || install.Role != "" {
		return p.detach(prepared, plan, limits)
	}
	return p.install(prepared, plan, limits)
}

// install drives a rollout and prints its progress.
func (p *patchView) install(prepared *patching.Installation, plan rollout.Plan, limits rollout.Options) error {
	var printing sync.Mutex
	line := func(host, text string) {
		printing.Lock()
		defer printing.Unlock()
		fmt.Fprintf(p.env.Err, "  %s  %s\n", display.EscapeCell(host), text)
	}
	p.Delayed = func(host, why string) { line(host, display.EscapeCell(why)) }

	err := prepared.Run(p.c.Context, p.api, plan, limits, rollout.Progress[patching.Host]{
		Sent: func(phase string, hosts []rollout.Host, _ string) {
			fmt.Fprintf(p.env.Err, "%s: %s\n", phase, display.EscapeCell(remoterun.FoldHosts(hosts)))
		},
		Finished: func(h *patching.Host) { line(h.Name, p.installed(h)) },
	})
	return p.finish(plan, err)
}

// detach starts a rollout that the voters run, and prints its ID. If the rollout needs
// approval and --detach is not set, it instead waits for the approval and follows the rollout.
func (p *patchView) detach(i *patching.Installation, plan rollout.Plan, limits rollout.Options) error {
	id, err := i.Detach(p.c.Context, p.api, plan, limits)
	p.env.Notes(p.Notes)
	if err != nil {
		return err
	}

	if i.Role != "" {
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

// installed describes the result of one host.
func (p *patchView) installed(h *patching.Host) string {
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

	remark := fleet.ParsePatchRemark(h.Reason)
	if remark.Left != "" && h.Status == "Success" && !remark.AwaitsReboot() {
		mark += ", but " + display.EscapeCell(remark.Left)
	}
	return mark
}

// finish prints the result of an installation that ended with err.
func (p *patchView) finish(plan rollout.Plan, err error) error {
	p.report(err)
	stopped, early := errors.AsType[*rollout.Stopped](err)
	if err != nil && !early {
		return err
	}

	var good, partly, bad, untouched int
	for _, phase := range plan.Phases {
		for _, host := range phase.Hosts {
			switch h := p.Hosts[host.ID]; {
			case h == nil || h.Untouched():
				untouched++
			case h.Status != "Success":
				bad++
			case fleet.ParsePatchRemark(h.Reason).Left != "":
				partly++
			case !h.Unmatched():
				good++
			}
		}
	}

	done := "patched"
	if p.c.Command.Name == "undo" {
		done = "undone"
	}
	summary := display.Count(good, "host") + " " + done +
		remoterun.CountIfAny(partly, "not fully "+done) +
		remoterun.CountIfAny(bad, "failed") +
		remoterun.CountIfAny(untouched, "not started") +
		remoterun.CountIfAny(len(plan.Away), "offline")
	fmt.Fprintln(p.env.Err, summary)
	if early {
		fmt.Fprintln(p.env.Err, display.EscapeCell(stopped.Error()))
	}

	if err := p.printStatus(); err != nil {
		return err
	}
	fmt.Fprintf(p.env.Err, "see this run again with: fleet patch report %.8s\n", p.RunID)
	unmatched := p.warnOfUnmatchedPatterns()
	if unmatched || bad+untouched+len(plan.Away) > 0 {
		fmt.Fprintln(p.env.Err, "fix the cause and run the command again to resume")
		return cmdenv.ExitError(cmdenv.ExitSome)
	}
	return nil
}
