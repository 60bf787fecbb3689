package patch

import (
	"context"
	"errors"
	"slices"
	"strings"
	"sync"
	"time"

	"fleet/node/lib/lazyregexp"
	"fleet/node/spec/definition"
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
func (s *Saved) markUnfinished(packages []Package) {
	for line, u := range s.Unfinished {
		i := slices.IndexFunc(packages, func(p Package) bool { return p.Line() == line && p.InstalledTime.Equal(u.Installed) })
		if i < 0 {
			delete(s.Unfinished, line)
			continue
		}
		packages[i].Broken = u.Reason + "; reinstall the package"
	}
}

// distrust records in Saved.Unfinished each package that the open run installed and for which
// match returns true.
func (w *worker) distrust(ctx context.Context, reason string, match func(Target) bool) {
	open := w.saved.Open
	if open == nil || open.Before == nil {
		return
	}
	if w.wu != nil || definition.UsesApt(w.baseline.OperatingSystem) {
		return // only rpm needs this
	}

	packages, err := w.m.Installed(ctx)
	if err != nil {
		w.note("%s, and the packages cannot be listed: %v", reason, err)
	}
	if w.saved.Unfinished == nil {
		w.saved.Unfinished = map[string]unfinished{}
	}
	for _, p := range packages {
		_, old := slices.BinarySearch(open.Before, p.Line())
		if !old && match(p.Target) {
			w.saved.Unfinished[p.Line()] = unfinished{Installed: p.InstalledTime, Reason: reason}
		}
	}
}

// interrupted marks as unfinished all packages that the open run has installed and not yet recorded.
func (w *worker) interrupted(ctx context.Context) {
	w.distrust(ctx, "the transaction was interrupted, so its scripts may not have run", func(Target) bool { return true })
}

var (
	// failedScriptlet matches rpm's warning about a shell or Lua script, and dnf5's messages. One of
	// its groups is the package, or the start of it: Lua cuts long names, and dnf5 before 5.3 cuts
	// lines at 80 columns.
	failedScriptlet = lazyregexp.New(`(?m)%post(?:trans)?\(([^\s"]+)(?:\) scriptlet failed|"\]:\d+:)|` +
		`^>>> (?:\[RPM\] (?:lua script failed: \[string ")?%post(?:trans)?\(|` +
		`(?:Non-critical e|E)rror in (?:%post|%posttrans|post-install|post-transaction) scriptlet: )([^\s"]+)`)
	epochInLabel = lazyregexp.New(`-\d+:|-\d+$`) // at the end, a number may be an epoch that lost its colon
)

// FailedScriptlets returns the start of the label, without the epoch, of each package whose
// script failed. If a package is named several times, the longest form counts.
func FailedScriptlets(output string) (labels []string) {
	var all []string
	for _, m := range failedScriptlet.FindAllStringSubmatch(output, -1) {
		label := strings.TrimRight(m[1]+m[2], ".)")
		all = append(all, epochInLabel.ReplaceAllString(label, "-"))
	}

	// After sorting, a truncated label comes directly before a longer form of it.
	all = Union(all, nil)
	for i, label := range all {
		if i == len(all)-1 || !strings.HasPrefix(all[i+1], label) {
			labels = append(labels, label)
		}
	}
	return labels
}

// transact runs a request and watches its output for failed scripts. Once it has started,
// nothing stops it: a killed package manager can leave a host that does not boot.
func (w *worker) transact(ctx context.Context, req InstallRequest) error {
	if ctx.Err() != nil {
		return context.Cause(ctx)
	}

	ctx = context.WithoutCancel(ctx)
	output, err := w.tools.Capture(func() error { return w.m.Install(ctx, req) })
	if t, ok := errors.AsType[*ExitError](err); ok && (t.Code < 0 || t.Code > 128) { // killed
		w.interrupted(ctx)
	}
	for _, label := range FailedScriptlets(output) {
		hasLabel := func(t Target) bool { return strings.HasPrefix(RPMLabel(t), label) }
		w.distrust(ctx, "its installation script failed", hasLabel)
	}
	return err
}

// Capture returns what programs log while f runs.
func (t *Tools) Capture(f func() error) (string, error) {
	var mu sync.Mutex // stdout and stderr arrive concurrently
	var output []byte
	log := t.Log
	t.Log = WriterFunc(func(b []byte) (int, error) {
		mu.Lock()
		defer mu.Unlock()
		if len(output) < MaxRead {
			output = append(output, b...)
		}
		return log.Write(b)
	})

	err := f()
	t.Log = log
	return string(output), err
}
