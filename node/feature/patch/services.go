package patch

// This file checks that the services that ran before an installation are stable after it, and follows
// those that are not until they recover or an operator accepts that they stay off.
//
// Report.Stopped lists them in the form of service.Problem: "nginx.service (failed)".

import (
	"context"
	"slices"
	"strings"
	"time"

	"fleet/node/lib/textlist"
	"fleet/node/system/pkgtool"
	"fleet/node/system/service"
)

const (
	serviceStart = 90 * time.Second // how long a service may take to come back
	maxRecheck   = 5 * time.Minute  // limits the period of a later check, for which a scan may have to wait
)

func serviceClient(t *pkgtool.Tools) service.Client { return t.Query }

// lacksSystemd reports whether systemctl failed because it is installed, but systemd does not run.
func lacksSystemd(err error) bool {
	return pkgtool.FailedWith(err, "not been booted with systemd", "Failed to connect to bus")
}

// watchPeriod returns how long a run's services must run without a restart.
func (r *Run) watchPeriod() time.Duration {
	return time.Duration(max(r.Order.Watch, r.Watch)) * time.Second
}

// recheckPeriod returns how long a service that was down must run to count as recovered.
func (s *Saved) recheckPeriod() time.Duration {
	return min(time.Duration(s.WatchSeconds)*time.Second, maxRecheck)
}

// reportedServices returns the services that are down according to the last report.
func (s *Saved) reportedServices() []string {
	if s.Last == nil {
		return nil
	}
	return s.Last.Stopped
}

// rememberServices stores in a run which services it must preserve. A host without systemd has none.
func (w *worker) rememberServices(ctx context.Context, open *Run) error {
	if w.tools.Find("systemctl") == "" {
		return nil
	}
	expected, looping, err := serviceClient(w.tools).Expect(ctx, open.watchPeriod())
	if lacksSystemd(err) {
		return nil
	}
	if err != nil {
		return err
	}

	open.Services = expected.Services
	open.MayVanish = expected.MayVanish
	for _, name := range looping {
		causedByPatching := slices.Contains(serviceNames(w.saved.reportedServices()), name)
		if causedByPatching {
			open.Services = append(open.Services, name)
		} else {
			w.note("%s was already restarting before the installation, so it is not checked", name)
		}
	}

	if len(open.Order.Undo) > 0 { // it takes away the units that the update brought
		open.MayVanish = open.Services
	}
	return nil
}

// awaitServices returns the services of a run that do not become stable for period.
func awaitServices(ctx context.Context, t *pkgtool.Tools, open *Run, period time.Duration) ([]string, error) {
	expected := service.Expectation{Services: open.Services, MayVanish: open.MayVanish, Period: period, Grace: serviceStart}
	problems, err := serviceClient(t).AwaitStable(ctx, expected)
	return problemTexts(problems), err
}

func problemTexts(problems []service.Problem) (texts []string) {
	for _, p := range problems {
		texts = append(texts, p.String())
	}
	return texts
}

// serviceNames returns the NAME of each "NAME (STATE)".
func serviceNames(stopped []string) (names []string) {
	for _, text := range stopped {
		names = append(names, service.ParseProblem(text).Name)
	}
	return names
}

// servicesLeftDown returns the services that are down since an installation that has ended, except
// those that the current report lists. A service that has just started is watched for the rest of
// period. With an error, it returns those of the last report.
func (w *worker) servicesLeftDown(ctx context.Context, period time.Duration) ([]string, error) {
	checked := serviceNames(w.report.Stopped)
	isChecked := func(text string) bool { return slices.Contains(checked, service.ParseProblem(text).Name) }
	reported := slices.DeleteFunc(slices.Clone(w.saved.reportedServices()), isChecked)
	unchecked := slices.DeleteFunc(slices.Clone(w.saved.Unchecked), isChecked)

	problems, err := serviceClient(w.tools).AwaitStable(ctx, service.Expectation{
		Services:    textlist.Union(serviceNames(reported), unchecked),
		MayVanish:   w.saved.MayVanish,
		Period:      period,
		CountUptime: true,
	})
	if err != nil {
		return reported, err
	}
	unitFiles, err := unitFileStates(ctx, w.tools, problemTexts(problems))
	if err != nil {
		return reported, err
	}

	for _, text := range reported {
		was := service.ParseProblem(text)
		problems = slices.DeleteFunc(problems, func(p service.Problem) bool {
			return p.Name == was.Name && accepted(was.State, p.State, w.saved.UnitFiles[p.Name], unitFiles[p.Name])
		})
	}
	return problemTexts(problems), nil
}

// accepted reports whether an operator has decided that a service stays off. The arguments are its
// problem's state and its UnitFileState, each at the last report and now. Only a change counts, because
// the update itself may have stopped, disabled or masked the service.
func accepted(oldState, state, oldUnitFile, unitFile string) bool {
	unitFileChanged := unitFile != oldUnitFile
	switch {
	case unitFileChanged && strings.HasPrefix(unitFile, "masked"):
		return true
	case state == service.Removed:
		return oldState != service.Removed // its package was uninstalled
	case state != service.Dead:
		return false
	case oldState == service.Dead || oldState == service.Removed:
		return unitFileChanged && unitFile == "disabled"
	}
	return true // it was reset or stopped
}

// adviseOnServices says how to clear the services that are down. unitFiles is from unitFileStates.
func adviseOnServices(stopped []string, unitFiles map[string]string) string {
	first := service.ParseProblem(stopped[0])
	return "start the services that are down and scan again, or go back with fleet patch undo; " +
		"if one should stay off, say so first: systemctl " + acceptingVerb(first.State, unitFiles[first.Name]) + " " + first.Name
}

// acceptingVerb returns the command of systemctl after which a service counts as accepted. Masking would
// always count, but systemd cannot mask a unit whose file is in /etc.
func acceptingVerb(state, unitFile string) string {
	switch {
	case state == "failed":
		return "reset-failed"
	case state == service.Dead && unitFile == "enabled":
		return "disable"
	case state == service.Dead || state == service.Removed:
		return "mask"
	}
	return "stop"
}

// unitFileStates returns the UnitFileState of each service in a list of "NAME (STATE)", by name.
func unitFileStates(ctx context.Context, t *pkgtool.Tools, stopped []string) (map[string]string, error) {
	units, err := serviceClient(t).ShowAll(ctx, "Id,UnitFileState", serviceNames(stopped))
	states := map[string]string{}
	for name, u := range units {
		states[name] = u["UnitFileState"]
	}
	return states, err
}
