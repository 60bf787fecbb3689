package statemanager

// This file skips the scheduled runs that fall into a change freeze. Only the job of an association
// with SkipDuringFreeze lists any. Other runs are not affected, such as the first one, or the one that
// undoes a failed rollout.

import (
	"cmp"
	"time"

	"fleet/node/fleet"
	"fleet/node/spec/association"
)

// skipFrozen takes and returns the results of plan for a scheduled run. If that run is due but frozen,
// it plans the first one after the freeze instead. The status is unknown until then.
func (s *situation) skipFrozen(next time.Time, unknown string) (time.Time, string) {
	for !next.IsZero() && !next.After(s.now) {
		// A run that was due before a freeze must not start late, during it.
		freeze := cmp.Or(s.freezes.At(next), s.freezes.At(s.now))
		if freeze == nil {
			break
		}

		lastFrozen := time.Unix(freeze.Until, 0).Add(-time.Nanosecond)
		next = s.timetable.Next(s.host, s.Name, lastFrozen)
		unknown = skippedBy(freeze)
	}
	return next, unknown
}

// whyMissed returns the freeze that skipped the run that was due at a past time, or else otherwise.
func (s *situation) whyMissed(due time.Time, otherwise string) string {
	if freeze := s.freezes.At(due); freeze != nil {
		return skippedBy(freeze)
	}
	return otherwise
}

func skippedBy(f *association.Freeze) string {
	return fleet.ReasonFreeze + f.Name + " skipped a scheduled run"
}

// freezes returns the periods in the jobs of a list, by association.
func (f files) freezes(list *association.List) map[string]association.Freezes {
	all := map[string]association.Freezes{}
	for _, a := range list.Assignments {
		if job, err := f.job(a.Job); err == nil { // otherwise its run reports the error
			all[a.Name] = job.Freezes
		}
	}
	return all
}
