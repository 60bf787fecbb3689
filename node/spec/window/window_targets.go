package window

// This file validates and resolves targets, which select hosts by label, name or ID. A task without
// targets uses those of its window. Otherwise its own list replaces the window's. Each item in that
// list either has conditions of its own, or is only the name of one of the window's targets.

import (
	"iter"
	"slices"

	"fleet/node/fleet"
)

// checkWindowTargets validates a window's own targets.
func checkWindowTargets(targets []fleet.WindowTarget) error {
	if err := checkTargetCount(targets); err != nil {
		return err
	}
	for i := range targets {
		if err := checkListedTarget(&targets[i], targets[:i]); err != nil {
			return err
		}
	}
	return nil
}

// checkTaskTargets validates the targets of a task in window w.
func checkTaskTargets(targets []fleet.WindowTarget, w *fleet.Window) error {
	if err := checkTargetCount(targets); err != nil {
		return err
	}

	for i := range targets {
		t := &targets[i]
		namesWindowTarget := t.Name != "" && findTarget(w.Targets, t.Name) != nil
		if IsReference(t) {
			if !namesWindowTarget {
				return fleet.Errorf(fleet.Invalid, "the window has no target named %.140q", t.Name)
			}
			continue
		}

		if namesWindowTarget {
			// The task's conditions would replace the window's instead of narrowing them.
			return fleet.Errorf(fleet.Invalid, "the window's target %.140q cannot be narrowed: remove the Name, and state all conditions", t.Name)
		}
		if err := checkListedTarget(t, targets[:i]); err != nil {
			return err
		}
	}
	return nil
}

func checkTargetCount(targets []fleet.WindowTarget) error {
	if len(targets) > MaxTargets {
		return fleet.Errorf(fleet.Invalid, "%d targets exceed the limit of %d", len(targets), MaxTargets)
	}
	return nil
}

// checkListedTarget validates a target and its optional name, which no earlier target may have.
func checkListedTarget(t *fleet.WindowTarget, earlier []fleet.WindowTarget) error {
	if t.Name != "" {
		if findTarget(earlier, t.Name) != nil {
			return fleet.Errorf(fleet.Invalid, "two targets are named %.140q", t.Name)
		}
		if err := CheckName(t.Name); err != nil {
			return err
		}
	}
	return checkTarget(t)
}

// checkTarget validates a target's conditions. Host names must already have been resolved to IDs.
func checkTarget(t *fleet.WindowTarget) error {
	switch {
	case len(t.Nodes) > 0 && len(t.InstanceIds) == 0:
		return fleet.Errorf(fleet.Invalid, "Nodes requires the InstanceIds that it resolves to")
	case len(t.Exclude) > 0 && len(t.ExcludeIds) == 0:
		return fleet.Errorf(fleet.Invalid, "Exclude requires the ExcludeIds that it resolves to")
	case !selectsHosts(t):
		return fleet.Errorf(fleet.Invalid, "a target requires All, Labels or Nodes; those of a task replace the window's")
	}

	for _, id := range slices.Concat(t.InstanceIds, t.ExcludeIds) {
		if _, err := fleet.ParseNodeID(string(id)); err != nil {
			return err
		}
	}
	for _, filter := range slices.Concat(t.Labels, t.Without) {
		// The empty value ensures that the key is checked even if the filter has no values.
		for _, value := range append(slices.Clip(filter.Values), "") {
			if err := fleet.CheckLabel(filter.Key, value); err != nil {
				return err
			}
		}
	}
	return nil
}

func selectsHosts(t *fleet.WindowTarget) bool {
	return t.All || len(t.Labels)+len(t.Without)+len(t.Nodes)+len(t.InstanceIds) > 0
}

// IsReference reports whether a task's target only names a target of its window.
func IsReference(t *fleet.WindowTarget) bool {
	return t.Name != "" && !selectsHosts(t) && len(t.Exclude)+len(t.ExcludeIds) == 0
}

func findTarget(targets []fleet.WindowTarget, name string) *fleet.WindowTarget {
	if i := slices.IndexFunc(targets, func(t fleet.WindowTarget) bool { return t.Name == name }); i >= 0 {
		return &targets[i]
	}
	return nil
}

// TargetsOf returns the targets of a task in a valid window, with references resolved.
func TargetsOf(w *fleet.Window, task *fleet.WindowTask) []fleet.WindowTarget {
	if len(task.Targets) == 0 {
		return w.Targets
	}
	targets := slices.Clone(task.Targets)
	for i := range targets {
		if IsReference(&targets[i]) {
			targets[i] = *findTarget(w.Targets, targets[i].Name)
		}
	}
	return targets
}

// OtherHosts yields the name and value of each of the task's CanaryHosts, Like and Via fields
// that is set.
func OtherHosts(t *fleet.WindowTask) iter.Seq2[string, *fleet.WindowTarget] {
	return func(yield func(string, *fleet.WindowTarget) bool) {
		fields := []string{"CanaryHosts", "Like", "Via"}
		for i, hosts := range []*fleet.WindowTarget{t.CanaryHosts, t.Like, t.Via} {
			if hosts != nil && !yield(fields[i], hosts) {
				return
			}
		}
	}
}
