package patchgate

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
// with the same version wait for its result. A new leader has the versions tested again.
//
// The leader cannot verify which versions a host installs, or how they fared. If the error limit
// allows it, a second host therefore tests a version whose canary fails or stalls.

const (
	canaryWatch = 60 // seconds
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

// canaries returns a key for the patch run that c belongs to, or "" if the run uses no
// canaries. watch is how many seconds a canary watches its services. chosen reports whether c
// targets the initial canaries, which start together.
func canaries(v state.View, c *fleet.Command) (run string, watch int, chosen bool) {
	var seconds []string
	if e := v.Execution(c.Execution); e != nil {
		tasks, _ := engine.InstallTasks(v, e)
		step := e.Step(c.ID)
		for _, t := range tasks {
			hasCanaries := t.Canary > 0 || t.CanaryHosts != nil
			if hasCanaries && step != nil && t.Name == step.Task {
				run = e.ID + t.Name
				seconds = t.Parameters["WatchServices"]
				chosen = step.Canaries
			}
		}
	} else if first := patchrun.First(v, c); patchwire.PositionOf(first).Canaries {
		run = string(first.ID)
		seconds = engine.Parameter(first, "WatchServices")
		chosen = first.ID == c.ID
	}

	watch, err := strconv.Atoi(strings.Join(seconds, ""))
	if err != nil {
		watch = canaryWatch
	}
	return run, watch, chosen
}

// canaryRun holds the results of canaries for a command.
type canaryRun struct {
	key    string
	watch  int
	chosen bool
}

// canariesOf caches canaries, which parses all host IDs of a rollout and is needed for each host.
func (g *Gate) canariesOf(v state.View, id fleet.CommandID) (run string, watch int, chosen bool) {
	g.parsing.Lock()
	defer g.parsing.Unlock()

	c, known := g.canaryRuns[id]
	if !known {
		if g.canaryRuns == nil || len(g.canaryRuns) >= maxParsed {
			g.canaryRuns = map[fleet.CommandID]canaryRun{}
		}
		c.key, c.watch, c.chosen = canaries(v, v.Command(id))
		g.canaryRuns[id] = c
	}
	return c.key, c.watch, c.chosen
}

// tryOut decides whether a host may install some versions, and for how long it watches them.
func (g *Gate) tryOut(v state.View, t target, req *rpc.PatchBeginRequest) *rpc.PatchBeginResponse {
	run, watch, chosen := g.canariesOf(v, t.command)
	if run == "" {
		return new(rpc.PatchBeginResponse)
	}

	g.mu.Lock()
	defer g.mu.Unlock()
	all := g.trialsOf(run)

	// The host asks again if it missed the first response.
	if all.byHost[t] {
		return &rpc.PatchBeginResponse{Watch: watch}
	}

	c := v.Command(t.command)
	resp := new(rpc.PatchBeginResponse)
	var untested []string
	watches := false // the host becomes a canary even if every version already has one
	for _, name := range req.Packages {
		canary := all.byPackage[name]
		if canary == nil {
			untested = append(untested, name)
			continue
		}

		row := canary.row(v)
		// The difference is the time from this host's first request to the canary's start.
		startedLate := time.Duration(req.Waited)-time.Since(canary.began) >= chainTime
		switch {
		case chosen:
			watches = true
		case row == nil || row.State == fleet.Success:
			// The version has passed. An archived command has passed too, or the run would have ended.
		case canary.replaceable(c, row):
			untested = append(untested, name)
		case row.State.Final():
			return &rpc.PatchBeginResponse{Stop: fmt.Sprintf("%s, the canary for %.100s, did not succeed", canary.node, name)}
		case startedLate && !canary.second: // a version that is in doubt gets no further canaries
			watches = true
		default:
			resp.Wait = fmt.Sprintf("%s, the canary for %.100s", canary.node, name)
		}
	}

	if resp.Wait == "" && (watches || len(untested) > 0) {
		all.appoint(t, untested)
		resp.Watch = watch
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

// appoint makes a host the canary for some versions.
func (all *trials) appoint(t target, versions []string) {
	all.byHost[t] = true
	for _, name := range versions[:min(len(versions), maxVersions)] {
		previous := all.byPackage[name]
		if previous != nil && previous.target == t {
			continue // it listed the version twice, which must not make it the second canary
		}
		all.byPackage[name] = &trial{target: t, began: time.Now(), second: previous != nil}
	}
}

// replaceable reports whether a host of c may take over from a canary that has not succeeded.
// The version may really be broken, so c's error limit must tolerate the failure of both hosts.
func (canary *trial) replaceable(c *fleet.Command, row *fleet.Invocation) bool {
	if canary.second {
		return false
	}
	_, tolerated := c.Limits()
	if row.State.Final() {
		failures := max(c.Failures(), 1) // the canary's, even if c does not count it
		return failures+1 <= tolerated
	}

	// Hosts wait for half of their timeout, and each of the two canaries gets half of that.
	stalled := time.Since(canary.began) > time.Duration(c.ExecutionSeconds)*time.Second/4
	return stalled && c.Failures()+2 <= tolerated
}
