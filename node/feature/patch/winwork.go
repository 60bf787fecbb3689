package patch

// The parts of a scan and an installation that differ on Windows.

import (
	"cmp"
	"context"
	"fmt"
	"slices"
	"strings"

	"fleet/node/system/wua"
)

func (w *worker) scanWindows(ctx context.Context) error {
	f, err := w.wu.inspect(ctx)
	reboot := false
	if err == nil {
		reboot, err = wua.RebootRequired(w.wu.com)
	}
	w.r.Reboot = w.wu.rebootReasons(reboot)
	if err != nil {
		w.r.Unknown = err.Error()
		return err
	}
	f.product = w.product
	w.r.Product = w.product
	w.found = f

	s := newWindowsScan(f, w.wu, w.baseline, now())
	w.due = s.decide(w.r, w.o.Only)
	for i := range w.r.Patches {
		w.r.Patches[i].selected = w.r.Patches[i].Reason != Unlisted
	}

	w.r.Unknown = strings.Join(s.doubts(w.note), "; ")
	clear(w.saved.Seen) // every update has a date
	w.markDrained()
	return nil
}

// rebootReasons names the updates that wait for a reboot. required is the agent's own flag.
func (m *windowsUpdate) rebootReasons(required bool) []string {
	var pending []string
	if m.last != nil {
		for _, u := range m.last.Updates {
			if u.PendingReboot {
				pending = append(pending, updateTarget(u).name)
			}
		}
	}
	if !required && len(pending) == 0 {
		return nil
	}
	return []string{"requested by " + cmp.Or(abbreviate(pending), "Windows Update")}
}

// expectReboot predicts a reboot from the updates' metadata.
func (m *windowsUpdate) expectReboot(steps []Step) []string {
	var names []string
	for _, s := range steps {
		if m.find(s.target()).MayReboot {
			names = append(names, s.Name)
		}
	}
	if len(names) == 0 {
		return nil
	}
	return []string{"may be requested by " + abbreviate(names)}
}

// installUpdates tries each update once: exclusive ones first, since the others may need
// the new servicing stack, and then the oldest.
func (w *worker) installUpdates(ctx context.Context, patches []Patch) {
	w.note("services are not watched on Windows; check them in the --after script")

	rank := func(p Patch) int {
		if u := w.wu.find(p.target()); u != nil && u.Exclusive {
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
		if !locked(err) { // wait for another installer only once
			fmt.Fprintln(w.log, "installing", p.Name, p.Offered)
			req := request{install: []target{p.target()}}
			err = retryWhileLocked(ctx, func() error { return w.transact(ctx, req) })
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
		if u := w.wu.find(p.target()); u == nil || present(u) {
			continue
		}
		if w.failures[p.Name] == "" {
			w.failures[p.Name] = `still missing after its installation, or rolled back; see Windows\Logs\CBS\CBS.log`
		}

		// The change was recorded before the reboot, so correct it.
		for i := range w.saved.Changes {
			c := &w.saved.Changes[i]
			if c.incomplete() && c.Name == p.Name && c.To == p.Offered {
				c.State = Failed
				c.Reason = w.failures[p.Name]
			}
		}
	}
}
