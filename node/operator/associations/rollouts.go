package associations

// An association is a document that hosts apply, usually on a schedule. The voters first try each
// new version in a rollout. If that passes, it "activates" the version, and hosts repeat it on
// their own. Otherwise they keep the previous one. The exception is fleet.ModeSSM, in which even a
// failed rollout activates its version.

import (
	"context"
	"slices"
	"time"

	"fleet/node/api/client"
	"fleet/node/fleet"
	"fleet/node/lib/sleep"
	"fleet/node/operator/executions"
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
		rollout, err := executions.Wait(ctx, api, started, p.Rollout)
		if err != nil {
			return nil, err
		}
		if rollout.Started == 0 {
			return stateAfterRejection(ctx, api, rollout)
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

// AwaitedState is State for an association that the caller has stored or started, so its name is correct.
func AwaitedState(ctx context.Context, api *client.Client, name string) (*fleet.AssociationView, error) {
	v, err := State(ctx, api, name)
	if fleet.KindOf(err) == fleet.NotFound {
		return nil, fleet.Errorf(fleet.NotFound, "association %s was removed while this command waited for it", name).
			WithHint("hosts keep what they have applied; see who removed it with: fleet audit ls --action DefineAssociation")
	}
	return v, err
}

// stateAfterRejection returns the state of an association with a rollout that ended before it started.
// The voters' view omits such a rollout, and has the previous one, which may have passed.
func stateAfterRejection(ctx context.Context, api *client.Client, rollout *fleet.ExecutionView) (*fleet.AssociationView, error) {
	v, err := AwaitedState(ctx, api, rollout.Name)
	if err != nil {
		return nil, err
	}
	v.Rollout = rollout
	return v, nil
}

// awaitRollout polls an association while the rollout of a version is pending, and returns its last
// state. It stops waiting after maxPending, or after maxBlocked if the association has a problem.
func awaitRollout(ctx context.Context, api *client.Client, name string, version uint32, p Progress) (*fleet.AssociationView, error) {
	since := time.Now()
	for {
		v, err := AwaitedState(ctx, api, name)
		waited := time.Since(since)
		switch {
		case err != nil:
			if !executions.Transient(err) || waited > maxPending {
				return nil, err
			}
			p.Rollout(nil, err)
		case !isRolloutPending(v, version), waitedTooLong(v, waited):
			return v, nil
		case v.Problem != "" || waited > time.Second: // a short wait is not worth reporting
			p.Pending(v)
		}

		if !sleep.For(ctx, poll) {
			return nil, context.Cause(ctx)
		}
	}
}

// isRolloutPending reports whether the rollout of a version has yet to start.
func isRolloutPending(v *fleet.AssociationView, version uint32) bool {
	replaced := v.Version > version
	return v.Pending && !replaced && !Rolling(v)
}

func waitedTooLong(v *fleet.AssociationView, waited time.Duration) bool {
	if v.Problem != "" {
		return waited > maxBlocked
	}
	return waited > maxPending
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
	if v.Rollout == nil {
		return false
	}
	hasUnreportedFailures := v.Rollout.Hosts.Failed > v.Hosts.Failed
	endedAt := time.Unix(0, v.Rollout.Ended.Nanos())
	return hasUnreportedFailures && now.Sub(endedAt) < maxReportDelay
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
	if err != nil {
		return false
	}
	runByHosts := association.ScheduleOf(a).Recurs() && !association.RunByVoters(a)
	return runByHosts && v.Mode != fleet.ModeSSM
}
