package patch

// On macOS, fleet scans but does not install. softwareupdate reports no classification, severity or
// date, which the rules of a baseline would need. So only SSM's default baseline applies. It approves
// every update, which makes each one that is offered Missing.

import (
	"context"
	"errors"
	"fmt"
	"strings"

	"fleet/node/fleet"
	"fleet/node/spec/definition"
	"fleet/node/spec/patchspec"
	"fleet/node/system/pkgtool"
	"fleet/node/system/softwareupdate"
)

// checkForMacOS rejects everything but a plain scan.
func (o *Order) checkForMacOS() error {
	if o.Operation != patchspec.Scan || o.Preview {
		return fleet.Errorf(fleet.Invalid, "fleet only scans macOS; install updates with softwareupdate or device management")
	}
	if len(o.Only) > 0 || len(o.Like) > 0 || len(o.Via) > 0 || o.Snapshot != nil {
		return fleet.Errorf(fleet.Invalid, "--only, --like, --via and snapshots are not supported on macOS")
	}
	return nil
}

// runOnMacOS executes the order. If the scan fails in any way, the host's compliance is unknown.
func (w *worker) runOnMacOS(ctx context.Context) error {
	// Nothing is stored until the state is loaded, so a rejected order keeps the last scan's result.
	if err := w.order.checkForMacOS(); err != nil {
		return err
	}
	saved, err := Load(w.order.Dir)
	if err != nil {
		return err
	}
	w.saved = saved

	err = w.scanMacOS(ctx)
	if err != nil {
		w.report.Unknown = err.Error()
	}
	return err
}

func (w *worker) scanMacOS(ctx context.Context) error {
	version, err := readMacVersion(ctx, w.tools, macRelease)
	if err != nil {
		return err
	}
	w.report.Product = patchspec.MacProduct + version

	// As on Windows, the build stands for the installed packages when the report is checked for staleness.
	w.saved.Packages, err = readMacVersion(ctx, w.tools, macBuild)
	if err != nil {
		return err
	}

	w.report.Baseline, _, err = w.order.baseline(patchspec.MacSystem)
	if err != nil {
		return err
	}
	if !definition.BuiltIn(w.report.Baseline) {
		return errors.New("custom baselines are not supported on macOS")
	}

	updates, err := softwareupdate.List(ctx, w.tools)
	if err != nil {
		return err
	}
	for _, update := range updates {
		w.report.Patches = append(w.report.Patches, patchspec.Patch{Name: update.Label, Offered: update.Version, State: patchspec.Missing})
	}
	w.report.Counts[patchspec.Missing] = len(updates)
	w.report.Pending = len(updates)

	policies, err := softwareupdate.HidingPolicies(ctx, w.tools)
	if err != nil {
		return err
	}
	if len(policies) > 0 {
		return fmt.Errorf("a policy defers or hides updates (%s); remove it and scan again", strings.Join(policies, ", "))
	}
	return softwareupdate.CheckSupported(version, now())
}

// Options of sw_vers.
const (
	macRelease = "-productVersion" // 15.1.1
	macBuild   = "-buildVersion"   // 24B91
)

func readMacVersion(ctx context.Context, tools *pkgtool.Tools, option string) (string, error) {
	out, err := tools.Read(ctx, tools.Path("/usr/bin/sw_vers"), option)
	return strings.TrimSpace(out), err
}

// macStaleReason returns why a scan of scannedBuild is out of date, or "".
func macStaleReason(ctx context.Context, tools *pkgtool.Tools, scannedBuild string) string {
	build, err := readMacVersion(ctx, tools, macBuild)
	if err != nil {
		return "cannot read the macOS build: " + err.Error()
	}
	if build != scannedBuild {
		return "the macOS build has changed since the scan; run fleet patch scan"
	}
	return ""
}
