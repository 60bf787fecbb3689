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
	before := map[string]string{}
	for {
		var restarts map[string]string
		stopped, restarts, err = stoppedServices(ctx, t, names)
		if err != nil {
			return nil, err
		}

		// A service in a crash loop can be running at every poll, so compare its restart count.
		for name, n := range restarts {
			if old, ok := before[name]; ok && old != n {
				stopped = append(stopped, name+" (keeps restarting)")
			}
		}
		before = restarts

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

	var sockets []string
	for _, u := range units {
		if u["ActiveState"] == "inactive" {
			sockets = append(sockets, strings.Fields(u["TriggeredBy"])...)
		}
	}
	triggers, err := showUnits(ctx, t, sockets)

	restarts = map[string]string{}
	for name, u := range units {
		restarts[name] = u["NRestarts"]
		if serviceDown(u, triggers) {
			stopped = append(stopped, fmt.Sprintf("%s (%s)", name, u["SubState"]))
		}
	}
	return stopped, restarts, err
}

// serviceDown reports whether a service that was running before should be running, and is not.
func serviceDown(u service.Unit, triggers map[string]service.Unit) bool {
	if u["ActiveState"] == "active" {
		// An init script stays active without its daemon.
		return u["SubState"] == "exited" && u["Type"] == "forking"
	}
	if u["ActiveState"] != "inactive" {
		return true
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
		return true
	}

	for _, name := range strings.Fields(u["TriggeredBy"]) {
		if triggers[name]["ActiveState"] == "active" {
			return false // its socket or timer starts it when needed
		}
	}
	return true
}

func serviceNames(stopped []string) (names []string) {
	for _, s := range stopped {
		name, _, _ := strings.Cut(s, " ")
		names = append(names, name)
	}
	return names
}

// stillFailing returns the services of a report that are still down, unless an operator has
// reset, stopped or disabled them.
func stillFailing(ctx context.Context, t *pkgtool.Tools, stopped []string) []string {
	still, _, err := stoppedServices(ctx, t, serviceNames(stopped))
	units, unread := showUnits(ctx, t, serviceNames(still))
	if err != nil || unread != nil {
		return stopped // nothing better is known
	}

	return slices.DeleteFunc(still, func(s string) bool {
		name, dead := strings.CutSuffix(s, " (dead)")
		if !dead {
			return false
		}
		stoppedSince := !slices.Contains(stopped, s) // the report has it in another state
		return stoppedSince || units[name]["UnitFileState"] != "enabled"
	})
}
