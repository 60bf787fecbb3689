package patch

// The parts of a scan and an installation that differ on Windows.

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"path/filepath"
	"slices"
	"strings"

	"fleet/node/fleet"
	"fleet/node/lib/filelock"
	"fleet/node/spec/patchspec"
	"fleet/node/system/patchscan"
	"fleet/node/system/pkgmanager"
	"fleet/node/system/pkgtool"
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
	f, err := w.windowsUpdate.Inspect(ctx)
	reboot := false
	if err == nil {
		reboot, err = w.windowsUpdate.RebootRequired()
	}
	w.report.Reboot = w.windowsUpdate.RebootReasons(reboot)
	if err != nil {
		w.report.Unknown = err.Error()
		return err
	}
	f.Product = w.product
	w.report.Product = w.product
	w.found = f

	s := patchscan.NewWindowsScan(f, w.windowsUpdate.Source, w.windowsUpdate.Last, w.baseline, now())
	w.due = s.Decide(w.report, w.order.Only)
	for i := range w.report.Patches {
		w.report.Patches[i].Selected = w.report.Patches[i].Reason != patchspec.Unlisted
	}

	doubts := slices.Concat(s.PolicyDoubts(w.tools.Windows.Setting), s.Doubts(w.note))
	w.report.Unknown = strings.Join(doubts, "; ")
	clear(w.saved.Seen) // every update has a date
	w.markDrained()
	return nil
}

// installUpdates tries each update once: exclusive ones first, since the others may need
// the new servicing stack, and then the oldest.
func (w *worker) installUpdates(ctx context.Context, patches []patchspec.Patch) {
	w.note("services are not watched on Windows; check them in the --after script")

	rank := func(p patchspec.Patch) int {
		if u := w.windowsUpdate.Find(p.Target()); u != nil && u.Exclusive {
			return 0
		}
		return 1
	}
	patches = slices.Clone(patches)
	slices.SortStableFunc(patches, func(a, b patchspec.Patch) int {
		return cmp.Or(cmp.Compare(rank(a), rank(b)), a.Since.Compare(b.Since))
	})

	var err error
	for _, p := range patches {
		if !pkgtool.IsLockError(err) { // wait for another installer only once
			fmt.Fprintln(w.tools.Log, "installing", p.Name, p.Offered)
			req := pkgmanager.InstallRequest{Install: []patchspec.Target{p.Target()}}
			err = w.tools.RetryWhileLocked(ctx, func() error { return w.transact(ctx, req) })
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
		if u := w.windowsUpdate.Find(p.Target()); u == nil || patchscan.UpdatePresent(u) {
			continue
		}
		if w.failures[p.Name] == "" {
			w.failures[p.Name] = `still missing after its installation, or rolled back; see Windows\Logs\CBS\CBS.log`
		}

		// The change was recorded before the reboot, so correct it.
		for i := range w.saved.Changes {
			c := &w.saved.Changes[i]
			if c.Incomplete() && c.Name == p.Name && c.To == p.Offered {
				c.State = patchspec.Failed
				c.Reason = w.failures[p.Name]
			}
		}
	}
}

// markKilled records the host's patch state as unknown after a timeout or cancellation.
// Windows has no SIGTERM, so the worker is killed before it can record that itself.
func markKilled(o *Order) error {
	release, free, err := filelock.Try(filepath.Join(o.Dir, lockFile))
	if err != nil {
		return err
	}
	if !free {
		return nil // the lock holder stores a newer result
	}
	defer release()

	s, err := Load(o.Dir)
	if err != nil {
		return err
	}
	if o.Preview {
		return nil
	}
	if s.Last == nil {
		s.Last = &patchspec.Report{
			Format:    patchspec.ScanFormat,
			Operation: o.Operation,
			Command:   o.Command,
			Started:   now(),
			Ended:     now(),
		}
	}
	s.Last.Unknown = "command " + o.Command + " timed out or was cancelled; run it again, with a longer --timeout if needed"
	return s.save(o.Dir)
}
