package patch

import (
	"cmp"
	"context"
	"fmt"
	"os"
	"path/filepath"
	"runtime"
	"slices"
	"strings"
	"sync"
	"time"

	"fleet/node/lib/lazyregexp"
	"fleet/node/peer/rpc"
	"fleet/node/system/process"
)

// This file reports to the leader the progress of an installation, and any problems that the
// last one left.

// stallTime is how long a package manager may produce no output before it is reported as stalled.
const stallTime = 5 * time.Minute

// progressFile exists during a transaction. It has the last line of output that names a package,
// and is rewritten for any output.
const progressFile = "progress"

// packageProgress matches a package manager's progress lines. rpm's verbs, such as
// "Installing", match only with a counter or a colon, because the scripts of Debian packages
// print the same words.
var packageProgress = lazyregexp.New(`(?m)^\s*(?:(?:\( *\d+/\d+\)|\[ *\d+/\d+\]) (\w+:? +\S+)|(?:>>> )?((?:Preparing to unpack|Unpacking|Setting up|` +
	`Processing triggers for|Removing|Running[^:\n]*scriptlet:|(?:Installing|Upgrading|Updating|Downgrading|Cleanup|Erasing) *:) +\S+))`)

// lastStep returns what a package manager last did to a package, or "".
func lastStep(output string) string {
	for _, m := range slices.Backward(packageProgress.FindAllStringSubmatch(output, -1)) {
		if step := oneSpace(m[1] + m[2]); step != "Removing obsolete" { // that line is about a configuration file, not a package
			return step
		}
	}
	return ""
}

// track runs a transaction and keeps progressFile up to date.
func (w *worker) track(f func() error) error {
	var mu sync.Mutex // stdout and stderr arrive concurrently
	path, log, tail, step := filepath.Join(w.o.Dir, progressFile), w.log, &process.Buffer{Limit: maxError, Tail: true}, "the start of the transaction"
	update := func(b []byte) {
		mu.Lock()
		defer mu.Unlock()
		_, _ = tail.Write(b) // never fails
		step = cmp.Or(lastStep(tail.String()), step)
		_ = os.WriteFile(path, []byte(step), 0o600) // a full disk must not stop the transaction
	}
	update(nil)
	w.log = writerFunc(func(b []byte) (int, error) {
		update(b)
		return log.Write(b)
	})
	defer func() {
		w.log = log
		_ = os.Remove(path) // a leftover file is ignored once the lock is released
	}()
	return f()
}

// stalled returns where a transaction has stopped, or "".
func stalled(dir string, limit time.Duration) string {
	path := filepath.Join(dir, progressFile)
	if info, err := os.Stat(path); err != nil || time.Since(info.ModTime()) < limit || !lockHeld(dir) {
		return ""
	}
	return readLine(path)
}

func (p *Part) answerState(ctx context.Context, req *rpc.PatchStateRequest) (*rpc.PatchStateResponse, error) {
	s, err := Load(p.dir())
	if err != nil {
		return nil, err
	}
	resp, limit := &rpc.PatchStateResponse{Trouble: s.Trouble}, stallTime
	resp.Waiting, _ = p.host.Pending(req.Command)
	if s.Last != nil && s.Trouble != "" {
		stopped, _, err := new(tools).stoppedServices(ctx, serviceNames(s.Last.Stopped))
		resp.ServiceDown = err != nil || len(stopped) > 0
	}
	switch open := s.Open; {
	case open != nil && open.Failed:
		resp.Drained, resp.Trouble = true, "the --after script failed"
	case open != nil:
		resp.Drained, resp.Trouble, limit = open.Drained, "its installation has not finished", min(limit, cmp.Or(open.Order.Timeout, limit))
	case s.Last != nil && s.Health == nil && s.Unchecked == nil && strings.HasPrefix(s.Trouble, servicesDown) && s.Last.Counts[Failed] == 0:
		if !resp.ServiceDown {
			resp.Trouble = ""
		}
	}
	if runtime.GOOS != "windows" { // Windows Update is silent for hours
		resp.Stalled = stalled(p.dir(), limit)
	}
	resp.Trouble = fmt.Sprintf("%.300s", resp.Trouble)
	return resp, nil
}

func union(a, b []string) []string {
	return slices.Compact(slices.Sorted(slices.Values(slices.Concat(a, b))))
}

// servicesLeftDown returns the services that are down since an installation that has ended.
func (w *worker) servicesLeftDown(ctx context.Context) ([]string, error) {
	reported := cmp.Or(w.saved.Last, new(Report)).Stopped
	known := serviceNames(slices.Concat(reported, w.r.Stopped))
	down, _, err := w.stoppedServices(ctx, slices.DeleteFunc(slices.Clone(w.saved.Unchecked), func(name string) bool { return slices.Contains(known, name) }))
	return union(down, w.stillFailing(ctx, reported)), err
}

// settleServices adds the services that earlier installations left down to the report.
// Otherwise a canary would pass on its second run, with nothing to install.
func (w *worker) settleServices(ctx context.Context) {
	last, cancel := w.cleanupContext(ctx)
	defer cancel()
	down, err := w.servicesLeftDown(last)
	if w.r.Stopped = union(w.r.Stopped, down); err != nil {
		w.r.Error = cmp.Or(w.r.Error, "cannot check the services: "+err.Error())
	}
	if w.r.Error == "" && ctx.Err() == nil {
		w.saved.Unchecked = nil
	}
}

// settleTrouble records whether patching has left the host unfit for service. Only an
// installation sets that state. A later scan or installation clears it if the host is healthy.
func (w *worker) settleTrouble(ctx context.Context) {
	s, r := w.saved, w.r
	if w.o.Operation == Scan && s.Health != nil {
		if why := w.o.Withdrawn[s.HealthFrom]; why != "" {
			// The remedy comes first, because "fleet status" shows only the start.
			s.Trouble = "run fleet patch install again, because the last health check cannot be repeated: " + why
			r.Error = cmp.Or(r.Error, s.Trouble)
		} else if err := w.script(ctx, healthScript, s.Health); err != nil {
			s.Trouble = "the health check of the last installation still fails: " + err.Error()
			r.Error = cmp.Or(r.Error, s.Trouble)
		} else {
			s.Health = nil
		}
	}
	switch {
	case w.touched:
		s.Trouble = r.Problem()
	case s.Trouble == "" || w.found == nil || s.Health != nil || s.Open != nil || s.Unchecked != nil:
	case len(r.Stopped) > 0:
		s.Trouble = servicesDown + strings.Join(r.Stopped, ", ")
	case !slices.ContainsFunc(w.found.packages, func(p pkg) bool { return p.broken != "" }):
		s.Trouble = ""
	}
}
