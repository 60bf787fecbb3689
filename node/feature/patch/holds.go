package patch

// A run with a --before or --after script takes a hold, which keeps the host out of service until it is fit
// and healthy again; see package drain. If the run cannot end its hold, later scans and installations try.

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"path/filepath"
	"slices"
	"strings"
	"time"

	"fleet/node/feature/drain"
	"fleet/node/fleet"
	"fleet/node/lib/textlist"
	"fleet/node/spec/patchspec"
	"fleet/node/system/pkgtool"
	"fleet/node/system/service"
)

// holdsBeside returns the holds of the host whose patch state is in dir.
func holdsBeside(dir string) drain.Holds {
	return drain.Holds{Dir: filepath.Join(filepath.Dir(dir), drain.DirName), Now: time.Now}
}

func (w *worker) holds() drain.Holds { return holdsBeside(w.order.Dir) }

// drains reports whether the order's scripts take the host out of service.
func (o *Order) drains() bool { return len(o.Before) > 0 || len(o.After) > 0 }

// hold returns the hold that the order takes.
func (o *Order) hold() *drain.Hold {
	h := &drain.Hold{
		Kind:   fleet.HoldByPatch,
		Owner:  o.Command,
		Run:    fleet.CommandID(o.Command),
		Before: drain.NewScript(o.Before, o.Command),
		After:  drain.NewScript(o.After, o.Command),
		Health: drain.NewScript(o.Health, o.Command),
	}
	if o.RebootOnly {
		h.Kind = fleet.HoldByReboot
	}
	return h
}

// takeHold runs the --before script, if the order has scripts that drain the host.
func (w *worker) takeHold(ctx context.Context) error {
	if !w.order.drains() {
		return nil
	}
	return w.holds().Take(ctx, *w.order.hold(), quietScripts{w})
}

// isPatchHold reports whether this package owns a hold.
func isPatchHold(h *drain.Hold) bool {
	return h.Kind == fleet.HoldByPatch || h.Kind == fleet.HoldByReboot
}

// failedHold returns the oldest hold of this package that needs a repair, or nil.
func failedHold(holds []*drain.Hold) *drain.Hold {
	if i := slices.IndexFunc(holds, func(h *drain.Hold) bool { return isPatchHold(h) && h.Failure != "" }); i >= 0 {
		return holds[i]
	}
	return nil
}

// mayEnd reports whether the order can tell that a hold is no longer needed. A reboot repairs no packages.
func (o *Order) mayEnd(h *drain.Hold) bool {
	return isPatchHold(h) && (h.Kind == fleet.HoldByReboot || !o.RebootOnly)
}

// retry is drain.Attempt.Retries. An installation can correct the scripts of an earlier one, even if it has
// nothing to install. They must belong to the same before script, or they would not undo that drain.
func (o *Order) retry(h *drain.Hold) bool {
	if !o.mayEnd(h) {
		return false
	}
	own := o.hold()
	if o.Operation != patchspec.Install || own.Kind != h.Kind {
		return true
	}

	if o.drains() && own.Before.Text == h.Before.Text {
		h.After = cmp.Or(own.After, h.After)
		h.Health = cmp.Or(own.Health, h.Health)
	}
	return true
}

// endHolds tries to return the host to service. ended is the run that is ending, or nil. The error is that of
// a health script; markDrained reports any other.
func (w *worker) endHolds(ctx context.Context, ended *Run) error {
	w.triedHolds = true
	w.heldBy = nil

	attempt := drain.Attempt{
		Retries:    w.order.retry,
		Scripts:    quietScripts{w},
		Withdrawn:  w.order.Withdrawn,
		Activity:   w.order.activity(),
		HealthTime: healthRetryTime,
	}
	mayBeHarmed := false
	if ended != nil {
		attempt.Activity = ended.Order.activity()
		attempt.HealthTime = serviceStart + ended.watchPeriod()
		attempt.Repaired = ended.Ready && ended.Problem == ""
		attempt.Problem = ended.Problem
		mayBeHarmed = ended.Ready && ended.Problem != ""
		if ended.Order.drains() {
			attempt.Own = ended.Order.hold()
		}
	}

	holds, err := w.holds().List()
	if err != nil {
		return err
	}
	if attempt.Own == nil && !slices.ContainsFunc(holds, w.order.mayEnd) {
		return nil
	}

	// A hold of another run that is still in progress is one whose state was lost.
	inDoubt := func(h *drain.Hold) bool {
		abandoned := h.Run != "" && (ended == nil || h.Owner != ended.Order.Command)
		return w.order.mayEnd(h) && (h.Failure != "" || abandoned)
	}
	if mayBeHarmed || slices.ContainsFunc(holds, inDoubt) {
		attempt.Unfit = w.whyUnfit(ctx)
	}
	if ended == nil { // a run has waited for the lock before it began
		attempt.AvoidLock(w.order.Lock)
	}

	result, err := w.holds().Return(ctx, attempt)
	switch {
	case result.Held && attempt.Problem == "":
		w.heldBy = err
	case result.Held && attempt.Unfit != "":
		w.heldBy = errors.New(attempt.Problem) // it says the same in more detail
	case result.Held:
		w.heldBy = fmt.Errorf("%s; %w", attempt.Problem, err)
	case result.WaitsFor != "":
		w.note("the host stays out of service for %s", result.WaitsFor)
	}
	if result.Held && (!result.Unhealthy || ended == nil) {
		return nil
	}
	return err
}

// whyUnfit returns why the host's services or packages keep it out of service, or "".
func (w *worker) whyUnfit(ctx context.Context) string {
	down, err := w.servicesLeftDown(ctx, w.saved.recheckPeriod())
	down = textlist.Union(w.report.Stopped, down)
	switch {
	case len(down) > 0:
		return patchspec.ServicesDown + strings.Join(down, ", ")
	case err != nil:
		return "the services could not be checked"
	case w.order.RebootOnly:
		return ""
	case w.found == nil || w.packagesUnknown:
		return "the packages could not be checked"
	case w.hasBrokenPackage():
		return "a package is broken"
	}
	return ""
}

// remainingDamage returns what patching has broken on the host and nobody has repaired, or "". It checks the
// services again, but takes the packages from the last scan. Only a scan can accept that a service stays off.
func remainingDamage(ctx context.Context, tools *pkgtool.Tools, dir string) (string, error) {
	saved, err := Load(dir)
	if err != nil || saved.Trouble == "" {
		return "", err
	}
	if saved.PackagesDamaged {
		return "a package may be broken, until fleet patch scan finds none", nil
	}

	services := textlist.Union(serviceNames(saved.reportedServices()), saved.Unchecked)
	if len(services) == 0 {
		return "", nil
	}
	expected := service.Expectation{Services: services, MayVanish: saved.MayVanish, Period: saved.recheckPeriod(), CountUptime: true}
	problems, err := serviceClient(tools).AwaitStable(ctx, expected)
	switch {
	case err != nil:
		return "", err
	case len(problems) > 0:
		return patchspec.ServicesDown + strings.Join(problemTexts(problems), ", "), nil
	}
	return "", forgetStoppedServices(ctx, dir)
}

// forgetStoppedServices records that the services which patching left down have recovered.
func forgetStoppedServices(ctx context.Context, dir string) error {
	const noCommand, noWait = "", 0
	release, err := awaitLock(ctx, dir, noCommand, noWait)
	if err != nil {
		return errors.New("a patch command is running on the host")
	}
	defer release()

	s, err := Load(dir)
	if err != nil || s.Open != nil || s.Last == nil {
		return err
	}
	if s.Last.Error == s.Last.ServicesProblem() {
		s.Last.Error = ""
	}
	s.Last.Stopped, s.Unchecked = nil, nil
	if s.Last.Drained == "" {
		s.forgetDrain()
	}
	return s.save(dir)
}

// markDrained reports a host that patching or a reboot keeps out of service.
func (w *worker) markDrained() {
	holds, err := w.holds().List()
	failed := failedHold(holds)
	switch open := w.saved.Open; {
	case w.heldBy != nil:
		w.report.Drained = w.heldBy.Error()
	case err != nil:
		w.report.Drained = err.Error()
	case failed != nil && w.order.mayEnd(failed):
		w.report.Drained = failed.Failure
	case open != nil && open.Drained:
		w.report.Drained = "the --after script has not succeeded since " + open.Began.Format(time.RFC3339)
	}
}

// recoverHolds is called when a worker has ended.
func (p *Part) recoverHolds(ctx context.Context) {
	if err := p.drains.Recover(ctx); err != nil {
		p.host.Log("patch").Warn("failed to drain the host again after an interrupted health check", "err", err)
	}
	p.drains.Notice()
}

// followHolds updates the patch state if someone else has ended this package's holds, or has seen one fail.
func (p *Part) followHolds(ctx context.Context) {
	holds, err := p.drains.List()
	if err != nil {
		return
	}
	held := failedHold(holds) != nil
	if s, err := Load(p.dir()); err != nil || s.Open != nil || s.wasHeld == held {
		return
	}

	const noCommand, noWait = "", 0
	release, err := awaitLock(ctx, p.dir(), noCommand, noWait)
	if err != nil {
		return // a worker is running, and saves the state itself
	}
	defer release()

	s, err := Load(p.dir())
	if err == nil && s.Open == nil {
		if !held {
			s.forgetDrain()
		}
		err = s.save(p.dir())
	}
	if err != nil {
		p.host.Log("patch").Warn("failed to record whether the host is in service", "err", err)
	}
	p.refreshInventory()
}

// forgetDrain removes what the state says about a hold that a person has ended. Services that are down and
// packages that have failed still keep the cluster waiting, until a scan finds them in order.
func (s *Saved) forgetDrain() {
	damaged := s.Unchecked != nil
	if r := s.Last; r != nil {
		r.Drained = ""
		damaged = damaged || len(r.Stopped) > 0 || r.Counts[patchspec.Failed] > 0
	}
	if !damaged && s.Health == nil {
		s.Trouble = ""
	}
}
