package patch

// A scan compares the installed packages and the available updates with the host's baseline, which
// is the set of rules that approve patches, and fills in the worker's report. A host whose package
// sources cannot be read would seem to lack no updates, so its compliance is reported as unknown.

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"os"
	"path/filepath"
	"runtime"
	"slices"
	"strings"
	"time"

	"fleet/node/fleet"
	"fleet/node/spec/patchspec"
	"fleet/node/system/disk"
	"fleet/node/system/patchscan"
	"fleet/node/system/pkgtool"
	"fleet/node/system/snaps"
)

const (
	refreshTime  = 10 * time.Minute // for all package lists, including the wait for the lock
	minFreeSpace = 50 << 20         // bytes; apt hangs when the disk is full
)

// refresh downloads the package lists.
func (w *worker) refresh(ctx context.Context) error {
	if err := checkDiskSpace(); err != nil {
		return err
	}
	ctx, cancel := context.WithTimeoutCause(ctx, refreshTime, fmt.Errorf("timed out after %s", refreshTime))
	defer cancel()
	return w.manager.UpdateLists(ctx)
}

func checkDiskSpace() error {
	if runtime.GOOS == "windows" { // Windows Update reports a full disk itself
		return nil
	}
	s, err := disk.Free("/var")
	if err == nil && s.Free < minFreeSpace {
		err = fleet.Errorf(fleet.Unavailable, "not enough disk space in /var: %d MiB are free, %d are needed",
			s.Free>>20, minFreeSpace>>20)
	}
	return err
}

// scan compares the host with its baseline, using the package lists that it has.
func (w *worker) scan(ctx context.Context) error {
	if w.windowsUpdate != nil {
		return w.scanWindows(ctx)
	}

	if s := w.order.Snapshot; s != nil && s.Problem == "" {
		w.report.Snapshot = &s.SnapshotUsed
		for _, repository := range s.Skip {
			w.note("the snapshot leaves out %s, so any updates from there are not assessed", repository)
		}
	}

	refreshProblem := w.describeRefreshFailure()
	f, err := w.manager.Inspect(ctx)
	if err != nil {
		w.report.Unknown = cmp.Or(refreshProblem, err.Error()) // a failed refresh is the likely cause
		return errors.New(w.report.Unknown)
	}
	w.compareWithReference(f)
	f.Product = w.product
	w.report.Product = w.product
	w.report.ReleaseSuite = f.ReleaseSuite()
	w.found = f
	w.packagesUnknown = false
	w.recordOutsideChanges(f.Packages)

	// Add what the package manager does not know, from the saved state and the order.
	w.saved.markUnfinished(f.Packages)
	w.adoptHolds(f)
	w.markHolds(f)
	if err := w.markPins(f); err != nil {
		return err
	}
	w.saved.Seen.Learn(w.order.FirstSeen)
	if err := w.addAdvisedFixes(f); err != nil { // before Recall, which remembers them
		return err
	}
	usesSnapshot := w.order.Snapshot != nil
	w.saved.Fixes = f.Recall(w.saved.Fixes, usesSnapshot)
	if err := w.addCVEFixes(f); err != nil {
		return err
	}

	// Decide fills in the report's patches, and returns when the next waiting update is approved.
	w.due = f.Decide(w.report, w.baseline, w.order.Only, w.saved.Seen, now())
	w.reportDoubts(f, refreshProblem)
	w.report.Snaps = snaps.Names(w.tools.Path("/"))
	w.noteUncovered()

	w.report.Reboot, w.report.Restart = rebootReasons(w.tools.Path("/"), f)
	w.markPending()
	w.report.Merge = unmergedConfigFiles(w.tools.Path("/etc"))
	return nil
}

// describeRefreshFailure returns why the last download of the package lists failed, or "".
func (w *worker) describeRefreshFailure() string {
	switch {
	case w.saved.Refresh == "":
		return ""
	case w.order.Snapshot != nil:
		return "cannot read all package sources: " + w.saved.Refresh
	}
	return "cannot refresh the package sources; fix the failing source, or disable it if no installed package comes from it, " +
		"then scan again: " + w.saved.Refresh
}

// reportDoubts adds the reasons why a scan may have missed updates to the report. With any such
// doubt, the host's compliance is unknown.
func (w *worker) reportDoubts(f *patchscan.Found, refreshProblem string) {
	refreshFailed := refreshProblem != ""
	var doubts []string
	if refreshFailed {
		doubts = []string{refreshProblem} // the scan's own doubts would only be symptoms of this
	} else {
		doubts = f.Doubts(w.baseline, w.note)
	}
	if why := w.doubtAboutAdvice(); why != "" {
		doubts = append(doubts, why)
	}

	// A patch that seems unavailable may be in a source that could not be read.
	for i, p := range w.report.Patches {
		if p.Reason == patchspec.UnavailableReason && refreshFailed {
			w.report.Patches[i].Reason = patchspec.SourcesUnreadReason
		}
	}

	w.ageSnapshot(f.Stale)
	if why := w.report.Snapshot.Expired(now()); why != "" {
		if f.Stale != nil {
			doubts = append(doubts, f.Stale.String())
		}
		doubts = append(doubts, why)
	}
	w.report.Unknown = strings.Join(doubts, "; ")
}

// noteUncovered counts the snaps, and the pending updates that the baseline does not approve. An
// installation scans several times, so it replaces the earlier counts.
func (w *worker) noteUncovered() {
	others := slices.DeleteFunc(w.report.Notes, func(note string) bool { return slices.Contains(w.uncovered, note) })
	w.uncovered = patchscan.UncoveredNotes(w.report)
	w.report.Notes = append(others, w.uncovered...)
}

// markPending marks the packages installed since boot as PendingReboot, if the host needs a reboot.
func (w *worker) markPending() {
	if len(w.report.Reboot) == 0 {
		return
	}

	boot := pkgtool.BootTime(w.tools.Path("/"))
	for _, c := range slices.Backward(w.saved.Changes) {
		installedSinceBoot := c.State == patchspec.Installed && c.Action != patchspec.Remove && !c.At.Before(boot)
		if !installedSinceBoot {
			continue
		}
		if slices.ContainsFunc(w.report.Patches, func(p patchspec.Patch) bool { return p.Name == c.Name }) {
			continue
		}

		w.report.Patches = append(w.report.Patches, patchspec.Patch{
			Name:          c.Name,
			Version:       c.To,
			State:         patchspec.PendingReboot,
			InstalledTime: c.At,
		})
		w.report.Counts[patchspec.PendingReboot]++

		// The scan counted this package as Installed or InstalledOther, and it must not count twice.
		// The report does not list it, so it is unknown which of the two counts has it.
		if w.report.Counts[patchspec.Installed] > 0 {
			w.report.Counts[patchspec.Installed]--
		} else {
			w.report.Counts[patchspec.InstalledOther]--
		}
	}
}

// unmergedConfigFiles returns the new configuration files that packages installed next to locally modified ones.
// A file with the extension .dpkg-new is not one: dpkg renames it when it configures its package.
func unmergedConfigFiles(dir string) (files []string) {
	extensions := []string{".dpkg-dist", ".ucf-dist", ".rpmnew"}
	_ = filepath.WalkDir(dir, func(path string, d os.DirEntry, err error) error { //nolint:errcheck // what cannot be read is not listed
		if err == nil && !d.IsDir() && slices.Contains(extensions, filepath.Ext(path)) {
			files = append(files, path)
		}
		return nil
	})
	return files
}
