package statemanager

import (
	"fleet/node/document"
	"fleet/node/fleet"
	"fleet/node/spec/patchspec"
	"fleet/node/spec/policy"
)

// Pins returns the packages that this host's associations keep at one version. A paused association
// counts, because it would restore its version when it is resumed.
func (rec *Reconciler) Pins() (pins []patchspec.Pin) {
	rec.disk.RLock() // keeps the list's jobs on disk
	defer rec.disk.RUnlock()

	rec.mu.Lock()
	list := rec.list
	rec.mu.Unlock()

	for _, a := range list.Assignments {
		runsAgain := !a.Job.IsZero() && a.Schedule.Expression != fleet.ScheduleOnce
		if !runsAgain {
			continue
		}

		packages, err := rec.pinnedBy(a.Job)
		if err != nil {
			// The association cannot run either, and reports that. It must not block security fixes.
			rec.log.Warn("failed to read the packages that an association pins", "association", a.Name, "err", err)
		}
		for _, p := range packages {
			pins = append(pins, patchspec.Pin{Package: p, Association: a.Name})
		}
	}
	return pins
}

// pinnedBy returns the packages that a job installs in a fixed version.
func (rec *Reconciler) pinnedBy(digest fleet.Digest) ([]patchspec.Named, error) {
	job, err := rec.files.job(digest)
	if err != nil {
		return nil, err
	}
	if policy.Account(job.RunAs) != "root" {
		return nil, nil // an owner who cannot install packages must not be able to withhold their fixes
	}

	d, err := document.Parse(job.Document)
	if err != nil {
		return nil, err
	}
	pinned := document.PinnedPackages(d, job.Parameters)
	if len(pinned) == 0 {
		return nil, nil
	}
	return patchspec.ParseNames(patchspec.Present, pinned)
}
