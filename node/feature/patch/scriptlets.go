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
func (s *Saved) markUnfinished(packages []pkg) {
	for line, u := range s.Unfinished {
		i := slices.IndexFunc(packages, func(p pkg) bool { return p.line() == line && p.installed.Equal(u.Installed) })
		if i < 0 {
			delete(s.Unfinished, line)
			continue
		}
		packages[i].broken = u.Reason + "; reinstall the package"
	}
}

// distrust records in Saved.Unfinished each package that the open run installed and for which
// match returns true.
func (w *worker) distrust(ctx context.Context, reason string, match func(target) bool) {
	open := w.saved.Open
	if open == nil || open.Before == nil {
		return
	}
	if w.wu != nil || definition.UsesApt(w.baseline.OperatingSystem) {
		return // only rpm needs this
	}

	packages, err := w.m.installed(ctx)
	if err != nil {
		w.note("%s, and the packages cannot be listed: %v", reason, err)
	}
	if w.saved.Unfinished == nil {
		w.saved.Unfinished = map[string]unfinished{}
	}
	for _, p := range packages {
		_, old := slices.BinarySearch(open.Before, p.line())
		if !old && match(p.target) {
			w.saved.Unfinished[p.line()] = unfinished{Installed: p.installed, Reason: reason}
		}
	}
}

// interrupted marks as unfinished all packages that the open run has installed and not yet recorded.
func (w *worker) interrupted(ctx context.Context) {
	w.distrust(ctx, "the transaction was interrupted, so its scripts may not have run", func(target) bool { return true })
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

// failedScriptlets returns the start of the label, without the epoch, of each package whose
// script failed. If a package is named several times, the longest form counts.
func failedScriptlets(output string) (labels []string) {
	var all []string
	for _, m := range failedScriptlet.FindAllStringSubmatch(output, -1) {
		label := strings.TrimRight(m[1]+m[2], ".)")
		all = append(all, epochInLabel.ReplaceAllString(label, "-"))
	}

	// After sorting, a truncated label comes directly before a longer form of it.
	all = union(all, nil)
	for i, label := range all {
		if i == len(all)-1 || !strings.HasPrefix(all[i+1], label) {
			labels = append(labels, label)
		}
	}
	return labels
}

// transact runs a request and watches its output for failed scripts. Once it has started,
// nothing stops it: a killed package manager can leave a host that does not boot.
func (w *worker) transact(ctx context.Context, req request) error {
	if ctx.Err() != nil {
		return context.Cause(ctx)
	}

	ctx = context.WithoutCancel(ctx)
	output, err := w.capture(func() error { return w.m.install(ctx, req) })
	if t, ok := errors.AsType[*toolError](err); ok && (t.code < 0 || t.code > 128) { // killed
		w.interrupted(ctx)
	}
	for _, label := range failedScriptlets(output) {
		hasLabel := func(t target) bool { return strings.HasPrefix(rpmLabel(t), label) }
		w.distrust(ctx, "its installation script failed", hasLabel)
	}
	return err
}

// capture returns what programs log while f runs.
func (t *tools) capture(f func() error) (string, error) {
	var mu sync.Mutex // stdout and stderr arrive concurrently
	var output []byte
	log := t.log
	t.log = writerFunc(func(b []byte) (int, error) {
		mu.Lock()
		defer mu.Unlock()
		if len(output) < maxRead {
			output = append(output, b...)
		}
		return log.Write(b)
	})

	err := f()
	t.log = log
	return string(output), err
}
