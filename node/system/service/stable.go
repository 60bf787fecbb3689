package service

// A service is healthy only if it is stable: it must run for a whole period without a restart. One
// look is not enough, because a service in a crash loop is running most of the time, and systemd's
// default start limit never stops a loop of a few seconds.

import (
	"context"
	"maps"
	"slices"
	"strings"
	"time"

	"fleet/node/lib/sleep"
)

const stablePoll = 2 * time.Second

// Values of Problem.State. Any other value is also one of systemd's SubStates, such as "failed".
const (
	Dead       = "dead"
	Removed    = "removed"
	Restarting = "keeps restarting"
	Unproven   = "started recently" // only from Unstable
)

// Problem is a service that is not stable.
type Problem struct{ Name, State string }

// String returns "NAME (STATE)".
func (p Problem) String() string { return p.Name + " (" + p.State + ")" }

// ParseProblem reverses Problem.String.
func ParseProblem(text string) Problem {
	name, state, _ := strings.Cut(text, " (")
	return Problem{Name: name, State: strings.TrimSuffix(state, ")")}
}

// Expectation says which services must be stable, and what that means.
type Expectation struct {
	Services  []string
	MayVanish []string      // those whose unit may cease to exist
	Period    time.Duration // how long each must run without a restart
	Grace     time.Duration // how long each may take to begin that period

	// CountUptime counts the time that a service has already run. Leave it unset after a change,
	// which can break a service without restarting it.
	CountUptime bool
}

// Expect returns what a coming change must preserve: the sockets that listen, the services that run or
// wait behind one, and what a boot sets up. It leaves out the services that are already in a restart loop,
// and returns them as looping.
func (c Client) Expect(ctx context.Context, period time.Duration) (e Expectation, looping []string, _ error) {
	running, err := c.listUnits(ctx, "service", "running")
	if err != nil {
		return e, nil, err
	}
	listening, err := c.listUnits(ctx, "socket", "listening")
	if err != nil {
		return e, nil, err
	}
	idle, err := c.servicesBehind(ctx, listening)
	if err != nil {
		return e, nil, err
	}
	units, _, err := c.observe(ctx, slices.Concat(running, idle))
	if err != nil {
		return e, nil, err
	}

	// Any loop that is fast enough to fail the watch has restarted its service within this time.
	recently := 2 * (period + stablePoll)

	e.Period = period
	for _, name := range slices.Sorted(maps.Keys(units)) {
		u := units[name]
		switch {
		case strings.HasPrefix(name, "user@") || u.servesOneConnection():
			// It ends with a user's sessions, or with its connection.
		case name == guardName:
			// It removes itself just after an upgrade.
		case u["LoadState"] == "masked":
			// An operator has decided that it must not start again.
		case u.awaitsRestart() || (u.restartedBySystemd() && u.sinceRestart() < recently):
			looping = append(looping, name)
		case u.temporary():
			e.MayVanish = append(e.MayVanish, name)
			e.Services = append(e.Services, name)
		default:
			e.Services = append(e.Services, name)
		}
	}

	// A socket that starts a service for each connection has no service to watch. An update may remove a
	// socket on purpose; if that takes a service away, the service is reported.
	e.Services = append(e.Services, listening...)
	e.MayVanish = append(e.MayVanish, listening...)

	// The same holds for mounts and one-time services.
	setUp, err := c.setUpAtBoot(ctx)
	e.Services = append(e.Services, setUp...)
	e.MayVanish = append(e.MayVanish, setUp...)
	return e, looping, err
}

// setUpAtBoot returns the active units that have no process, and that a boot activates: mounts, and
// one-time services such as a firewall. A service can run without them, for example on an empty directory.
func (c Client) setUpAtBoot(ctx context.Context) (names []string, _ error) {
	active, err := c.listUnits(ctx, "service,mount", "exited,mounted")
	if err != nil {
		return nil, err
	}
	units, err := c.ShowAll(ctx, "Id,Type,SubState,FragmentPath,WantedBy,RequiredBy", active)

	for _, name := range slices.Sorted(maps.Keys(units)) {
		u := units[name]
		hasFinished := u["SubState"] == "mounted" || (u["SubState"] == "exited" && u["Type"] == "oneshot")
		startsAtBoot := u["FragmentPath"] != "" && strings.Contains(u["WantedBy"]+" "+u["RequiredBy"], ".target")
		if hasFinished && startsAtBoot {
			names = append(names, name)
		}
	}
	return names, err
}

// AwaitBoot waits until systemd has finished the jobs of a boot. It returns false if ctx ends first.
func (c Client) AwaitBoot(ctx context.Context) bool {
	for {
		out, err := c(ctx, "systemctl", "show", "--property=SystemState")
		state := parseProperties(out)["SystemState"]
		if err == nil && state != "initializing" && state != "starting" {
			return true
		}
		if !sleep.For(ctx, time.Second) {
			return false
		}
	}
}

// servicesBehind returns the services that are idle, and that a connection to a listening socket would start.
func (c Client) servicesBehind(ctx context.Context, listening []string) (idle []string, _ error) {
	sockets, err := c.ShowAll(ctx, "Id,Triggers", listening)
	if err != nil {
		return nil, err
	}

	var names []string
	for _, socket := range sockets {
		names = append(names, strings.Fields(socket["Triggers"])...)
	}
	units, triggers, err := c.observe(ctx, names)
	for name, u := range units {
		if u["LoadState"] == "loaded" && u.Stopped() && !u.down(triggers) {
			idle = append(idle, name)
		}
	}
	return idle, err
}

// AwaitStable watches services until each is stable or can no longer become so in time, and returns
// the latter. If ctx ends first, it returns the services that were down then, with the error.
func (c Client) AwaitStable(ctx context.Context, e Expectation) ([]Problem, error) {
	w := newStabilityWatch(e)
	for {
		if err := w.poll(ctx, c); err != nil {
			return nil, err
		}
		if w.decided() {
			return w.problems(), nil
		}
		if !sleep.For(ctx, stablePoll) {
			isUp := func(p Problem) bool { return p.State == Unproven }
			return slices.DeleteFunc(w.problems(), isUp), context.Cause(ctx)
		}
	}
}

// Unstable returns the services that are down or have run for less than period. It does not wait.
func (c Client) Unstable(ctx context.Context, names []string, period time.Duration) ([]Problem, error) {
	w := newStabilityWatch(Expectation{Services: names, Period: period, CountUptime: true})
	err := w.poll(ctx, c)
	return w.problems(), err
}

type stabilityWatch struct {
	Expectation
	began, polled time.Time
	services      map[string]*watchedService // by Id
}

type watchedService struct {
	runID     string
	since     time.Time // when it last restarted or was down
	restarted bool
	state     string // why it is not running, or ""
}

func newStabilityWatch(e Expectation) *stabilityWatch {
	return &stabilityWatch{Expectation: e, began: time.Now()}
}

// poll updates the record of each service.
func (w *stabilityWatch) poll(ctx context.Context, c Client) error {
	units, triggers, err := c.observe(ctx, w.Services)
	if err != nil {
		return err
	}

	w.polled = time.Now()
	earlier := w.services
	w.services = map[string]*watchedService{}
	for name, u := range units {
		vanished := u["LoadState"] == "not-found"
		if vanished && slices.Contains(w.MayVanish, name) {
			continue
		}

		s := earlier[name]
		if s == nil {
			s = &watchedService{runID: u.runID(), since: w.polled}
			if w.CountUptime {
				s.since = w.polled.Add(-u.sinceRestart())
			}
		}
		s.update(u, triggers, w.polled)
		w.services[name] = s
	}
	return nil
}

func (s *watchedService) update(u Unit, triggers map[string]Unit, now time.Time) {
	if u.runID() != s.runID || u.awaitsRestart() {
		s.runID = u.runID()
		s.restarted = true
		s.since = now
	}

	changing := !u.Stopped() && !u.Running()
	switch {
	case u["LoadState"] == "not-found":
		s.state = Removed
	case !u.down(triggers):
		s.state = ""
		return
	case u.onDemand() && changing && !u.awaitsRestart():
		// It is starting or stopping as usual. That must end, but does not begin a new period.
		s.state = u["SubState"]
		return
	case s.restarted && changing:
		s.state = Restarting
	default:
		s.state = u["SubState"]
	}
	s.since = now
}

func (w *stabilityWatch) stable(s *watchedService) bool {
	return s.state == "" && w.polled.Sub(s.since) >= w.Period
}

// hopeless reports whether a service cannot complete a period by the deadline.
func (w *stabilityWatch) hopeless(s *watchedService) bool {
	lastStart := w.began.Add(w.Grace)
	if s.state == "" {
		return s.restarted && s.since.After(lastStart)
	}

	systemdGaveUp := s.state == "failed" || s.state == Removed
	return systemdGaveUp || !s.since.Before(lastStart) || w.polled.After(lastStart.Add(w.Period))
}

// decided reports whether further polls are pointless. One failure does not end the watch, because
// it would hide a crash loop of another service.
func (w *stabilityWatch) decided() bool {
	for _, s := range w.services {
		if !w.stable(s) && !w.hopeless(s) {
			return false
		}
	}
	return true
}

// problems returns the services that are not stable, by name.
func (w *stabilityWatch) problems() (all []Problem) {
	for _, name := range slices.Sorted(maps.Keys(w.services)) {
		s := w.services[name]
		switch {
		case w.stable(s):
		case s.state != "":
			all = append(all, Problem{name, s.state})
		case w.hopeless(s):
			all = append(all, Problem{name, Restarting})
		default:
			all = append(all, Problem{name, Unproven})
		}
	}
	return all
}
