package associations

// This file explains why hosts failed in a rollout, the run that tries a version of an association. Each
// step of a rollout sends a command, so the reasons come from the hosts' results for those commands.

import (
	"cmp"
	"context"
	"fmt"
	"slices"
	"strings"

	"fleet/node/api/client"
	"fleet/node/fleet"
	"fleet/node/operator/run"
)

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
	hasStarted := host.Started != 0
	switch host.StatusDetails {
	case "Success", "Terminated":
		return false
	case "Undeliverable":
		return !host.Has(fleet.HostOffline)
	case "Cancelled":
		return hasStarted
	case "DeliveryTimedOut":
		// A timeout is a failure only if the command reached the host, which then started it,
		// stopped reporting or declined it.
		if host.Has(fleet.HostNotReached) {
			return false
		}
		return hasStarted || host.Has(fleet.HostSilent) || host.Has(fleet.HostDeclined)
	}
	return true
}

// reasonOf returns why a host failed, with the last line of its stderr if that adds anything, as in
// "exit code 1: nginx: configuration test failed".
func reasonOf(host *fleet.InvocationEvent) string {
	outcome := host.StatusDetails
	if outcome == "Failed" {
		outcome = fmt.Sprint("exit code ", host.ResponseCode)
	}
	reason := cmp.Or(host.Reason, outcome)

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
