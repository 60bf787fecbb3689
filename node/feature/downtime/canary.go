package downtime

import (
	"fmt"
	"maps"
	"strconv"
	"strings"
	"time"

	"fleet/node/command/engine"
	"fleet/node/feature/patchrun"
	"fleet/node/fleet"
	"fleet/node/peer/rpc"
	"fleet/node/protocol/patchwire"
	"fleet/raftfsm/state"
)

// In a run with canaries, the first host to install a version is the canary for it, and hosts
// with the same version wait for its result. After installing, a canary watches its services for a
// while. Canaries are tracked only in memory, so a new leader has the versions tested again.
//
// The leader cannot verify which versions a host installs, or how they fared. If the error limit
// allows it, a second host therefore tests a version whose canary fails or stalls.
//
// A target is one host of one command. Its invocation (row) records its progress and result.

const (
	canaryWatch = 60 // default for canaryRun.watchSeconds

	// A host waits only for the canaries that start within chainTime of its first request, because
	// waiting uses up its timeout. After that it becomes a canary itself.
	chainTime = 5 * time.Minute
	trialAge  = 24 * time.Hour // how long a run's trials are kept after its last request

	// maxVersions bounds the versions that are remembered for one canary. Any others stay untested.
	maxVersions = 5000
)

// trials tracks the canaries of one run.
type trials struct {
	byPackage map[string]*trial
	byHost    map[target]bool // the canaries
	used      time.Time
}

// trial is the host that tests one version.
type trial struct {
	target
	began  time.Time
	second bool // it replaced another canary for the version
}

// canaryRun is how a command takes part in a patch run with canaries.
type canaryRun struct {
	key          string // identifies the run; "" if it uses no canaries
	watchSeconds int    // how long a canary watches its services
	initial      bool   // the command targets the initial canaries, which start together
}

// readCanaryRun finds the run that c belongs to. A run is either a task of an execution, such as a
// maintenance window, or a series of commands from a client, of which the first targets the canaries.
func readCanaryRun(v state.View, c *fleet.Command) canaryRun {
	if e := v.Execution(c.Execution); e != nil {
		return canaryRunOfTask(v, e, c.ID)
	}

	first := patchrun.FirstCommand(v, c)
	if !patchwire.PositionOf(first).Canaries {
		return canaryRun{watchSeconds: canaryWatch}
	}
	return canaryRun{
		key:          string(first.ID),
		initial:      first.ID == c.ID,
		watchSeconds: parseWatchSeconds(engine.Parameter(first, "WatchServices")),
	}
}

// canaryRunOfTask is readCanaryRun for a command that a task of an execution has sent.
func canaryRunOfTask(v state.View, e *state.Execution, command fleet.CommandID) canaryRun {
	run := canaryRun{watchSeconds: canaryWatch}
	step := e.Step(command)
	if step == nil {
		return run
	}

	tasks, _ := engine.InstallTasks(v, e)
	for _, task := range tasks {
		hasCanaries := task.Canary > 0 || task.CanaryHosts != nil
		if hasCanaries && task.Name == step.Task {
			run.key = e.ID + task.Name
			run.initial = step.Canaries
			run.watchSeconds = parseWatchSeconds(task.Parameters["WatchServices"])
		}
	}
	return run
}

// parseWatchSeconds reads the parameter WatchServices, which has one value if it is set.
func parseWatchSeconds(values []string) int {
	seconds, err := strconv.Atoi(strings.Join(values, ""))
	if err != nil {
		return canaryWatch
	}
	return seconds
}

// canaryRunOf caches readCanaryRun, which parses all host IDs of a rollout and is needed for each host.
func (g *Gate) canaryRunOf(v state.View, id fleet.CommandID) canaryRun {
	g.parsing.Lock()
	defer g.parsing.Unlock()

	run, known := g.canaryRuns[id]
	if !known {
		if g.canaryRuns == nil || len(g.canaryRuns) >= maxParsed {
			g.canaryRuns = map[fleet.CommandID]canaryRun{}
		}
		run = readCanaryRun(v, v.Command(id))
		g.canaryRuns[id] = run
	}
	return run
}

// decideCanary decides whether a host may install the package versions in req. The response tells it to
// Wait for a canary, to Stop because one has failed, or to install them as a canary and Watch its
// services. An empty response lets it install them as an ordinary host.
func (g *Gate) decideCanary(v state.View, t target, req *rpc.PatchBeginRequest) *rpc.PatchBeginResponse {
	run := g.canaryRunOf(v, t.command)
	if run.key == "" {
		return new(rpc.PatchBeginResponse)
	}

	g.mu.Lock()
	defer g.mu.Unlock()
	all := g.trialsOf(run.key)

	// The host asks again if it missed the first response.
	if all.byHost[t] {
		return &rpc.PatchBeginResponse{Watch: run.watchSeconds}
	}

	c := v.Command(t.command)
	resp := new(rpc.PatchBeginResponse)
	var untested []string
	extraCanary := false // the host becomes a canary even if every version already has one
	for _, name := range req.Packages {
		canary := all.byPackage[name]
		if canary == nil {
			untested = append(untested, name)
			continue
		}

		row := canary.row(v) // nil if the canary's command is archived
		switch {
		case run.initial: // the initial canaries do not wait for each other
			extraCanary = true
		case row == nil || row.State == fleet.Success:
			// The version has passed. An archived command has passed too, or the run would have ended.
		case canary.replaceable(c, row):
			untested = append(untested, name)
		case row.State.Final(): // the canary has failed, and no other host may take over
			return &rpc.PatchBeginResponse{Stop: fmt.Sprintf("%s, the canary for %.100s, did not succeed", canary.node, name)}
		case canary.startedTooLateFor(req) && !canary.second:
			// The host stops waiting and tests the version too. That is not allowed with a second
			// canary, because the first has already failed or stalled on this version.
			extraCanary = true
		default:
			resp.Wait = fmt.Sprintf("%s, the canary for %.100s", canary.node, name)
		}
	}

	if resp.Wait == "" && (extraCanary || len(untested) > 0) {
		all.assignCanary(t, untested)
		resp.Watch = run.watchSeconds
	}
	return resp
}

// trialsOf returns the trials of a run, and forgets those of old runs. The caller holds g.mu.
func (g *Gate) trialsOf(run string) *trials {
	maps.DeleteFunc(g.trials, func(_ string, all *trials) bool { return time.Since(all.used) > trialAge })
	if g.trials[run] == nil {
		g.trials[run] = &trials{byPackage: map[string]*trial{}, byHost: map[target]bool{}}
	}
	g.trials[run].used = time.Now()
	return g.trials[run]
}

// assignCanary makes a host the canary for some versions.
func (all *trials) assignCanary(t target, versions []string) {
	all.byHost[t] = true
	for _, name := range versions[:min(len(versions), maxVersions)] {
		previous := all.byPackage[name]
		if previous != nil && previous.target == t {
			continue // it listed the version twice, which must not make it the second canary
		}
		all.byPackage[name] = &trial{target: t, began: time.Now(), second: previous != nil}
	}
}

// startedTooLateFor reports whether the requesting host had already waited for chainTime, because
// of other canaries, when this one began.
func (canary *trial) startedTooLateFor(req *rpc.PatchBeginRequest) bool {
	waitedBeforeCanary := time.Duration(req.Waited) - time.Since(canary.began)
	return waitedBeforeCanary >= chainTime
}

// replaceable reports whether a host of c may take over from a canary that has not succeeded.
// The version may really be broken, so c's error limit must tolerate the failure of both hosts.
func (canary *trial) replaceable(c *fleet.Command, row *fleet.Invocation) bool {
	if canary.second {
		return false
	}
	_, tolerated := c.Limits()
	if row.State.Final() {
		// The canary may belong to an earlier command of the run, and then c does not count its failure.
		failures := max(c.Failures(), 1)
		const secondCanary = 1
		return failures+secondCanary <= tolerated
	}

	// Hosts wait for half of their timeout, and each of the two canaries gets half of that.
	timeout := time.Duration(c.ExecutionSeconds) * time.Second
	stalled := time.Since(canary.began) > timeout/4
	const bothCanaries = 2 // neither has a result yet, so both can still fail
	return stalled && c.Failures()+bothCanaries <= tolerated
}
