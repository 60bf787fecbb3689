package patchgate

import (
	"cmp"
	"fmt"
	"maps"
	"strconv"
	"strings"
	"time"

	"fleet/node/command/derive"
	"fleet/node/feature/patchrun"
	"fleet/node/fleet"
	"fleet/node/peer/rpc"
	"fleet/raftfsm/state"
)

// In a run with canaries, the first host to install a version is the canary for it, and hosts
// with the same version wait for its result. A new leader has the versions tested again.

const (
	canaryWatch = 60 // seconds
	// A host waits only for the canaries that start within chainTime of its first request, because
	// waiting uses up its timeout. After that it becomes a canary itself.
	chainTime = 5 * time.Minute
	trialAge  = 24 * time.Hour // how long a run's trials are kept after its last request
)

type trials struct {
	byPackage map[string]*trial
	byHost    map[target]*trial
	used      time.Time
}

type trial struct {
	target
	began time.Time
}

// canaries returns a key for the patch run that c belongs to, or "" if the run uses no
// canaries. watch is how many seconds a canary watches its services. chosen reports whether c
// targets the initial canaries, which start together.
func canaries(v state.View, c *fleet.Command) (run string, watch int, chosen bool) {
	var seconds []string
	if e := v.Execution(c.Execution); e != nil {
		tasks, _ := derive.InstallTasks(v, e)
		for _, t := range tasks {
			if step := e.Step(c.ID); step != nil && t.Name == step.Task && (t.Canary > 0 || t.CanaryHosts != nil) {
				run, seconds, chosen = e.ID+t.Name, t.Parameters["WatchServices"], step.Canaries
			}
		}
	} else if first := patchrun.First(v, c); first.Comment == patchrun.CanaryComment {
		run, seconds, chosen = string(first.ID), derive.Parameter(first, "WatchServices"), first.ID == c.ID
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
	resp := new(rpc.PatchBeginResponse)
	if run == "" {
		return resp
	}
	g.mu.Lock()
	defer g.mu.Unlock()
	maps.DeleteFunc(g.trials, func(_ string, all *trials) bool { return time.Since(all.used) > trialAge })
	all := cmp.Or(g.trials[run], &trials{byPackage: map[string]*trial{}, byHost: map[target]*trial{}})
	if g.trials[run], all.used = all, time.Now(); all.byHost[t] != nil { // the host missed the first response
		return &rpc.PatchBeginResponse{Watch: watch}
	}
	var untested []string
	for _, name := range req.Packages {
		canary := all.byPackage[name]
		if canary == nil || chosen {
			untested = append(untested, name)
			continue
		}
		switch row := canary.row(v); {
		case row == nil || row.State == fleet.Success: // an archived command has passed, or the run would have ended
		case row.State.Final():
			return &rpc.PatchBeginResponse{Stop: fmt.Sprintf("%s, the canary for %.100s, did not succeed", canary.node, name)}
		case time.Duration(req.Waited)-time.Since(canary.began) < chainTime:
			resp.Wait = fmt.Sprintf("%s, the canary for %.100s", canary.node, name)
		default:
			untested = append(untested, name)
		}
	}
	if resp.Wait == "" && len(untested) > 0 {
		resp.Watch, all.byHost[t] = watch, &trial{t, time.Now()}
		for _, name := range untested {
			all.byPackage[name] = cmp.Or(all.byPackage[name], all.byHost[t])
		}
	}
	return resp
}
