package patch

// The agent patches a host through a separate worker process. It writes an Order to a file, and the
// worker executes that order and prints a report.
//
// An installation can outlive its worker, as when the host reboots. Until it ends, it is kept on disk
// as the "open run". The same command then resumes it, or a later order cleans it up. A Finish order
// exists only for that cleanup.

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
	"runtime"
	"slices"
	"time"

	"fleet/node/feature/pkgshare"
	"fleet/node/lib/pkgversion"
	"fleet/node/lib/rmtree"
	"fleet/node/peer/rpc"
	"fleet/node/spec/definition"
	"fleet/node/spec/patchspec"
	"fleet/node/system/hookscript"
	"fleet/node/system/patchscan"
	"fleet/node/system/pkgmanager"
	"fleet/node/system/pkgtool"
)

// These exit codes ask the agent to reboot the host and then run the step again.
const (
	exitRestart        = 194
	exitRestartWindows = 3010
)

const (
	scriptTime  = hookscript.Timeout // timeout for each before or after script
	cleanupTime = 80 * time.Second   // timeout for each cleanup stage after a cancel
)

// errStopped is reported instead of the signal that stopped the worker.
var errStopped = errors.New("the command was cancelled or timed out")

// agentLink is how a worker process reaches other hosts, through the agent.
type agentLink struct {
	peers pkgshare.Fetch

	// permitted asks the leader for permission to install. It may be nil.
	permitted func(context.Context, rpc.PatchBeginRequest) (rpc.PatchBeginResponse, error)
}

// worker executes one order.
type worker struct {
	order  Order
	report *patchspec.Report // filled in as the order runs
	saved  *Saved            // the host's patch state on disk

	tools         *pkgtool.Tools
	agent         agentLink
	manager       pkgmanager.Manager
	windowsUpdate *pkgmanager.WindowsUpdate // the same as manager on Windows, otherwise nil
	product       string

	resumed  bool  // this command is continuing after an interruption or reboot
	touched  bool  // the worker took the host out of service, or found it unhealthy
	afterErr error // result of the last run of the after script

	name     string // the baseline's name
	baseline *definition.Baseline
	found    *patchscan.Found    // result of the last scan
	pinned   *pkgmanager.Ensurer // matches packages with Order.Pins; nil if there are none
	due      time.Time           // see Saved.Due
	failures map[string]string   // why a package could not be installed

	like   *patchspec.Reference // nil without Order.Like
	unlike error                // why Order.Like does not apply to this host

	unfixable map[string]string // by CVE of Order.Fixes, why a package stays affected
}

// Work executes the order in the file at path, and returns the exit code.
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
	case o.Operation == patchspec.Scan:
		log = io.Discard // errors include the relevant output
	case o.JSON:
		log = stderr
	}
	dir := filepath.Dir(path)
	t := &pkgtool.Tools{Log: log, Root: o.Root, Windows: pkgtool.ThisWindows(), MacOS: runtime.GOOS == "darwin"}
	agent := agentLink{peers: pkgshare.Dial(filepath.Join(dir, socketFile))}
	if o.Timeout != 0 { // an older agent does not relay permit requests
		agent.permitted = newPermitRequester(dir)
	}

	// working ends when ctx does, but with errStopped as its cause.
	working, stop := context.WithCancelCause(context.WithoutCancel(ctx))
	unregister := context.AfterFunc(ctx, func() { stop(errStopped) })
	defer unregister()

	r, restart := work(working, t, agent, o)
	if restart && t.Windows != nil {
		return exitRestartWindows, nil
	}
	if restart {
		return exitRestart, nil
	}

	if o.JSON {
		if err := json.NewEncoder(stdout).Encode(r); err != nil {
			return 1, err
		}
	} else {
		r.Write(stdout)
	}
	return writeReason(dir, &o, r)
}

// writeReason leaves the one-line result in dir for the agent, and returns the worker's exit code.
func writeReason(dir string, o *Order, r *patchspec.Report) (code int, err error) {
	why := r.Problem()
	if why != "" {
		code = 1
	} else if o.Operation == patchspec.Install {
		why = r.Remark(len(o.Undo) > 0).String()
	}

	reason := filepath.Join(dir, reasonFile)
	if why == "" || o.Operation == patchspec.Finish {
		return code, rmtree.All(reason) // an earlier step may have left one
	}
	return code, os.WriteFile(reason, []byte(why), 0o600)
}

// work runs an order and stores its report, all under the host's patch lock. restart
// asks for a reboot, after which the same order continues.
func work(ctx context.Context, t *pkgtool.Tools, agent agentLink, o Order) (r *patchspec.Report, restart bool) {
	r = &patchspec.Report{
		Format:       patchspec.ScanFormat,
		Operation:    o.Operation,
		Command:      o.Command,
		Started:      now(),
		Counts:       map[patchspec.State]int{},
		Only:         o.Only,
		RebootOption: "NoReboot",
	}
	if o.Reboot {
		r.RebootOption = "RebootIfNeeded"
	}
	w := &worker{tools: t, agent: agent, order: o, report: r, failures: map[string]string{}}

	wait := pkgtool.LockTime
	if o.Operation == patchspec.Finish {
		wait = 0 // do not wait: the lock holder may exit to reboot, and the "after" script must follow the reboot
	}
	release, err := awaitLock(ctx, o.Dir, o.Command, wait)
	if err != nil {
		w.finishReport(ctx, err)
		return r, false
	}
	defer release()

	restart, err = w.run(ctx)
	if !restart {
		w.finishReport(ctx, err)
	}
	return r, restart
}

// finishReport completes the report, and stores it unless the order is a preview. failure is why the
// order failed, or nil.
func (w *worker) finishReport(ctx context.Context, failure error) {
	r := w.report
	if failure != nil {
		r.Error = failure.Error()
	}
	r.Ended = now()
	r.Sort()
	if w.saved == nil {
		return // the lock or the state was unavailable, so nothing can be stored
	}

	w.reportServicesStillDown(ctx)
	if !w.order.Preview {
		// The trouble state is derived from r.Error. Update it before unknown compliance becomes an
		// error below, so that a failing source does not take the host out of service.
		w.updateTroubleState(ctx)
	}
	failsForSnapshot := w.failsOnlyForSnapshot() // before an unknown result becomes the error
	if failure == nil && w.needsEvidence() {
		r.Error = cmp.Or(r.Unknown, r.Error)
	}
	if !w.order.Preview {
		if err := w.saveReport(); err != nil {
			r.Error = cmp.Or(r.Error, "cannot store the result: "+err.Error())
		}
	}

	// The changes are added after saving, because the state already has them.
	for _, c := range w.saved.Changes {
		if c.Command == w.order.Command {
			r.Changes = append(r.Changes, c)
		}
	}

	// This advice is for the run, so it is not saved with the host's status either.
	if failsForSnapshot {
		w.note("the available fixes are installed; to let a rollout or window continue past such hosts, use --canary 0 --max-errors 100%%")
	}
}

// saveReport stores the report, with what is needed to detect later that it is stale.
func (w *worker) saveReport() error {
	w.saved.Last = w.report
	if w.found != nil {
		w.saved.Due = w.due
		w.saved.Packages = digest(w.found.Packages)
		if w.tools.Windows != nil {
			w.saved.Packages = w.tools.Windows.Build
		}
	}
	return w.saved.save(w.order.Dir)
}

// needsEvidence reports whether the order fails if compliance cannot be determined. An order
// for named patches fails only if the sources could not be read, since it does not depend on
// the baseline. An undo never fails for this reason.
func (w *worker) needsEvidence() bool {
	if len(w.order.Undo) > 0 || len(w.order.Release) > 0 {
		return false
	}
	namesPatches := len(w.order.Only) > 0 || len(w.order.Like) > 0 || len(w.order.Hold) > 0
	if !namesPatches {
		return true
	}

	searchIncomplete := w.windowsUpdate != nil && w.windowsUpdate.Last.Incomplete != nil
	return w.saved.Refresh != "" || searchIncomplete
}

// versionComparator orders the versions of this host's packages.
func (w *worker) versionComparator() func(a, b string) int {
	if definition.UsesApt(w.baseline.OperatingSystem) {
		return pkgversion.Deb
	}
	return pkgversion.RPM
}

func now() time.Time { return time.Now().UTC().Truncate(time.Second) }

func (w *worker) note(format string, args ...any) {
	if text := fmt.Sprintf(format, args...); !slices.Contains(w.report.Notes, text) {
		w.report.Notes = append(w.report.Notes, text)
	}
}

// run executes the order. The caller holds the patch lock.
func (w *worker) run(ctx context.Context) (restart bool, err error) {
	if w.tools.MacOS {
		return false, w.runOnMacOS(ctx)
	}

	w.saved, err = Load(w.order.Dir)
	if err != nil {
		return false, err
	}
	system, err := w.openManager()
	if err != nil {
		return false, err
	}
	if w.windowsUpdate != nil {
		defer w.windowsUpdate.Close()
	}

	// A Finish order comes from the agent, so it uses the baseline and sources of the open run.
	if open := w.saved.Open; open != nil && w.order.Operation == patchspec.Finish {
		w.order.Baselines = open.Order.Baselines
		w.order.Via = open.Order.Via
		w.order.Snapshot = open.Order.Snapshot
	}
	cleanup, err := w.usePeers()
	if err != nil {
		return false, err
	}
	defer cleanup()

	w.unlike = w.loadReference(ctx) // scanAndPlan returns this error after its scan
	w.name, w.baseline, err = w.order.baseline(system)
	if err != nil {
		return false, err
	}
	w.report.Baseline = w.name
	if w.windowsUpdate != nil && len(w.order.Undo) > 0 {
		return false, errors.New("undo is not supported on Windows")
	}
	w.releaseHolds()

	w.resumeOrFinishOpenRun(ctx)

	if w.order.Operation == patchspec.Install {
		return w.install(ctx)
	}
	if w.order.Operation == patchspec.Finish {
		return false, w.scan(ctx)
	}
	_, err = w.scanAndPlan(ctx)
	return false, err
}

// resumeOrFinishOpenRun prepares to continue the open run if it is this command's own. Any other
// run is cleaned up, and a failure to do so is only noted.
func (w *worker) resumeOrFinishOpenRun(ctx context.Context) {
	open := w.saved.Open
	if open == nil || w.order.Preview {
		return
	}

	if open.Order.Command == w.order.Command && w.order.Operation == patchspec.Install {
		w.resumed = true
		maps.Copy(w.failures, open.Failures)
		return
	}
	if err := w.finishOpen(ctx); err != nil {
		w.report.Notes = append(w.report.Notes, err.Error())
	}
}

// openManager sets the host's manager and product, and returns its OperatingSystem.
func (w *worker) openManager() (system string, err error) {
	if w.tools.Windows == nil {
		var host patchspec.OSRelease
		w.manager, host, err = pkgmanager.Open(w.tools)
		system, w.product = host.System()
		return system, err
	}

	if err := w.order.checkForWindows(); err != nil {
		return "", err
	}
	w.windowsUpdate, err = pkgmanager.OpenWindowsUpdate(w.tools.Windows, w.order.Dir)
	if err != nil {
		return "", err
	}
	w.manager = w.windowsUpdate
	w.product = w.tools.Windows.Product
	w.order.Reboot = w.order.Reboot && !w.windowsUpdate.Source.Offline() // nothing is installed, so no reboot is planned
	return definition.Windows, nil
}
