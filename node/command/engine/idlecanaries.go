package engine

// A canary that skips every step is idle: it succeeds, but has tested nothing. Hosts get the same
// parameters, so only those with another operating system can do more. They supply the next
// canaries. If there are none, the other hosts follow, and skip the steps too.

import (
	"slices"

	"fleet/node/fleet"
)

// maxCanarySteps ends the search among hosts that have not reported their system. There are three systems.
const maxCanarySteps = 5

// nextCanaries returns the canaries for the next step of a task, or nil if the other hosts follow.
func (r *taskRun) nextCanaries(task *fleet.WindowTask, remaining []*fleet.Node, installs bool) ([]*fleet.Node, error) {
	last := r.lastStep(task.Name)
	if last == nil {
		return r.canaries(task, remaining, installs)
	}
	if !last.Canaries {
		return nil, nil
	}

	earlier := r.canarySteps(task.Name)
	if len(earlier) >= maxCanarySteps || !r.wasSkippedEverywhere(last) {
		return nil, nil
	}
	candidates := r.hostsOfUntriedSystems(remaining, earlier)
	if len(candidates) == 0 {
		return nil, nil
	}

	counted := fleet.WindowTask{Canary: max(task.Canary, 1)} // named canaries have all had their turn
	return r.canaries(&counted, candidates, installs)
}

// canarySteps returns the steps of a task that went to its canaries.
func (r *taskRun) canarySteps(task string) (steps []fleet.ExecutionStep) {
	for _, step := range r.e.Steps {
		if step.Task == task && step.Canaries {
			steps = append(steps, step)
		}
	}
	return steps
}

// wasSkippedEverywhere reports whether all hosts of a successful step were idle. The step has
// verified their signatures, which cover the reason.
func (r *taskRun) wasSkippedEverywhere(step *fleet.ExecutionStep) bool {
	for row := range r.EachInvocation(step.Command) {
		if !row.Has(fleet.NoStepRan) {
			return false
		}
	}
	return true
}

// hostsOfUntriedSystems returns the hosts whose system may differ from those of the earlier canaries.
func (r *taskRun) hostsOfUntriedSystems(hosts []*fleet.Node, earlier []fleet.ExecutionStep) []*fleet.Node {
	tried := map[string]bool{}
	for _, step := range earlier {
		if c := r.Command(step.Command); c != nil {
			for _, id := range c.Targets {
				tried[r.in.Platform(id)] = true
			}
		}
	}

	return slices.DeleteFunc(slices.Clone(hosts), func(n *fleet.Node) bool {
		platform := r.in.Platform(n.ID)
		if platform == "" {
			return r.in.Offline(n.ID) // a host that has never started must not hold up the task
		}
		return tried[platform]
	})
}
