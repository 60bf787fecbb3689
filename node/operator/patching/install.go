package patching

// An installation patches a few hosts first, the canaries, and continues only if all of them succeed.
// It therefore takes several commands: one for the canaries, and at least one for the other hosts.
// Together they form a "patch run", whose ID is that of the first command.
//
// The caller uses Set.Prepare to resolve the options, Set.Plan to order the hosts, and then Run.

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"maps"
	"time"

	"fleet/node/api/client"
	"fleet/node/fleet"
	"fleet/node/operator/platforms"
	"fleet/node/operator/rollout"
	"fleet/node/operator/run"
	"fleet/node/spec/bashism"
	"fleet/node/spec/patchspec"
)

// Plan returns the order in which Install would patch the hosts.
func (set *Set) Plan(ctx context.Context, api *client.Client, o rollout.Options) (rollout.Plan, error) {
	o.For = set.need
	o.VoterCanary = true
	return rollout.New(ctx, api, set.nodes, o)
}

// Installation is a planned installation.
type Installation struct {
	Before, After, Health []string // lines of the hook scripts that run on each host

	// Watch is how long previously running services must stay up after patching. CanaryWatch is
	// the same for canaries.
	Watch, CanaryWatch time.Duration

	// If Role is set, Detach requests approval from that role's approvers, giving Reason.
	Role, Reason string

	set    *Set                // the hosts, and their reports
	params map[string][]string // of the patch document
}

// Prepare resolves the options of an installation.
func (set *Set) Prepare(ctx context.Context, api *client.Client, o Options, i Installation) (*Installation, error) {
	params, err := set.prepareParameters(ctx, api, patchspec.Install, o)
	if err != nil {
		return nil, err
	}

	hooks := map[string][]string{"Before": i.Before, "After": i.After, "Health": i.Health}
	for name, lines := range hooks {
		if lines == nil {
			continue
		}

		// A hook in bash syntax is rewritten to run in bash, unless one of the caller's roles lists
		// its original text.
		script, notes, err := run.KeepListed(ctx, api, bashism.SwitchLines(lines))
		if err != nil {
			return nil, err
		}
		params[name] = script
		set.Notes = append(set.Notes, notes...)
	}

	params["WatchServices"] = run.Seconds(i.Watch)
	i.set = set
	i.params = params

	// The notes are about the hosts that remain, and are added even after an error.
	err = set.restrict(ctx, api, params)
	set.Notes = append(set.Notes, platforms.OfAction(set.nodes, patchspec.Action)...)
	return &i, err
}

// Run patches the canaries with one command and all other hosts with a second. A command that
// is too large is split (see sendInHalves). The leader orders the hosts within each command (see
// package downtime). If a canary fails, the error is *rollout.Stopped.
func (i *Installation) Run(ctx context.Context, api *client.Client, plan rollout.Plan, limits rollout.Options,
	progress rollout.Progress[Host]) error {
	p := i.set

	plan = plan.LeaderOrdered()
	p.RunID = ""
	driver := phaseDriver{
		installation: i,
		api:          api,
		plan:         plan,
		limits:       limits,
		progress:     progress,
	}
	runErr := plan.Run(ctx, api, func(phase rollout.Phase, hosts []rollout.Host) (failed int, _ error) {
		// Each command enforces its own error limit, so the plan need not count failures.
		return 0, driver.install(ctx, phase, hosts)
	})
	if _, stopped := errors.AsType[*rollout.Stopped](runErr); runErr != nil && !stopped {
		return runErr
	}

	// Even a rollout that has stopped has results for the hosts that it reached.
	maps.DeleteFunc(p.Hosts, func(_ fleet.NodeID, h *Host) bool { return h.Report == nil && h.Untouched() })
	p.awaitIndex(ctx, api)
	if err := p.checkBaselines(ctx, api, freshReports); err != nil {
		p.Notes = append(p.Notes, "patch groups were not checked: "+err.Error())
	}
	return runErr
}

// phaseDriver holds what the phases of one Installation.Run share.
type phaseDriver struct {
	installation *Installation
	api          *client.Client
	plan         rollout.Plan
	limits       rollout.Options
	progress     rollout.Progress[Host]
}

// install patches the hosts of one phase, and waits for their reports.
func (d phaseDriver) install(ctx context.Context, phase rollout.Phase, hosts []rollout.Host) error {
	i := d.installation
	set := i.set
	canaries := phase.Name == rollout.Canaries
	undo := i.params["Undo"] != nil

	i.params["WatchServices"] = run.Seconds(i.Watch)
	if canaries {
		i.params["WatchServices"] = run.Seconds(i.CanaryWatch)
	}

	rounds := &roundReporter{driver: d, phase: phase.Name, unsent: hosts}
	command := patchCommand{
		params:     i.params,
		inRun:      true,
		canaries:   canaries && !undo,
		onSent:     rounds.recordSent,
		onHostDone: d.progress.Finished,
	}

	// The first command identifies the run, and lists the hosts that it does not target.
	if set.RunID == "" {
		command.others = i.listOthers(ctx, d.api, d.plan)
	}

	nodes := rollout.Nodes(hosts, set.nodes)
	options := d.commandOptions(phase, undo)
	if err := set.sendAndWait(ctx, d.api, command, nodes, options); err != nil {
		return err
	}
	if canaries {
		return set.checkCanaries(hosts)
	}
	return nil
}

// A roundReporter follows the commands of one phase. There is usually one, but if that would be too
// large, Set.sendAndWait sends several "rounds", each for the next hosts in order.
type roundReporter struct {
	driver phaseDriver
	phase  string
	unsent []rollout.Host // the hosts of the remaining rounds
}

// recordSent reports the start of a round. The first command of an installation also sets its RunID.
func (r *roundReporter) recordSent(commandID string, to []fleet.NodeView) {
	set := r.driver.installation.set
	set.RunID = cmp.Or(set.RunID, commandID)

	hosts := r.unsent[:len(to)]
	r.unsent = r.unsent[len(to):]

	title := r.phase
	if len(r.unsent) > 0 {
		title += fmt.Sprintf(" (keep this client running to start %d more)", len(r.unsent))
	}
	r.driver.progress.Sent(title, hosts, commandID)
}

// commandOptions returns the comment and rate control of a phase.
func (d phaseDriver) commandOptions(phase rollout.Phase, undo bool) run.Options {
	comment := "install missing patches: "
	if undo {
		comment = "undo patches: "
	}

	o := run.Options{
		DeliverWithin: run.PatchDelivery,
		Comment:       comment + phase.Name,
		Concurrency:   d.limits.AtOnce.String(),
		MaxErrors:     d.limits.MaxErrors.String(),
	}
	if phase.Name == rollout.Canaries {
		o.Concurrency = fleet.Unlimited
		o.MaxErrors = "0"
	}
	return o
}

// checkCanaries returns *rollout.Stopped unless all canaries have succeeded.
func (set *Set) checkCanaries(canaries []rollout.Host) error {
	for _, canary := range canaries {
		if h := set.Hosts[canary.ID]; h.Status != "Success" {
			return &rollout.Stopped{Phase: rollout.Canaries, Reason: h.Name + ": " + cmp.Or(h.Reason, h.Status)}
		}
	}
	return nil
}
