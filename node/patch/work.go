package patch

import (
	"cmp"
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"io"
	"maps"
	"os"
	"path/filepath"
	"slices"
	"strings"
	"time"

	"fleet/node/definition"
	"fleet/node/disk"
	"fleet/node/fleet"
	"fleet/node/sleep"
)

// exitRestart asks the agent to restart the host, and to run the step again then.
const exitRestart = 194

const (
	scriptTime = 10 * time.Minute // of each of the scripts before and after
	lastTime   = 80 * time.Second // for the package database, and for the host, of one that was told to stop
)

// worker does one order.
type worker struct {
	*tools
	o       Order
	m       manager
	system  string
	saved   *Saved
	resumed bool // this command began before, and was cut off or restarted the host

	name     string // of the baseline
	baseline *definition.Baseline
	r        *Report
	failures map[string]string // why a package could not be installed
}

// Work does the order in a file and answers the exit code.
func Work(ctx context.Context, path string, stdout, stderr io.Writer) (int, error) {
	b, err := os.ReadFile(path)
	if err != nil {
		return 1, err
	}
	var o Order
	if err := json.Unmarshal(b, &o); err != nil {
		return 1, fmt.Errorf("order: %w", err)
	}
	log := stdout
	switch {
	case o.Operation == Scan:
		log = io.Discard // what fails says so itself
	case o.JSON:
		log = stderr
	}
	w := &worker{
		tools: &tools{log: log}, o: o, failures: map[string]string{},
		r: &Report{Operation: o.Operation, Command: o.Command, Started: time.Now().UTC().Truncate(time.Second), Counts: map[State]int{}},
	}
	restart, err := w.run(ctx)
	if restart {
		return exitRestart, nil
	}
	if err != nil {
		w.r.Error = err.Error()
	}
	w.r.Ended = time.Now().UTC().Truncate(time.Second)
	w.r.sort()
	if w.saved != nil {
		if last := w.saved.Last; last != nil { // else a canary would pass the second time, with nothing to install
			w.r.Stopped = slices.Compact(slices.Sorted(slices.Values(append(w.r.Stopped, w.stillFailing(ctx, last.Stopped)...))))
		}
		w.saved.Last = w.r
		if err := w.saved.save(o.Dir); err != nil {
			w.r.Notes = append(w.r.Notes, err.Error())
		}
	}
	if o.JSON {
		if err := json.NewEncoder(stdout).Encode(w.r); err != nil {
			return 1, err
		}
	} else {
		w.r.Write(stdout)
	}
	why := w.r.Problem()
	if why == "" {
		return 0, nil
	}
	return 1, os.WriteFile(filepath.Join(filepath.Dir(path), reasonFile), []byte(why), 0o600)
}

// Problem is why an operation did not succeed; "" if it did. That something is missing
// is no failure of a scan.
func (r *Report) Problem() string {
	failed := r.Of(Failed)
	switch {
	case r.Error != "":
		return r.Error
	case r.Drained != "":
		return r.Drained
	case r.Operation == Install && len(r.Stopped) > 0:
		return "services that ran before do not run: " + strings.Join(r.Stopped, ", ")
	case r.Operation == Install && len(failed) > 0:
		more := ""
		if len(failed) > 1 {
			more = fmt.Sprintf(", and %d more", len(failed)-1)
		}
		return fmt.Sprintf("%s: %s%s", failed[0].Name, failed[0].Reason, more)
	}
	return ""
}

func (w *worker) run(ctx context.Context) (restart bool, err error) {
	var free func()
	for began := time.Now(); ; {
		release, ok, err := lock(filepath.Join(w.o.Dir, "lock"))
		if err != nil {
			return false, err
		}
		if free = release; ok {
			break
		}
		if time.Since(began) > lockTime || !sleep.For(ctx, time.Second) {
			return false, fleet.Errorf(fleet.Conflict, "another command patches this host")
		}
	}
	defer free()
	if w.saved, err = Load(w.o.Dir); err != nil {
		return false, err
	}
	if w.m, w.system, err = managerOf(w.tools); err != nil {
		return false, err
	}
	if open := w.saved.Open; open != nil && w.o.Operation == Finish {
		w.o.Baselines = open.Order.Baselines
	}
	if w.name, w.baseline, err = w.o.baseline(w.system); err != nil {
		return false, err
	}
	w.r.Baseline = w.name
	if open := w.saved.Open; open != nil {
		if open.Order.Command == w.o.Command && w.o.Operation == Install {
			w.resumed = true
			maps.Copy(w.failures, open.Failures)
		} else if err := w.finishOpen(ctx); err != nil {
			w.r.Notes = append(w.r.Notes, err.Error())
		}
	}
	if w.o.Operation == Install {
		return w.install(ctx)
	}
	return false, w.scan(ctx, w.o.Operation == Scan)
}

const (
	refreshTime = 10 * time.Minute // for the lists of all mirrors, with the time to get the lock
	leastRoom   = 50 << 20         // bytes for them: apt waits for ever when the disk is full
)

// refresh reads the lists of the mirrors anew.
func (w *worker) refresh(ctx context.Context) error {
	if err := room(); err != nil {
		return err
	}
	ctx, cancel := context.WithTimeoutCause(ctx, refreshTime, fmt.Errorf("not done after %s, and ended", refreshTime))
	defer cancel()
	return w.m.refresh(ctx)
}

func room() error {
	s, err := disk.Free("/var")
	if err == nil && s.Free < leastRoom {
		err = fleet.Errorf(fleet.Unavailable, "no space is left on the disk of /var: %d MiB are free, %d are needed", s.Free>>20, leastRoom>>20)
	}
	return err
}

// scan sees what is there and fills the report.
func (w *worker) scan(ctx context.Context, refresh bool) error {
	if refresh {
		if err := w.refresh(ctx); err != nil {
			w.r.Notes = append(w.r.Notes, "the lists of the mirrors are not all fresh: "+err.Error())
		}
	}
	f, err := w.m.look(ctx)
	if err != nil {
		return err
	}
	w.r.Product = f.product
	w.saved.Seen.learn(w.o.FirstSeen)
	w.r.Patches, w.r.Counts = f.decide(w.baseline, w.o.Only, w.saved.Seen, time.Now().UTC().Truncate(time.Second))
	w.r.Reboot = rebootReasons("/", f.packages)
	w.markPending()
	w.r.Merge = toMerge("/etc")
	if open := w.saved.Open; open != nil && open.Drained {
		w.r.Drained = "the script after the installation has not succeeded since " + open.Began.Format(time.RFC3339)
	}
	if missing := w.wanted(); len(missing) > 0 && refresh {
		if w.r.With, err = w.m.try(ctx, missing); err != nil {
			w.r.Notes = append(w.r.Notes, "not all of it can be installed together: "+err.Error())
		}
	}
	return nil
}

// wanted is what an installation is to install.
func (w *worker) wanted() (all []Patch) {
	for _, p := range w.r.Patches {
		if p.wanted {
			all = append(all, p)
		}
	}
	return all
}

// markPending gives what was installed since the host started, and needs a restart,
// its state.
func (w *worker) markPending() {
	if len(w.r.Reboot) == 0 {
		return
	}
	boot := bootTime("/")
	for _, c := range w.saved.Changes {
		if c.State != Installed || c.At.Before(boot) || slices.ContainsFunc(w.r.Patches, func(p Patch) bool { return p.Name == c.Name }) {
			continue
		}
		w.r.Patches = append(w.r.Patches, Patch{Name: c.Name, Version: c.To, State: PendingReboot, InstalledTime: c.At})
		w.r.Counts[PendingReboot]++
		w.r.Counts[Installed]--
	}
}

// toMerge are new configuration files that packages brought, where somebody had changed
// the old ones.
func toMerge(dir string) (files []string) {
	_ = filepath.WalkDir(dir, func(path string, d os.DirEntry, err error) error { //nolint:errcheck // what cannot be read is not listed
		if err == nil && !d.IsDir() && slices.Contains([]string{".dpkg-dist", ".dpkg-new", ".ucf-dist", ".rpmnew"}, filepath.Ext(path)) {
			files = append(files, path)
		}
		return nil
	})
	return files
}

func (w *worker) install(ctx context.Context) (restart bool, err error) {
	open := w.saved.Open
	var groups [][]Patch
	if !w.resumed {
		if err := room(); err != nil {
			return false, err
		}
		w.mend(ctx)
		if err := w.scan(ctx, true); err != nil {
			return false, err
		}
		groups = w.plan(ctx, w.wanted())
		if len(groups) == 0 && (len(w.r.Reboot) == 0 || !w.o.Reboot || !w.o.Restarts) {
			w.applyFailures()
			return false, nil
		}
		if open != nil && len(w.o.After) == 0 { // it is drained still
			w.o.After = open.Order.After
		}
		open = &Run{Order: w.o, Began: time.Now().UTC().Truncate(time.Second), Tried: slices.Concat(groups...), Failures: w.failures}
		if open.Services, err = w.runningServices(ctx); err != nil {
			return false, err
		}
		open.Drained = len(w.o.Before)+len(w.o.After) > 0
		w.saved.Open = open
		if err := w.saved.save(w.o.Dir); err != nil {
			return false, err // nothing has been done yet
		}
	}
	if !open.Ready {
		if err := w.script(ctx, "before", w.o.Before); err != nil {
			return false, errors.Join(fmt.Errorf("nothing was installed: %w", err), w.finish(ctx))
		}
		open.Ready = true
		if err := w.saved.save(w.o.Dir); err != nil {
			return false, errors.Join(err, w.finish(ctx))
		}
	}
	if w.resumed && !open.Restarts {
		w.mend(ctx)
		if rest, err := w.still(ctx, open.Tried); err == nil {
			groups = w.plan(ctx, rest)
		}
	}
	for _, g := range groups {
		w.installAll(ctx, g)
	}
	if ctx.Err() != nil {
		return false, errors.Join(context.Cause(ctx), w.finish(ctx))
	}
	if err := w.scan(ctx, false); err != nil {
		return false, errors.Join(err, w.finish(ctx))
	}
	if !open.Restarts {
		w.remember(open)
		if len(w.r.Reboot) > 0 && w.o.Reboot && w.o.Restarts {
			open.Restarts, open.Failures = true, w.failures
			return true, w.saved.save(w.o.Dir)
		}
		if len(w.r.Reboot) > 0 {
			w.saved.LastNoReboot = time.Now().UTC().Truncate(time.Second)
		}
		w.markPending()
	}
	w.applyFailures()
	stopped, err := w.awaitServices(ctx, open.Services, time.Duration(w.o.Watch)*time.Second)
	w.r.Stopped = stopped
	return false, errors.Join(err, w.finish(ctx))
}

// mend has the package manager finish what was cut off.
func (w *worker) mend(ctx context.Context) {
	if err := w.m.mend(ctx); err != nil {
		w.r.Notes = append(w.r.Notes, "the package database was not whole: "+err.Error())
	}
}

// plan parts patches into groups of which each can be installed, and fetches what they
// need while the host is still in service. What cannot be installed is a failure.
func (w *worker) plan(ctx context.Context, patches []Patch) (groups [][]Patch) {
	if len(patches) == 0 || ctx.Err() != nil {
		return nil
	}
	with, err := w.m.try(ctx, patches)
	if err == nil && w.baseline.Block {
		for _, name := range with {
			if named(w.baseline.Rejected, &pkg{name: strings.Fields(name)[0]}, "", nil) {
				err = fmt.Errorf("it needs %s, which is rejected", name)
			}
		}
	}
	if err == nil {
		err = w.m.fetch(ctx, patches)
	}
	switch {
	case err == nil:
		return [][]Patch{patches}
	case len(patches) == 1 || locked(err):
		w.fail(patches, err)
		return nil
	}
	half := len(patches) / 2
	return append(w.plan(ctx, patches[:half]), w.plan(ctx, patches[half:])...)
}

// installAll installs patches. Where that fails, the others of them are installed all
// the same.
func (w *worker) installAll(ctx context.Context, patches []Patch) {
	if len(patches) == 0 || ctx.Err() != nil {
		return
	}
	err := w.m.install(ctx, patches)
	if err == nil || ctx.Err() != nil {
		return
	}
	wrong := w.m.mend(ctx)
	rest, looked := w.still(ctx, patches)
	w.fail(patches, err, wrong) // of those that are not installed at the end
	switch {
	case looked != nil || len(rest) == 0 || locked(err):
	case len(patches) == 1:
	case len(rest) < len(patches):
		w.installAll(ctx, rest)
	default:
		half := len(rest) / 2
		w.installAll(ctx, rest[:half])
		w.installAll(ctx, rest[half:])
	}
}

// fail says why patches are not installed, of each what is said of it.
func (w *worker) fail(patches []Patch, errs ...error) {
	for _, p := range patches {
		w.failures[p.Name] = about(p.Name, errs...)
	}
}

// still are those of some patches that are not installed; one that is installed in
// part is not tried again.
func (w *worker) still(ctx context.Context, patches []Patch) (rest []Patch, err error) {
	f, err := w.m.look(ctx)
	if err != nil {
		return nil, err
	}
	for _, p := range patches {
		i := slices.IndexFunc(f.packages, func(q pkg) bool { return q.id() == p.Name })
		if i >= 0 && f.packages[i].version == p.Version && f.packages[i].broken == "" {
			rest = append(rest, p)
		}
	}
	return rest, nil
}

// remember writes down what was installed, by what is there.
func (w *worker) remember(open *Run) {
	now := time.Now().UTC().Truncate(time.Second)
	for _, p := range open.Tried {
		c := Change{At: now, Command: w.o.Command, Name: p.Name, From: p.Version, To: p.Offered, State: Installed}
		for _, after := range w.r.Patches {
			if after.Name == p.Name && (after.State == Missing || after.State == Failed) {
				c.State, c.Reason = Failed, cmp.Or(w.failures[p.Name], after.Reason)
			}
		}
		w.saved.Changes = append(w.saved.Changes, c)
	}
}

// applyFailures makes what is missing although it was tried a failure, as in SSM.
func (w *worker) applyFailures() {
	for i := range w.r.Patches {
		p := &w.r.Patches[i]
		why := w.failures[p.Name]
		if why == "" || p.State != Missing && p.State != Failed {
			continue
		}
		w.r.Counts[p.State]--
		w.r.Counts[Failed]++
		p.State, p.Reason = Failed, why
	}
}

// finish puts the host back into service: also when this run is being ended.
func (w *worker) finish(ctx context.Context) error {
	if ctx.Err() != nil { // the package manager was told to end, too
		last, cancel := w.lastWords(ctx)
		w.mend(last)
		if err := w.scan(last, false); err != nil {
			w.r.Notes = append(w.r.Notes, err.Error())
		}
		cancel()
	}
	ctx, cancel := w.lastWords(ctx)
	defer cancel()
	open := w.saved.Open
	if open.Drained {
		if err := w.script(ctx, "after", open.Order.After); err != nil {
			w.r.Drained, open.Failed = err.Error(), true
			return w.saved.save(w.o.Dir)
		}
	}
	w.r.Drained = ""
	w.saved.Open = nil
	return w.saved.save(w.o.Dir)
}

// lastWords is a context for what must be done also when this run is told to end.
func (w *worker) lastWords(ctx context.Context) (context.Context, context.CancelFunc) {
	if ctx.Err() == nil {
		return context.WithCancel(ctx)
	}
	return context.WithTimeout(context.WithoutCancel(ctx), lastTime)
}

// finishOpen ends what another command began here and did not end.
func (w *worker) finishOpen(ctx context.Context) error {
	w.mend(ctx)
	w.r.Notes = append(w.r.Notes, fmt.Sprintf("command %s was cut off here, and was ended now", w.saved.Open.Order.Command))
	return w.finish(ctx)
}

// script runs lines that came with the command.
func (w *worker) script(ctx context.Context, name string, lines []string) error {
	if len(lines) == 0 {
		return nil
	}
	path := filepath.Join(w.o.Dir, name+".sh")
	text := strings.Join(lines, "\n") + "\n"
	if err := os.WriteFile(path, []byte(text), 0o700); err != nil {
		return fmt.Errorf("script %s: %w", name, err)
	}
	defer os.Remove(path) //nolint:errcheck // the next one overwrites it
	ctx, cancel := context.WithTimeoutCause(ctx, scriptTime, fmt.Errorf("not done after %s, and ended", scriptTime))
	defer cancel()
	args := []string{"/bin/sh", path}
	if strings.HasPrefix(text, "#!") {
		args = args[1:]
	}
	if err := w.do(ctx, args...); err != nil {
		return fmt.Errorf("the script %s the installation: %w", name, err)
	}
	return nil
}
