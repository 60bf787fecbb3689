package patching

// The client describes an installation as a maintenance window with one task and no schedule, and asks the
// voters to run that once.

import (
	"cmp"
	"context"
	"encoding/base64"
	"maps"
	"slices"
	"time"

	"fleet/node/api/client"
	"fleet/node/fleet"
	"fleet/node/operator"
	"fleet/node/operator/rollout"
	"fleet/node/operator/run"
	"fleet/node/operator/targets"
	"fleet/node/spec/patchspec"
	"fleet/node/spec/window"
	"fleet/raftfsm/entry"
)

// The watch times that the voters use for a task without WatchServices.
const (
	DefaultWatch       = 10 * time.Second
	DefaultCanaryWatch = time.Minute
)

// defaultTimeout is the longest default of any version of the patch document.
const defaultTimeout = 2 * time.Hour

// taskName names the only task of an installation.
const taskName = "patch"

// Start hands a whole plan to the voters, and returns the ID of the run. Hosts that are
// offline take part, so that the run reports them.
func (i *Installation) Start(ctx context.Context, api *client.Client, plan rollout.Plan, limits rollout.Options) (id string, _ error) {
	task, hosts := i.windowTask(plan, limits)

	// Both steps fail with TooLarge if there are too many host IDs, and the retry below covers both.
	err := i.addFirstSeen(ctx, api, &task)
	if err == nil {
		id, err = i.start(ctx, api, task, len(hosts), nil)
	}

	tooManyHosts := fleet.KindOf(err) == fleet.TooLarge && len(hosts) >= minSplit
	if tooManyHosts {
		return i.retryPacked(ctx, api, task, hosts, err)
	}
	return id, err
}

// windowTask converts a plan to the task of a window, and returns all hosts that it targets.
func (i *Installation) windowTask(plan rollout.Plan, limits rollout.Options) (fleet.WindowTask, []rollout.Host) {
	task := fleet.WindowTask{Name: taskName, Patch: fleet.PatchInstall, Parameters: maps.Clone(i.params)}
	delete(task.Parameters, "Operation") // the task sets it
	if !i.Followed {
		delete(task.Parameters, "Format") // people read the task's output, instead of Follow
	}
	if i.Watch == DefaultWatch && i.CanaryWatch == DefaultCanaryWatch {
		delete(task.Parameters, "WatchServices")
	}

	hosts := slices.Clone(plan.Away)
	for _, phase := range plan.Phases {
		hosts = append(hosts, phase.Hosts...)
		if phase.Name == rollout.Canaries {
			task.CanaryHosts = &fleet.WindowTarget{InstanceIds: hostIDs(phase.Hosts)}
		}
	}
	task.Targets = []fleet.WindowTarget{{InstanceIds: hostIDs(hosts)}}
	task.MaxConcurrency, task.MaxErrors = plan.Limits(limits)
	return task, hosts
}

// retryPacked starts the task with its host IDs in a compact binary form, outside the window's
// text. The voters then also split a command that is too large. If packing does not help,
// retryPacked returns tooLarge, the error of the first attempt.
func (i *Installation) retryPacked(ctx context.Context, api *client.Client, task fleet.WindowTask, hosts []rollout.Host,
	tooLarge error) (string, error) {
	packed, err := entry.PackIDs(operator.Map(hosts, func(h rollout.Host) string { return string(h.ID) }))
	if err != nil {
		return "", err
	}

	task.Targets = nil
	id, err := i.start(ctx, api, task, len(hosts), packed)
	if fleet.KindOf(err) == fleet.TooLarge {
		return "", tooLarge
	}
	return id, err
}

// start asks the voters to run a task, and returns the ID of the run. packed is nil if the task
// lists its own targets.
func (i *Installation) start(ctx context.Context, api *client.Client, task fleet.WindowTask, hostCount int, packed []byte) (string, error) {
	content, err := window.Encode(&fleet.Window{Duration: i.duration(hostCount).String(), Tasks: []fleet.WindowTask{task}})
	if err != nil {
		return "", err
	}
	if len(content) > window.MaxRolloutContent {
		return "", fleet.Errorf(fleet.TooLarge, "the rollout's scripts, baseline, approval dates and %d host IDs total %s; the limit is %s",
			hostCount, operator.Size(uint64(len(content))), operator.Size(window.MaxRolloutContent)).
			WithHint("select fewer hosts")
	}

	return api.SignalExecution(ctx, fleet.SignalExecutionRequest{
		Action:            fleet.SignalStart,
		Type:              fleet.RolloutType,
		Content:           string(content),
		PackedInstanceIds: base64.StdEncoding.EncodeToString(packed),
		Role:              i.Role,
		Comment:           i.Reason,
	})
}

// duration returns for how long a run may start hosts. If someone waits for it, that is only as long as its
// hosts could take one after another. A cluster that is repaired hours later must not be patched by surprise.
func (i *Installation) duration(hosts int) time.Duration {
	if !i.Followed {
		return window.MaxDuration
	}
	perHost := run.PatchDelivery + cmp.Or(i.timeout, defaultTimeout)
	return min(run.PatchDelivery+time.Duration(hosts-1)*perHost, window.MaxDuration).Round(time.Minute)
}

func hostIDs(hosts []rollout.Host) []fleet.NodeID {
	return operator.Map(hosts, func(h rollout.Host) fleet.NodeID { return h.ID })
}

// IsDetached reports whether a run is an installation that Start began.
func IsDetached(r fleet.ExecutionView) bool {
	return r.Type == fleet.RolloutType && (len(r.Steps) == 0 || r.Steps[0].Task == taskName)
}

// addFirstSeen adds to the task the dates on which the fleet first saw each update. The client
// must supply them, because they come from the inventory, which voters cannot use when they
// derive a command.
func (i *Installation) addFirstSeen(ctx context.Context, api *client.Client, task *fleet.WindowTask) error {
	command, err := run.BuiltIn(patchspec.Document, maps.Clone(i.params), run.Options{})
	if err != nil {
		return err
	}

	// The command is never sent: Bind only serves to look up the dates. It does so before it checks
	// the size, so keep the dates even after an error, for retryPacked.
	notes, err := command.Bind(ctx, api, targets.Named(i.set.nodes))
	i.set.Notes = append(i.set.Notes, notes...)
	if dates := command.Parameters()["FirstSeen"]; len(dates) > 0 {
		task.Parameters["FirstSeen"] = dates
	}
	return err
}
