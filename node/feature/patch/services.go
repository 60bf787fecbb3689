package patch

import (
	"context"
	"fmt"
	"slices"
	"strings"
	"time"

	"fleet/node/lib/sleep"
	"fleet/node/system/service"
)

func (t *Tools) services() service.Client {
	return func(ctx context.Context, program string, args ...string) (string, error) {
		return t.Read(ctx, append([]string{program}, args...)...)
	}
}

// runningServices returns the running services, or nil on a host without systemd.
func (t *Tools) runningServices(ctx context.Context) ([]string, error) {
	if t.Find("systemctl") == "" {
		return nil, nil
	}
	all, err := t.services().RunningServices(ctx)
	if FailedWith(err, "not been booted with systemd", "Failed to connect to bus") {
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
func (t *Tools) awaitServices(ctx context.Context, names []string, stableFor time.Duration) (stopped []string, err error) {
	if len(names) == 0 {
		return nil, nil
	}

	deadline := time.Now().Add(serviceStart + stableFor)
	var healthySince time.Time // since when all services have been running
	before := map[string]string{}
	for {
		var restarts map[string]string
		stopped, restarts, err = t.stoppedServices(ctx, names)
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

func (t *Tools) showUnits(ctx context.Context, names []string) (map[string]service.Unit, error) {
	const properties = "Id,ActiveState,SubState,BusName,TriggeredBy,Transient,LoadState,NRestarts,Type,BindsTo,UnitFileState,Restart,ExecMainCode"
	return t.services().ShowAll(ctx, properties, names)
}

// stoppedServices returns the named services that are down, as "NAME (STATE)", and how often
// each has restarted.
func (t *Tools) stoppedServices(ctx context.Context, names []string) (stopped []string, restarts map[string]string, _ error) {
	units, err := t.showUnits(ctx, names)
	if err != nil {
		return nil, nil, err
	}

	var sockets []string
	for _, u := range units {
		if u["ActiveState"] == "inactive" {
			sockets = append(sockets, strings.Fields(u["TriggeredBy"])...)
		}
	}
	triggers, err := t.showUnits(ctx, sockets)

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
func (t *Tools) stillFailing(ctx context.Context, stopped []string) []string {
	still, _, err := t.stoppedServices(ctx, serviceNames(stopped))
	units, unread := t.showUnits(ctx, serviceNames(still))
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
