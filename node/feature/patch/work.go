package patch

// The agent patches a host through a separate worker process. It writes an Order to a file, and the
// worker executes that order and prints a report.
//
// An installation can outlive its worker, as when the host reboots. Until it ends, it is kept on disk
// as the "open run". The same command then resumes it, or a later order cleans it up. A Finish order
// exists only for that cleanup.

import (
	"context"
	"errors"
	"maps"
	"os"
	"path/filepath"
	"time"

	"fleet/node/feature/pkgshare"
	"fleet/node/lib/pkgversion"
	"fleet/node/peer/rpc"
	"fleet/node/spec/definition"
	"fleet/node/spec/patchspec"
	"fleet/node/system/hookscript"
	"fleet/node/system/patchscan"
	"fleet/node/system/pkgmanager"
	"fleet/node/system/pkgtool"
)

const (
	scriptTime  = hookscript.Timeout // timeout for each before or after script
	cleanupTime = 80 * time.Second   // timeout for each cleanup stage after a cancel
)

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

	resumed   bool  // this command is continuing after an interruption or reboot
	touched   bool  // the worker took the host out of service, or found it unhealthy
	repairErr error // result of the last call of repairDatabase

	triedHolds      bool  // endHolds has run
	heldBy          error // why it has left the host out of service
	packagesUnknown bool  // packages may have changed since the last scan

	scriptMessages []string // see withoutOutput

	name     string // the baseline's name
	baseline *definition.Baseline
	found    *patchscan.Found    // result of the last scan
	pinned   *pkgmanager.Ensurer // matches packages with Order.Pins; nil if there are none
	due      time.Time           // see Saved.Due
	failures map[string]string   // why a package could not be installed
	absent   []string            // the failures for which a package could not be obtained

	like   *patchspec.Reference // nil without Order.Like
	unlike error                // why Order.Like does not apply to this host

	unfixable map[string]string // by CVE of Order.Fixes, why a package stays affected
	uncovered []string          // the last scan's notes on updates that the baseline does not approve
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

	t.WaitMarker = filepath.Join(o.Dir, waitingFile)
	_ = os.Remove(t.WaitMarker) // normally absent; a crash may have left it

	restart, err = w.run(ctx)
	if !restart {
		w.finishReport(ctx, err)
	}
	for _, message := range w.scriptMessages { // only now, so that they are not saved
		w.note("%s", message)
	}
	return r, restart
}

// versionComparator orders the versions of this host's packages.
func (w *worker) versionComparator() func(a, b string) int {
	if definition.UsesApt(w.baseline.OperatingSystem) {
		return pkgversion.Deb
	}
	return pkgversion.RPM
}

func now() time.Time { return time.Now().UTC().Truncate(time.Second) }

// run executes the order. The caller holds the patch lock.
func (w *worker) run(ctx context.Context) (restart bool, err error) {
	if w.order.RebootOnly {
		return w.drainAndReboot(ctx)
	}
	if w.tools.MacOS {
		return false, w.runOnMacOS(ctx)
	}

	w.saved, err = w.loadState(ctx)
	if err != nil {
		return false, err
	}
	if open := w.saved.Open; open != nil && open.Order.RebootOnly && w.order.Operation == patchspec.Finish {
		w.order.RebootOnly = true // it has no baseline to scan with
		return false, w.finishOpen(ctx)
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
	defer w.syncBlocks(ctx)

	w.resumeOrFinishOpenRun(ctx)

	restart, err = w.operate(ctx)
	if !restart && !w.triedHolds && !w.order.Preview && w.saved.Open == nil && ctx.Err() == nil {
		err = errors.Join(err, w.endHolds(ctx, nil)) // the host may have been repaired since an earlier run failed
	}
	return restart, err
}

// loadState reads the host's patch state. The caller holds the patch lock.
func (w *worker) loadState(ctx context.Context) (*Saved, error) {
	s, err := Load(w.order.Dir)
	if err != nil {
		return nil, err
	}
	if err := s.adoptOldRun(ctx, w.holds()); err != nil {
		return nil, err
	}
	return s, nil
}

// operate scans or installs. Its results are those of install.
func (w *worker) operate(ctx context.Context) (restart bool, err error) {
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
