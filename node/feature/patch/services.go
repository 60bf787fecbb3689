package patch

import (
	"context"
	"fmt"
	"slices"
	"strings"
	"time"

	"fleet/node/lib/sleep"
	"fleet/node/system/pkgtool"
	"fleet/node/system/service"
)

// This file checks that the services that ran before an installation still run after it.
//
// A service that is down is described as in the report, with systemd's SubState: "nginx.service
// (failed)" if systemd has given up on it, or "nginx.service (dead)" if it is merely stopped.

func serviceClient(t *pkgtool.Tools) service.Client {
	return func(ctx context.Context, program string, args ...string) (string, error) {
		return t.Read(ctx, append([]string{program}, args...)...)
	}
}

// runningServices returns the running services, or nil on a host without systemd.
func runningServices(ctx context.Context, t *pkgtool.Tools) ([]string, error) {
	if t.Find("systemctl") == "" {
		return nil, nil
	}
	all, err := serviceClient(t).RunningServices(ctx)
	if pkgtool.FailedWith(err, "not been booted with systemd", "Failed to connect to bus") {
		return nil, nil
	}
	// A user's service manager comes and goes with their sessions.
	return slices.DeleteFunc(all, func(name string) bool { return strings.HasPrefix(name, "user@") }), err
}

const (
	serviceStart = 90 * time.Second // how long a service may take to come back
	servicePoll  = 2 * time.Second  // poll interval
)

// awaitServices waits until the named services have all run for stableFor without a restart,
// and returns those that do not.
func awaitServices(ctx context.Context, t *pkgtool.Tools, names []string, stableFor time.Duration) (stopped []string, err error) {
	if len(names) == 0 {
		return nil, nil
	}

	deadline := time.Now().Add(serviceStart + stableFor)
	var healthySince time.Time // since when all services have been running
	previousRestarts := map[string]string{}
	for {
		var restarts map[string]string
		stopped, restarts, err = stoppedServices(ctx, t, names)
		if err != nil {
			return nil, err
		}

		// A service in a crash loop can be running at every poll, so compare its restart count.
		for name, n := range restarts {
			if old, ok := previousRestarts[name]; ok && old != n {
				stopped = append(stopped, name+" (keeps restarting)")
			}
		}
		previousRestarts = restarts

		now := time.Now()
		switch {
		case len(stopped) > 0:
			healthySince = time.Time{}
		case healthySince.IsZero():
			healthySince = now
		}

		stable := !healthySince.IsZero() && now.Sub(healthySince) >= stableFor
		mayRecover := slices.ContainsFunc(stopped, func(s string) bool { return !strings.HasSuffix(s, "(failed)") })
		allFailed := len(stopped) > 0 && !mayRecover
		if stable || allFailed || now.After(deadline) {
			slices.Sort(stopped)
			return stopped, nil
		}
		if !sleep.For(ctx, servicePoll) {
			return stopped, context.Cause(ctx)
		}
	}
}

func showUnits(ctx context.Context, t *pkgtool.Tools, names []string) (map[string]service.Unit, error) {
	const properties = "Id,ActiveState,SubState,BusName,TriggeredBy,Transient,LoadState,NRestarts,Type,BindsTo,UnitFileState,Restart,ExecMainCode"
	return serviceClient(t).ShowAll(ctx, properties, names)
}

// stoppedServices returns the named services that are down, as "NAME (STATE)", and how often
// each has restarted.
func stoppedServices(
	ctx context.Context, t *pkgtool.Tools, names []string,
) (stopped []string, restarts map[string]string, _ error) {
	units, err := showUnits(ctx, t, names)
	if err != nil {
		return nil, nil, err
	}

	// An inactive service may only be waiting for its socket or timer, so look those up too. If that
	// fails, the error is returned beside the services that appear to be down.
	var triggerNames []string
	for _, u := range units {
		if u["ActiveState"] == "inactive" {
			triggerNames = append(triggerNames, strings.Fields(u["TriggeredBy"])...)
		}
	}
	triggers, triggersErr := showUnits(ctx, t, triggerNames)

	restarts = map[string]string{}
	for name, u := range units {
		restarts[name] = u["NRestarts"]
		if serviceDown(u, triggers) {
			stopped = append(stopped, fmt.Sprintf("%s (%s)", name, u["SubState"]))
		}
	}
	return stopped, restarts, triggersErr
}

// serviceDown reports whether a service that was running before should be running, and is not.
func serviceDown(u service.Unit, triggers map[string]service.Unit) bool {
	if u["ActiveState"] == "active" {
		// An init script stays active without its daemon.
		return u["SubState"] == "exited" && u["Type"] == "forking"
	}
	if u["ActiveState"] != "inactive" {
		return true // it has failed, or is between two states
	}

	// D-Bus starts its services on demand, and a transient or removed unit does not come back.
	if u["BusName"] != "" || u["Transient"] == "yes" || u["LoadState"] == "not-found" {
		return false
	}

	// ExecMainCode is 0 before the first start, 1 after an exit, and 2 after a signal.
	hasRun := u["ExecMainCode"] != "0"
	exitedWhenIdle := u["ExecMainCode"] == "1" && u["Restart"] != "always"
	enabled := u["UnitFileState"] == "enabled"
	if strings.Contains(u["BindsTo"], ".service") && (enabled || hasRun) {
		return true // another service took it down
	}
	if enabled && !exitedWhenIdle {
		return true // it is meant to run from boot, even if it also has a socket or timer
	}

	for _, name := range strings.Fields(u["TriggeredBy"]) {
		if triggers[name]["ActiveState"] == "active" {
			return false // its socket or timer starts it when needed
		}
	}
	return true
}

// serviceNames returns the NAME of each "NAME (STATE)".
func serviceNames(stopped []string) (names []string) {
	for _, s := range stopped {
		name, _, _ := strings.Cut(s, " ")
		names = append(names, name)
	}
	return names
}

// stillFailing returns the services of a report that are still down, unless an operator has
// reset, stopped or disabled them.
func stillFailing(ctx context.Context, t *pkgtool.Tools, reported []string) []string {
	down, _, downErr := stoppedServices(ctx, t, serviceNames(reported))
	units, unitsErr := showUnits(ctx, t, serviceNames(down))
	if downErr != nil || unitsErr != nil {
		return reported // nothing better is known
	}

	// Resetting or stopping a service makes it "dead". So a dead service still counts only if the
	// report already had it in that state, and it is enabled.
	return slices.DeleteFunc(down, func(entry string) bool {
		name, dead := strings.CutSuffix(entry, " (dead)")
		if !dead {
			return false
		}
		stoppedSinceReport := !slices.Contains(reported, entry)
		return stoppedSinceReport || units[name]["UnitFileState"] != "enabled"
	})
}
