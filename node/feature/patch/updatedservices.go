package patch

// An updated service is one that runs, and whose unit belongs to a package that an installation
// replaces. These services are the most likely to break, so they get two more checks than the others
// in services.go:
//
//   - A canary has tested a package's new version only if its service ran there. The first host on
//     which it runs is therefore a canary too.
//   - Such a service can fail after the watch has ended. It stays on probation for a while, and a
//     failure in that time counts as one that the installation caused.

import (
	"context"
	"maps"
	"slices"
	"time"

	"fleet/node/lib/textlist"
	"fleet/node/spec/patchspec"
	"fleet/node/system/pkgtool"
	"fleet/node/system/service"
)

// probation is long enough for a slow crash, and short enough to make another cause unlikely.
const probation = time.Hour

// ServiceUpdate is the installation that last updated a service.
type ServiceUpdate struct {
	Command      string    `json:"Command"`
	At           time.Time `json:"At"`                     // when its watch ended
	WatchSeconds int       `json:"WatchSeconds,omitempty"` // how long that watch was
}

// updatedServices returns the services that the plan updates, each with its package's new version.
func (w *worker) updatedServices(ctx context.Context) (map[string]patchspec.Target, error) {
	if w.tools.Find("systemctl") == "" {
		return nil, nil
	}
	running, err := serviceClient(w.tools).RunningServices(ctx)
	if lacksSystemd(err) {
		return nil, nil
	}
	if err != nil {
		return nil, err
	}

	updated := map[string]patchspec.Target{}
	for _, s := range w.report.Plan.Steps {
		old, installed := w.replacedBy(s)
		if !installed || s.To == "" {
			continue
		}
		files, err := w.manager.Files(ctx, []patchspec.Target{old})
		if err != nil {
			return nil, err
		}
		for _, name := range service.DefinedBy(files, running) {
			updated[name] = s.Target()
		}
	}
	return updated, nil
}

// serviceTrials returns what a host must have tested for updated services, in addition to the packages.
// The leader treats each text like a version that needs a canary.
func serviceTrials(updated map[string]patchspec.Target) (trials []string) {
	for name, version := range updated {
		trials = append(trials, version.Line()+" with "+service.Template(name)+" running")
	}
	slices.Sort(trials)
	return slices.Compact(trials)
}

// beginProbation records the updated services of a run that is ending.
func (s *Saved) beginProbation(open *Run) {
	if !open.Ready {
		return // it has installed nothing
	}
	for _, name := range open.Updated {
		if s.Probation == nil {
			s.Probation = map[string]ServiceUpdate{}
		}
		s.Probation[name] = ServiceUpdate{Command: open.Order.Command, At: now(), WatchSeconds: int(open.watchPeriod().Seconds())}
	}
}

// endProbations forgets the services whose probation is over. They must have been checked since.
func (s *Saved) endProbations() {
	maps.DeleteFunc(s.Probation, func(_ string, u ServiceUpdate) bool { return now().Sub(u.At) > probation })
}

// A lateFailure is an updated service that failed during its probation, and is still down.
type lateFailure struct {
	name   string
	at     time.Time
	update ServiceUpdate
}

// lateFailures returns them by name. It asks when each failed, because the next scan may be days later.
func (s *Saved) lateFailures(ctx context.Context, t *pkgtool.Tools) (late []lateFailure, _ error) {
	names := slices.Sorted(maps.Keys(s.Probation))
	failedFor, err := serviceClient(t).FailedFor(ctx, names)
	for _, name := range names {
		age, failed := failedFor[name]
		failure := lateFailure{name: name, at: now().Add(-age).Truncate(time.Second), update: s.Probation[name]}
		if failed && failure.at.Sub(failure.update.At) <= probation {
			late = append(late, failure)
		}
	}
	return late, err
}

// adoptLateFailures makes the state what it would be had these services failed during the watch.
func (s *Saved) adoptLateFailures(late []lateFailure) {
	var down patchspec.Report
	for _, failure := range late {
		s.Unchecked = textlist.Union(s.Unchecked, []string{failure.name})
		s.WatchSeconds = max(s.WatchSeconds, failure.update.WatchSeconds)
		down.Stopped = append(down.Stopped, service.Problem{Name: failure.name, State: "failed"}.String())
	}
	if s.Trouble == "" {
		s.Trouble = down.ServicesProblem()
	}
}
