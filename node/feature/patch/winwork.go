package patch

// The parts of a scan and an installation that differ on Windows.

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"slices"
	"strings"

	"fleet/node/fleet"
)

// checkForWindows rejects the options that Windows Update cannot serve.
func (o *Order) checkForWindows() error {
	switch {
	case len(o.Like) > 0:
		return fleet.Errorf(fleet.Invalid, "--like is not supported on Windows; name the updates with --only, or use ApproveUntilDate")
	case o.Snapshot != nil:
		return errors.New("snapshots are not supported on Windows")
	case len(o.Via) > 0:
		return fleet.Errorf(fleet.Invalid, "--via is not supported on Windows; use a WSUS server or an offline catalogue")
	}
	return nil
}

func (w *worker) scanWindows(ctx context.Context) error {
	f, err := w.wu.Inspect(ctx)
	reboot := false
	if err == nil {
		reboot, err = w.wu.RebootRequired()
	}
	w.r.Reboot = w.wu.RebootReasons(reboot)
	if err != nil {
		w.r.Unknown = err.Error()
		return err
	}
	f.Product = w.product
	w.r.Product = w.product
	w.found = f

	s := NewWindowsScan(f, w.wu.Source, w.wu.Last, w.baseline, now())
	w.due = s.Decide(w.r, w.o.Only)
	for i := range w.r.Patches {
		w.r.Patches[i].Selected = w.r.Patches[i].Reason != Unlisted
	}

	w.r.Unknown = strings.Join(s.Doubts(w.note), "; ")
	clear(w.saved.Seen) // every update has a date
	w.markDrained()
	return nil
}

// RebootReasons names the updates that wait for a reboot. required is the agent's own flag.
func (m *WindowsUpdate) RebootReasons(required bool) []string {
	var pending []string
	if m.Last != nil {
		for _, u := range m.Last.Updates {
			if u.PendingReboot {
				pending = append(pending, UpdateTarget(u).Name)
			}
		}
	}
	if !required && len(pending) == 0 {
		return nil
	}
	return []string{"requested by " + cmp.Or(Abbreviate(pending), "Windows Update")}
}

// ExpectReboot predicts a reboot from the updates' metadata.
func (m *WindowsUpdate) ExpectReboot(steps []Step) []string {
	var names []string
	for _, s := range steps {
		if m.Find(s.Target()).MayReboot {
			names = append(names, s.Name)
		}
	}
	if len(names) == 0 {
		return nil
	}
	return []string{"may be requested by " + Abbreviate(names)}
}

// installUpdates tries each update once: exclusive ones first, since the others may need
// the new servicing stack, and then the oldest.
func (w *worker) installUpdates(ctx context.Context, patches []Patch) {
	w.note("services are not watched on Windows; check them in the --after script")

	rank := func(p Patch) int {
		if u := w.wu.Find(p.Target()); u != nil && u.Exclusive {
			return 0
		}
		return 1
	}
	patches = slices.Clone(patches)
	slices.SortStableFunc(patches, func(a, b Patch) int {
		return cmp.Or(cmp.Compare(rank(a), rank(b)), a.Since.Compare(b.Since))
	})

	var err error
	for _, p := range patches {
		if !Locked(err) { // wait for another installer only once
			fmt.Fprintln(w.tools.Log, "installing", p.Name, p.Offered)
			req := InstallRequest{Install: []Target{p.Target()}}
			err = RetryWhileLocked(ctx, func() error { return w.transact(ctx, req) })
		}
		if err != nil {
			w.failures[p.Name] = err.Error()
		}
	}
}

// verifyUpdates fails the updates that are missing although their installation succeeded.
// Most of an update is applied during the reboot, which rolls it back on failure.
func (w *worker) verifyUpdates(open *Run) {
	for _, p := range open.Tried {
		if u := w.wu.Find(p.Target()); u == nil || UpdatePresent(u) {
			continue
		}
		if w.failures[p.Name] == "" {
			w.failures[p.Name] = `still missing after its installation, or rolled back; see Windows\Logs\CBS\CBS.log`
		}

		// The change was recorded before the reboot, so correct it.
		for i := range w.saved.Changes {
			c := &w.saved.Changes[i]
			if c.Incomplete() && c.Name == p.Name && c.To == p.Offered {
				c.State = Failed
				c.Reason = w.failures[p.Name]
			}
		}
	}
}
