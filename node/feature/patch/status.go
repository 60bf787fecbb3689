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

	"fleet/node/lib/textlist"
	"fleet/node/peer/rpc"
	"fleet/node/spec/patchspec"
	"fleet/node/system/hookscript"
	"fleet/node/system/pkgmanager"
	"fleet/node/system/pkgtool"
	"fleet/node/system/process"
	"fleet/node/system/service"
)

// This file reports to the leader the progress of an installation, and any problems that the
// last one left.
//
// Such a problem is kept as text in Saved.Trouble, and marks the host as unfit for service. The host
// has not shown that it has recovered while any of these is set:
//
//   - Saved.Open, an installation that has not finished.
//   - A failed hold (holds.go).
//   - Saved.Health, a health script that has not passed yet.
//   - Saved.Unchecked, the services that ran before a failed installation and are yet to be checked.

// stallTime is how long a package manager may produce no output before it is reported as stalled.
const stallTime = 5 * time.Minute

// progressFile exists during a transaction. It has the last line of output that names a package,
// and is rewritten for any output.
const progressFile = "progress"

// progressTail is how many bytes from the end of the output are searched for that line.
const progressTail = 4 << 10

// runWithProgress runs a transaction and keeps progressFile up to date.
func (w *worker) runWithProgress(f func() error) error {
	path := filepath.Join(w.order.Dir, progressFile)
	tail := &process.Buffer{Limit: progressTail, Tail: true}
	step := "the start of the transaction"

	var mu sync.Mutex // stdout and stderr arrive concurrently
	update := func(b []byte) {
		mu.Lock()
		defer mu.Unlock()
		_, _ = tail.Write(b) // never fails
		step = cmp.Or(pkgmanager.LastStep(tail.String()), step)
		_ = os.WriteFile(path, []byte(step), 0o600) // a full disk must not stop the transaction
	}
	update(nil)

	// The package manager writes to w.tools.Log, so intercept that until the transaction ends.
	log := w.tools.Log
	w.tools.Log = pkgtool.WriterFunc(func(b []byte) (int, error) {
		update(b)
		return log.Write(b)
	})
	defer func() {
		w.tools.Log = log
		_ = os.Remove(path) // a leftover file is ignored once the lock is released
	}()
	return f()
}

// describeStall returns where a transaction has stopped, or "".
func describeStall(dir string, limit time.Duration) string {
	path := filepath.Join(dir, progressFile)
	info, err := os.Stat(path)
	if err != nil || time.Since(info.ModTime()) < limit {
		return ""
	}
	if !lockHeld(dir) {
		return "" // a crash left the file
	}
	return pkgtool.ReadLine(path)
}

// waitingFile exists while a worker waits for another program to unlock the package database.
const waitingFile = "waiting"

func waitsForPackageManager(dir string) bool {
	_, err := os.Stat(filepath.Join(dir, waitingFile))
	return err == nil && lockHeld(dir) // a crash can leave the file
}

// answerState tells the leader whether this host is fit for service.
func (p *Part) answerState(ctx context.Context, req *rpc.PatchStateRequest) (*rpc.PatchStateResponse, error) {
	s, err := Load(p.dir())
	if err != nil {
		return nil, err
	}

	// A service may have failed since the last order. If systemd cannot be asked, the saved state stands.
	tools := &pkgtool.Tools{Root: p.root}
	late, _ := s.lateFailures(ctx, tools)
	s.adoptLateFailures(late)

	holds, err := p.drains.List()
	if err != nil {
		return nil, err
	}
	resp := &rpc.PatchStateResponse{Trouble: s.Trouble}
	for _, h := range holds {
		resp.Holds = append(resp.Holds, h.Summary())
	}
	resp.Waiting, _ = p.host.Pending(req.Command)
	if waitsForPackageManager(p.dir()) {
		resp.Waiting = "another program holds the package manager's lock; waiting for up to five minutes"
	}

	// The saved trouble may be outdated, so check its services again. An error counts as down.
	if s.Last != nil && s.Trouble != "" {
		unstable, err := serviceClient(tools).Unstable(ctx, serviceNames(s.Last.Stopped), s.recheckPeriod())
		resp.ServiceDown = err != nil || len(unstable) > 0 || len(late) > 0
	}

	stallLimit := stallTime
	switch open, failed := s.Open, failedHold(holds); {
	case open == nil && failed != nil:
		resp.Drained = true
		resp.Trouble = cmp.Or(s.Trouble, failed.Failure)
	case open != nil:
		resp.Drained = open.Drained || failed != nil
		resp.Trouble = "its " + open.Order.activity() + " has not finished"
		if open.Order.Timeout != 0 {
			stallLimit = min(stallLimit, open.Order.Timeout)
		}
	case s.onlyServicesDown() && !resp.ServiceDown:
		resp.Trouble = "" // they have recovered, so do not wait for the next scan
	}

	if runtime.GOOS != "windows" { // Windows Update is silent for hours
		resp.Stalled = describeStall(p.dir(), stallLimit)
	}
	resp.Trouble = fmt.Sprintf("%.300s", resp.Trouble)
	return resp, nil
}

// onlyServicesDown reports whether the stopped services of the last report are the host's only trouble.
func (s *Saved) onlyServicesDown() bool {
	if s.Last == nil || s.Last.Counts[patchspec.Failed] != 0 {
		return false
	}
	return s.Health == nil && s.Unchecked == nil && strings.HasPrefix(s.Trouble, patchspec.ServicesDown)
}

// reportServicesStillDown adds the services that earlier installations left down to the report.
// Otherwise a canary would pass on its second run, with nothing to install.
func (w *worker) reportServicesStillDown(ctx context.Context) {
	cleanupCtx, cancel := w.cleanupContext(ctx)
	defer cancel()

	late, lateErr := w.saved.lateFailures(cleanupCtx, w.tools)
	w.saved.adoptLateFailures(late)

	period := w.saved.recheckPeriod()
	if ctx.Err() != nil { // there is no time to watch, so the last report's services cannot count as recovered
		period = 0
		w.keepReportedServices()
	}
	w.reportSlowLoops(late)
	down, err := w.servicesLeftDown(cleanupCtx, period)
	w.report.Stopped = textlist.Union(w.report.Stopped, down)
	w.dateStoppedServices(late)

	unitFiles, unitFilesErr := unitFileStates(cleanupCtx, w.tools, w.report.Stopped)
	if err := cmp.Or(lateErr, err, unitFilesErr); err != nil {
		w.report.Error = cmp.Or(w.report.Error, "cannot check the services: "+err.Error())
		return
	}
	w.saved.UnitFiles = unitFiles
	if len(w.report.Stopped) > 0 {
		w.note("%s", adviseOnServices(w.report.Stopped, unitFiles))
	}

	// After an error or an interruption, the next order must check these services again.
	if w.report.Error == "" && ctx.Err() == nil {
		w.saved.Unchecked = nil
		w.saved.MayVanish = nil
		w.saved.endProbations(late)
		if len(w.report.Stopped) == 0 {
			w.saved.WatchSeconds = 0
		}
	}
}

// dateStoppedServices records since when the report's services have been down.
func (w *worker) dateStoppedServices(late []lateFailure) {
	r := w.report
	if len(r.Stopped) == 0 {
		return
	}

	wasDown := func(name string) bool { return slices.Contains(serviceNames(w.saved.reportedServices()), name) }
	switch {
	case slices.ContainsFunc(serviceNames(r.Stopped), wasDown):
		r.StoppedTime, r.StoppedBy = w.saved.Last.StoppedTime, w.saved.Last.StoppedBy
	case len(late) > 0:
		r.StoppedTime, r.StoppedBy = late[0].at, late[0].update.Command
	default:
		r.StoppedTime, r.StoppedBy = r.Ended, r.Command
	}
}

// keepReportedServices copies the services of the last report that the current one lacks.
func (w *worker) keepReportedServices() {
	listed := serviceNames(w.report.Stopped)
	for _, text := range w.saved.reportedServices() {
		if !slices.Contains(listed, service.ParseProblem(text).Name) {
			w.report.Stopped = append(w.report.Stopped, text)
		}
	}
}

// updateTroubleState records whether patching has left the host unfit for service. Only an
// installation sets that state. A later scan or installation clears it if the host is healthy.
func (w *worker) updateTroubleState(ctx context.Context) {
	s := w.saved
	if w.packagesUnknown || w.found != nil {
		s.PackagesDamaged = w.packagesUnknown || w.hasBrokenPackage()
	}
	if w.order.Operation == patchspec.Scan && s.Health != nil {
		if trouble := w.repeatHealthCheck(ctx); trouble != "" {
			s.Trouble = trouble
			w.report.Error = cmp.Or(w.report.Error, trouble)
		} else {
			s.Health = nil
		}
	}

	if w.touched { // this order took the host out of service or found it unhealthy, so its result decides
		s.Trouble = w.report.Problem()
		return
	}
	if s.Trouble == "" {
		return
	}

	// Earlier trouble stays as it is without evidence of a recovery.
	scanned := w.found != nil
	checksPending := s.Health != nil || s.Open != nil || s.Unchecked != nil || w.report.Drained != ""
	if !scanned || checksPending {
		return
	}

	if len(w.report.Stopped) > 0 {
		s.Trouble = w.report.ServicesProblem()
		return
	}
	if !w.hasBrokenPackage() {
		s.Trouble = ""
	}
}

// repeatHealthCheck runs the saved health script. It returns why that did not pass, or "".
func (w *worker) repeatHealthCheck(ctx context.Context) string {
	if why := w.order.Withdrawn[w.saved.HealthFrom]; why != "" {
		// The remedy comes first, because "fleet status" shows only the start.
		return "run fleet patch install again, because the last health check cannot be repeated: " + why
	}
	if err := (quietScripts{w}).Run(ctx, hookscript.Health, strings.Join(w.saved.Health, "\n")); err != nil {
		return "the health check of the last installation still fails: " + err.Error()
	}
	return ""
}
