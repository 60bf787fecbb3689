package patch

// An updated service is one that runs, and whose unit or main program belongs to a package that an
// installation replaces. These services are the most likely to break, so they get two more checks than
// the others in services.go:
//
//   - A canary has tested a package's new version only if its service ran there. The first host on
//     which it runs is therefore a canary too.
//   - Such a service can fail after the watch has ended. It stays on probation for a while, and a
//     failure or restart loop in that time counts as one that the installation caused.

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
	programs, err := serviceClient(w.tools).MainPrograms(ctx, w.tools.Path("/proc"), running)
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
		for _, name := range slices.Concat(service.DefinedBy(files, running), service.RunFrom(files, programs)) {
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
// A service in a restart loop stays, because any other check can find it running.
func (s *Saved) endProbations(late []lateFailure) {
	maps.DeleteFunc(s.Probation, func(name string, u ServiceUpdate) bool {
		loops := func(f lateFailure) bool { return f.Name == name && f.State == service.Restarting }
		return now().Sub(u.At) > probation && !slices.ContainsFunc(late, loops)
	})
}

// A lateFailure is an updated service that failed during its probation, and is still down or restarting.
type lateFailure struct {
	service.Problem
	at     time.Time
	update ServiceUpdate
}

// lateFailures returns them by name. It asks when each failed, because the next scan may be days later.
func (s *Saved) lateFailures(ctx context.Context, t *pkgtool.Tools) (late []lateFailure, _ error) {
	names := slices.Sorted(maps.Keys(s.Probation))
	failedFor, err := serviceClient(t).FailedFor(ctx, names)
	if err != nil {
		return nil, err
	}

	for _, name := range names {
		failure := lateFailure{Problem: service.Problem{Name: name}, update: s.Probation[name]}
		if age, failed := failedFor[name]; failed {
			failure.State, failure.at = "failed", now().Add(-age).Truncate(time.Second)
		} else {
			failure.State = service.Restarting
			failure.at, err = serviceClient(t).LoopBegan(ctx, name, failure.update.At, probation)
		}
		if err != nil {
			return late, err
		}

		if !failure.at.IsZero() && failure.at.Sub(failure.update.At) <= probation {
			late = append(late, failure)
		}
	}
	return late, nil
}

// adoptLateFailures makes the state what it would be had these services failed during the watch.
func (s *Saved) adoptLateFailures(late []lateFailure) {
	var down patchspec.Report
	for _, failure := range late {
		s.Unchecked = textlist.Union(s.Unchecked, []string{failure.Name})
		s.WatchSeconds = max(s.WatchSeconds, failure.update.WatchSeconds)
		down.Stopped = append(down.Stopped, failure.String())
	}
	if s.Trouble == "" {
		s.Trouble = down.ServicesProblem()
	}
}

// reportSlowLoops adds the services that keep restarting, although they may have passed a watch.
func (w *worker) reportSlowLoops(late []lateFailure) {
	for _, failure := range late {
		if failure.State == service.Restarting && !slices.Contains(serviceNames(w.report.Stopped), failure.Name) {
			w.report.Stopped = textlist.Union(w.report.Stopped, []string{failure.String()})
		}
	}
}
