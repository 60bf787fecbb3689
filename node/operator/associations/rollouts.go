package associations

// An association is a document that hosts apply, usually on a schedule. The voters first try each
// new version in a rollout. If that passes, it "activates" the version, and hosts repeat it on
// their own. Otherwise they keep the previous one. The exception is fleet.ModeSSM, in which even a
// failed rollout activates its version.

import (
	"cmp"
	"context"
	"fmt"
	"slices"
	"strings"
	"time"

	"fleet/node/api/client"
	"fleet/node/document"
	"fleet/node/fleet"
	"fleet/node/lib/sleep"
	"fleet/node/operator/executions"
	"fleet/node/operator/run"
	"fleet/node/spec/association"
)

const (
	poll = 200 * time.Millisecond

	// These limit the wait for a rollout to start.
	maxBlocked = 10 * time.Second // if the association has a problem
	maxPending = 2 * time.Minute

	maxReportDelay = 10 * time.Second
	sampledHosts   = 3
)

// Rolling reports whether a rollout is in progress.
func Rolling(v *fleet.AssociationView) bool { return v.Rollout != nil && !v.Rollout.Status.Final() }

// Busy reports whether a rollout is in progress or about to start.
func Busy(v *fleet.AssociationView) bool { return v.Pending || Rolling(v) }

// Passed reports whether the last rollout passed, and activated the association's newest version.
func Passed(v *fleet.AssociationView) bool {
	return !Busy(v) && v.ActiveVersion == v.Version && !LastRolloutFailed(v)
}

// LastRolloutFailed reports whether an association's last rollout did not pass.
func LastRolloutFailed(v *fleet.AssociationView) bool {
	if v.Rollout == nil || Rolling(v) {
		return false
	}
	if FailedButActivated(v) {
		// Hosts normally retry the active version, so the failure may be over. It still counts if
		// only the voters start runs, or if a one-time rollout stopped before it reached every host.
		hostsHeldBack := v.Schedule == fleet.ScheduleOnce && v.Rollout.Hosts.NotStarted > 0
		return v.RunByVoters || hostsHeldBack
	}
	return !v.Rollout.Activated
}

// FailedButActivated reports whether the last rollout activated its version only because of fleet.ModeSSM.
func FailedButActivated(v *fleet.AssociationView) bool {
	if v.Mode != fleet.ModeSSM || v.Rollout == nil || !v.Rollout.Activated {
		return false
	}
	status := v.Rollout.Status
	return status == fleet.ExecutionFailed || status == fleet.ExecutionCancelled || status == fleet.ExecutionCutOff
}

// Start rolls out the newest version again, and returns the ID of the rollout.
func Start(ctx context.Context, api *client.Client, name string) (string, error) {
	return api.SignalExecution(ctx, fleet.SignalExecutionRequest{Action: fleet.SignalStart, Type: fleet.AssociationType, Name: name})
}

// Progress holds the progress callbacks of Follow.
type Progress struct {
	Pending func(*fleet.AssociationView)      // called while no rollout has started
	Rollout func(*fleet.ExecutionView, error) // as for executions.Wait
}

// Follow returns the state of an association once the rollouts of a version have ended, or a
// newer version has replaced it. The state is still Pending if a rollout does not start in time.
// started is the ID that Start returned, if any.
func Follow(ctx context.Context, api *client.Client, name string, version uint32, started string, p Progress) (*fleet.AssociationView, error) {
	if started != "" {
		if _, err := executions.Wait(ctx, api, started, p.Rollout); err != nil {
			return nil, err
		}
	}

	for {
		v, err := awaitRollout(ctx, api, name, version, p)
		if err != nil {
			return nil, err
		}
		if v.Version > version || !Rolling(v) {
			return v, nil
		}
		if _, err := executions.Wait(ctx, api, v.Rollout.ExecutionId, p.Rollout); err != nil {
			return nil, err
		}
	}
}

// awaitRollout polls an association while the rollout of a version is pending, and returns its last
// state. It stops waiting after maxPending, or after maxBlocked if the association has a problem.
func awaitRollout(ctx context.Context, api *client.Client, name string, version uint32, p Progress) (*fleet.AssociationView, error) {
	since := time.Now()
	for {
		v, err := State(ctx, api, name)
		switch waited := time.Since(since); {
		case err != nil:
			if !executions.Transient(err) || waited > maxPending {
				return nil, err
			}
			p.Rollout(nil, err)
		case v.Version > version, Rolling(v), !v.Pending:
			return v, nil
		case waited > maxPending, v.Problem != "" && waited > maxBlocked:
			return v, nil
		case v.Problem != "" || waited > time.Second: // a short wait is not worth reporting
			p.Pending(v)
		}

		if !sleep.For(ctx, poll) {
			return nil, context.Cause(ctx)
		}
	}
}

// AwaitReports waits briefly until the voters have the results of a rollout that passed.
func AwaitReports(ctx context.Context, api *client.Client, r *fleet.ExecutionView) {
	ctx, cancel := context.WithTimeout(ctx, maxReportDelay)
	defer cancel()
	for !statusesReflectRollout(ctx, api, r) {
		if !sleep.For(ctx, poll) {
			return
		}
	}
}

// ReportsMayLag reports whether hosts failed in a rollout so recently that their status may
// still be that of an earlier run.
func ReportsMayLag(v *fleet.AssociationView, now time.Time) bool {
	r := v.Rollout
	return r != nil && r.Hosts.Failed > v.Hosts.Failed && now.Sub(time.Unix(0, r.Ended.Nanos())) < maxReportDelay
}

// statusesReflectRollout reports whether the hosts' statuses reflect a rollout. The wait is only a convenience,
// so a status that cannot be read counts as current.
func statusesReflectRollout(ctx context.Context, api *client.Client, r *fleet.ExecutionView) bool {
	hosts, err := api.AssociationHosts(ctx, fleet.DescribeAssociationHostsRequest{Name: r.Name})
	if err != nil {
		return true
	}

	expected := min(len(hosts), r.Hosts.Succeeded+r.Hosts.Failed)
	current := slices.DeleteFunc(hosts, func(h fleet.AssociationHost) bool {
		return h.Version != r.Version || h.Status == fleet.SyncUnknown
	})
	if len(current) < expected {
		return false
	}

	// A report does not identify its run, so it may be left over from an earlier rollout of this
	// version. Ask a sample of the hosts whether their latest run has the reported status.
	for _, h := range current[:min(len(current), sampledHosts)] {
		own, err := api.AssociationRuns(ctx, fleet.DescribeAssociationRunsRequest{Name: r.Name, InstanceId: h.InstanceId})
		if err != nil || len(own.Runs) == 0 {
			continue
		}
		if latest := own.Runs[0]; latest.Ended != 0 && latest.Status != h.Status {
			return false
		}
	}
	return true
}

// Reapplies reports whether hosts run the active version again after a rollout that failed.
func Reapplies(ctx context.Context, api *client.Client, v *fleet.AssociationView) bool {
	a, err := Active(ctx, api, v)
	return err == nil && association.ScheduleOf(a).Recurs() && !association.RunByVoters(a) && v.Mode != fleet.ModeSSM
}

// Failure is why some hosts failed in a rollout.
type Failure struct {
	Hosts     []string        `json:"Hosts"`
	Reason    string          `json:"Reason"`
	CommandId fleet.CommandID `json:"CommandId"`
}

// Failures groups the failed hosts of a rollout by reason.
func Failures(ctx context.Context, api *client.Client, r *fleet.ExecutionView) (all []Failure, _ error) {
	for _, step := range r.Steps {
		if step.Hosts.Failed == 0 || step.CommandId == "" {
			continue
		}
		answers, err := run.Present(ctx, api, step.CommandId)
		if err != nil {
			return all, err
		}

		for _, host := range answers.Sorted() {
			var reason string
			switch {
			case countsAsFailed(&host):
				reason = reasonOf(&host)
			case host.Status == "Success" && slices.Contains(r.Failed, host.Name):
				reason = "the host reported success, but its result could not be verified"
			default:
				continue
			}

			i := slices.IndexFunc(all, func(f Failure) bool { return f.Reason == reason })
			if i < 0 {
				i = len(all)
				all = append(all, Failure{Reason: reason, CommandId: step.CommandId})
			}
			all[i].Hosts = append(all[i].Hosts, host.Name)
		}
	}
	return all, nil
}

// countsAsFailed reports whether a rollout counts a final result as failed, rather than as offline
// or not started.
func countsAsFailed(host *fleet.InvocationEvent) bool {
	switch host.StatusDetails {
	case "Success", "Terminated":
		return false
	case "Undeliverable":
		return !fleet.HostOffline.In(host.Reason)
	case "Cancelled":
		return host.Started != 0
	case "DeliveryTimedOut":
		if fleet.HostNotReached.In(host.Reason) {
			return false
		}
		return host.Started != 0 || fleet.HostSilent.In(host.Reason) || fleet.HostDeclined.In(host.Reason)
	}
	return true
}

// explainOldHost rewords an older host's rejection of hooks, which names only a reserved parameter.
func explainOldHost(reason string) string {
	if strings.Contains(reason, document.Hooks) {
		return "the host needs release 0.5.0 for the scripts Before, After and Health"
	}
	return reason
}

// reasonOf returns why a host failed, with the last line of its stderr if that adds anything, as in
// "exit code 1: nginx: configuration test failed".
func reasonOf(host *fleet.InvocationEvent) string {
	outcome := host.StatusDetails
	if outcome == "Failed" {
		outcome = fmt.Sprint("exit code ", host.ResponseCode)
	}
	reason := cmp.Or(explainOldHost(host.Reason), outcome)

	// Steps also print diffs of files on stderr, which are not error messages.
	stderr := strings.TrimSpace(fileDiff.ReplaceAllString(run.Text(host.Stderr), ""))
	lastLine := stderr[strings.LastIndexByte(stderr, '\n')+1:]
	if host.Stderr.Truncated || strings.Contains(reason, lastLine) {
		return reason
	}

	// The reason may end with a shortened copy of that line. Complete it instead of repeating it.
	const comparedBytes = 100
	start := lastLine[:min(len(lastLine), comparedBytes)]
	if before, _, found := strings.Cut(reason, start); found {
		return before + lastLine
	}
	return reason + ": " + lastLine
}
