package association

// By default, an association protects hosts from a bad change: a version becomes active only if its
// rollout passes. In fleet.ModeSSM it behaves as in SSM instead, where the newest version always
// applies, and MaxConcurrency and MaxErrors limit each run.
//
// Hosts that run on their own schedule know nothing of each other, so they cannot observe such limits.
// If there are any, the voters start each scheduled run as a rollout, as they do for patch
// installations. Without limits, hosts keep the schedule, which costs the voters nothing.

import "fleet/node/fleet"

// FirstRunAllowed replaces the Problem VotersInstall for a host that the last rollout may have missed.
// If that host has never run the active revision, it does so once by itself, as a new node does in SSM.
//
// This is a Problem because older hosts reject a list with a new field. They report the text instead.
const FirstRunAllowed = "the host was offline, joined or changed; this agent's release waits for the next scheduled run"

// FollowsSSM reports whether an association is in fleet.ModeSSM.
func FollowsSSM(a *fleet.Association) bool { return a.Mode == fleet.ModeSSM }

// RunByVoters reports whether the runs of an association are rollouts. Hosts then start none,
// except under FirstRunAllowed.
func RunByVoters(a *fleet.Association) bool {
	if Installs(a) || a.Runbook != "" {
		return true
	}
	return FollowsSSM(a) && (HasLimits(a) || Continues(a)) && ScheduleOf(a).Recurs()
}

// AllowsFirstRun reports whether FirstRunAllowed applies to an association.
func AllowsFirstRun(a *fleet.Association) bool {
	if Installs(a) || a.Runbook != "" || a.ApplyOnlyAtCronInterval {
		return false
	}
	return RunByVoters(a)
}

// HasLimits reports whether an association sets a MaxConcurrency or MaxErrors that can hold hosts back.
func HasLimits(a *fleet.Association) bool { return isLimit(a.MaxConcurrency) || isLimit(a.MaxErrors) }

func isLimit(value string) bool { return value != "" && value != fleet.Unlimited }

// ObeysFreezes reports whether a change freeze skips the runs of an association. That includes any
// runbook, because its steps can install patches.
func ObeysFreezes(a *fleet.Association) bool { return Installs(a) || a.Runbook != "" }

// IsTargetless reports whether an association runs a runbook once, instead of once for each host.
func IsTargetless(a *fleet.Association) bool { return a.Runbook != "" && a.TargetParameter == "" }

// checkMode rejects the fields that an association's mode cannot honor.
func checkMode(a *fleet.Association) error {
	if a.Mode == "" && a.Runbook == "" {
		return nil
	}

	countsCanaries := a.Canary != nil && *a.Canary > 0
	switch {
	case !FollowsSSM(a):
		return invalid("Mode", "invalid value %.40q: expected %s", a.Mode, fleet.ModeSSM)
	case countsCanaries || a.CanaryHosts != nil:
		return invalid("Mode", "%s activates a version even if it fails, so it cannot have canaries", a.Mode)
	case HooksOf(a).Any():
		return invalid("Mode", "%s activates a version even if it fails, so it cannot have Before, After or Health", a.Mode)
	case a.Schedule == fleet.ScheduleBoot:
		return invalid("Schedule", "the mode %s requires rate(...), cron(...) or once", a.Mode)
	case IsTargetless(a) && len(a.Targets) > 0:
		return invalid("Targets", "a Runbook with targets requires a TargetParameter")
	case IsTargetless(a) && HasLimits(a):
		return invalid("Runbook", "MaxConcurrency and MaxErrors require targets")
	}
	return nil
}
