package patch

import (
	"context"
	"errors"
	"slices"
	"strings"
	"time"

	"fleet/node/spec/definition"
	"fleet/node/spec/patchspec"
	"fleet/node/system/pkgmanager"
	"fleet/node/system/pkgtool"
)

// Unlike dpkg, rpm lists a package as installed even if its scripts failed or never ran.
// The host remembers such packages until they are reinstalled, upgraded or removed.

// unfinished records why the scripts of an installed rpm may not have run.
type unfinished struct {
	Installed time.Time `json:"Installed"` // changes with a reinstallation
	Reason    string    `json:"Reason"`
}

// markUnfinished marks the packages listed in s.Unfinished as broken, and drops the entries
// for packages that have since been reinstalled, upgraded or removed.
func (s *Saved) markUnfinished(packages []patchspec.Package) {
	for line, u := range s.Unfinished {
		unchanged := func(p patchspec.Package) bool { return p.Line() == line && p.InstalledTime.Equal(u.Installed) }
		i := slices.IndexFunc(packages, unchanged)
		if i < 0 {
			delete(s.Unfinished, line)
			continue
		}
		packages[i].Broken = u.Reason + "; reinstall the package"
	}
}

// recordUnfinished records in Saved.Unfinished each package that the open run installed and for which
// match returns true. output is that of the transaction, or "".
func (w *worker) recordUnfinished(ctx context.Context, reason, output string, match func(patchspec.Target) bool) {
	open := w.saved.Open
	if open == nil || open.Before == nil {
		return
	}
	if w.windowsUpdate != nil || definition.UsesApt(w.baseline.OperatingSystem) {
		return // only rpm needs this
	}

	packages, err := w.manager.Installed(ctx)
	if err != nil {
		w.note("%s, and the packages cannot be listed: %v", reason, err)
	}
	if w.saved.Unfinished == nil {
		w.saved.Unfinished = map[string]unfinished{}
	}
	for _, p := range packages {
		_, old := slices.BinarySearch(open.Before, p.Line())
		if !old && match(p.Target) {
			w.saved.Unfinished[p.Line()] = unfinished{Installed: p.InstalledTime, Reason: withScriptMessage(reason, p.ID(), output)}
		}
	}
}

// recordAllUnfinished marks as unfinished all packages that the open run has installed and not yet recorded.
func (w *worker) recordAllUnfinished(ctx context.Context) {
	const reason = "the transaction was interrupted, so its scripts may not have run"
	w.recordUnfinished(ctx, reason, "", func(patchspec.Target) bool { return true })
}

// transact runs a request and watches its output for failed scripts. Once it has started,
// nothing stops it: a killed package manager can leave a host that does not boot.
func (w *worker) transact(ctx context.Context, req pkgmanager.InstallRequest) error {
	if ctx.Err() != nil {
		return context.Cause(ctx)
	}

	ctx = context.WithoutCancel(ctx)
	output, err := w.tools.Capture(func() error { return w.manager.Install(ctx, req) })
	if t, ok := errors.AsType[*pkgtool.ExitError](err); ok && (t.Code < 0 || t.Code > 128) { // killed
		w.recordAllUnfinished(ctx)
	}

	reason := pkgtool.MentionFullDisk("its installation script failed", output)
	for _, label := range pkgmanager.FailedScriptlets(output) {
		hasLabel := func(t patchspec.Target) bool { return strings.HasPrefix(pkgmanager.RPMLabel(t), label) }
		w.recordUnfinished(ctx, reason, output, hasLabel)
	}
	return err
}
