package service

// This file judges one observation of a service that is expected to run. stable.go judges it over time.

import (
	"cmp"
	"context"
	"maps"
	"math"
	"slices"
	"strconv"
	"strings"
	"time"
)

const healthProperties = "Id,LoadState,ActiveState,SubState,UnitFileState,FragmentPath,Transient,Type,Restart," +
	"BusName,Triggers,TriggeredBy,BindsTo,ExecMainCode,InvocationID,NRestarts,ActiveEnterTimestampMonotonic"

// observe returns services by Id, so a name that has become an alias leads to the renamed unit. It
// also returns the units that start the inactive ones, or that these start.
func (c Client) observe(ctx context.Context, names []string) (units, triggers map[string]Unit, _ error) {
	units, err := c.ShowAll(ctx, healthProperties, names)
	if err != nil {
		return nil, nil, err
	}

	var triggerNames []string
	for _, u := range units {
		if u["ActiveState"] == "inactive" {
			triggerNames = append(triggerNames, strings.Fields(u["TriggeredBy"]+" "+u["Triggers"])...)
		}
	}
	triggers, err = c.ShowAll(ctx, "Id,ActiveState", triggerNames)
	return units, triggers, err
}

// down reports whether a service that was running before should be running, and is not.
func (u Unit) down(triggers map[string]Unit) bool {
	if u.Running() {
		// An init script stays active without its daemon.
		return u["SubState"] == "exited" && u["Type"] == "forking"
	}
	if u["ActiveState"] != "inactive" {
		return true // it has failed, or is between two states
	}

	// An update may replace a socket by its service, which then listens by itself.
	if strings.HasSuffix(u["Id"], ".socket") {
		return triggers[u["Triggers"]]["ActiveState"] != "active"
	}

	// D-Bus starts its services on demand, and a oneshot service is meant to end.
	if u["BusName"] != "" || u["Type"] == "oneshot" {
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

// onDemand reports whether it is normal for a service to exit and be started again.
func (u Unit) onDemand() bool {
	hasTrigger := u["TriggeredBy"] != "" || u["BusName"] != ""
	return u["Type"] == "oneshot" || (hasTrigger && u["Restart"] != "always")
}

// awaitsRestart reports whether a service has ended, and systemd is about to restart it.
func (u Unit) awaitsRestart() bool { return strings.Contains(u["SubState"], "auto-restart") }

// runID changes whenever a service restarts. NRestarts would not do, because a manual restart resets
// it. For a service that starts on demand, however, only the automatic restarts count.
func (u Unit) runID() string {
	if u.onDemand() {
		return u["NRestarts"]
	}
	return cmp.Or(u["InvocationID"], u["ActiveEnterTimestampMonotonic"]) // systemd before 232 has no ID
}

// longAgo is the age of a start whose time is unknown.
const longAgo = time.Duration(math.MaxInt32) * time.Second

// Uptime returns how long a unit has been running. It is very long if that is unknown, or the unit is not running.
func (u Unit) Uptime() time.Duration {
	age, known := u.since("ActiveEnterTimestampMonotonic")
	if !known || !u.Running() {
		return longAgo
	}
	return age
}

// FailedFor returns, for each of these units that is in the state "failed", how long ago it failed.
func (c Client) FailedFor(ctx context.Context, names []string) (map[string]time.Duration, error) {
	units, err := c.ShowAll(ctx, "Id,ActiveState,InactiveEnterTimestampMonotonic", names)
	ages := map[string]time.Duration{}
	for name, u := range units {
		if u["ActiveState"] == "failed" {
			ages[name], _ = u.since("InactiveEnterTimestampMonotonic") // without a time, it has just failed
		}
	}
	return ages, err
}

// CrashedAfter returns the services that a change started, that outlasted it, and that have failed
// since. began and ended are how long ago the change did so.
func (c Client) CrashedAfter(ctx context.Context, began, ended time.Duration) (crashed []string, _ error) {
	failed, err := c.listUnits(ctx, "service", "failed")
	if err != nil {
		return nil, err
	}
	units, err := c.ShowAll(ctx, "Id,ActiveEnterTimestampMonotonic,InactiveEnterTimestampMonotonic", failed)

	for _, name := range slices.Sorted(maps.Keys(units)) {
		sinceStart, started := units[name].since("ActiveEnterTimestampMonotonic")
		sinceFailure, _ := units[name].since("InactiveEnterTimestampMonotonic")
		startedByChange := started && ended <= sinceStart && sinceStart <= began
		if startedByChange && sinceFailure <= ended {
			crashed = append(crashed, name)
		}
	}
	return crashed, err
}

// since returns the age of a monotonic timestamp, if the unit has it.
func (u Unit) since(property string) (age time.Duration, known bool) {
	microseconds, err := strconv.ParseInt(u[property], 10, 64)
	if err != nil {
		return 0, false
	}
	return max(0, monotonicNow()-time.Duration(microseconds)*time.Microsecond), true
}

// sinceRestart returns how long ago a service got its runID.
func (u Unit) sinceRestart() time.Duration {
	if u.onDemand() && !u.restartedBySystemd() {
		return longAgo
	}
	return u.Uptime()
}

// restartedBySystemd reports whether the current run of a service follows an automatic restart.
func (u Unit) restartedBySystemd() bool {
	if u["NRestarts"] == "" { // systemd before 235 does not count them, so any start may be one
		return u["Restart"] != "no"
	}
	return u["NRestarts"] != "0"
}

// temporary reports whether a unit's definition can disappear although nobody removes it.
func (u Unit) temporary() bool {
	return u["Transient"] == "yes" || u["LoadState"] == "not-found" || strings.HasPrefix(u["FragmentPath"], "/run/systemd/system/")
}

// servesOneConnection reports whether a service is an instance that a socket started for one client.
func (u Unit) servesOneConnection() bool {
	return strings.Contains(u["Id"], "@") && strings.Contains(u["TriggeredBy"], ".socket") && u["Restart"] == "no"
}
