package pkgmanager

// This file plans and runs one transaction of the fleet:package action, which brings the packages that
// a user names to a desired state. The command lines are built in transactionargs.go.

import (
	"context"
	"fmt"
	"slices"
	"strings"

	"fleet/node/lib/textlist"
	"fleet/node/spec/patchspec"
	"fleet/node/system/pkgtool"
)

// transaction installs, upgrades or removes named packages. It has two phases: plan asks the
// package manager for a dry run and checks the proposed steps, and commit runs the command for real.
//
// The embedded Ensurer selects the manager: its apt field is set for apt, and otherwise its
// frontend is dnf, yum or zypper. Its via field is set if the packages come from a snapshot.
type transaction struct {
	*Ensurer
	action    string // Add, Upgrade or Remove
	named     []patchspec.Named
	installed []patchspec.Package

	specs   []string // the packages as the manager's arguments; set by plan
	removes bool     // the manager may resolve conflicts by removing packages
}

// mode is how far a transaction goes.
type mode int

const (
	dryRun mode = iota
	downloadOnly
	forReal
)

// noDowngrade is the downgrade argument that a transaction passes to its Supplier.
const noDowngrade = false

// plan returns the steps, or why they are not acceptable. It sets tx.specs and tx.removes for commit.
func (tx *transaction) plan(ctx context.Context) (steps []patchspec.Step, err error) {
	for _, n := range tx.named {
		specs, err := tx.packageSpecs(ctx, n)
		if err != nil {
			return nil, err
		}
		tx.specs = append(tx.specs, specs...)
	}
	if len(tx.specs) == 0 {
		return nil, nil
	}

	// apt identifies conflicting packages only by proposing to remove them, so its dry run always
	// permits that. checkSteps rejects the removals that the goal does not allow.
	tx.removes = tx.AllowRemovals || tx.apt != nil
	steps, err = tx.simulate(ctx)
	if pkgtool.FailedWith(err, "Problem: conflicting requests") {
		return nil, fmt.Errorf("%w; a package may be held (see zypper locks)", err)
	}
	if err != nil {
		return nil, err
	}

	if err := tx.checkSteps(steps); err != nil {
		return nil, err
	}
	if tx.via != nil {
		if err := tx.via.CheckCarried(ctx, steps, noDowngrade); err != nil {
			return nil, err
		}
	}
	for _, n := range tx.named {
		if err := tx.checkPlanned(ctx, n, steps); err != nil {
			return nil, err
		}
	}
	return steps, nil
}

// checkPlanned returns an error if a named package needs a change that is not among the steps.
// A dry run can succeed without that change: managers silently skip excluded packages. They also
// resolve a virtual package or NAME-VERSION to another name, which a later query would not find.
func (tx *transaction) checkPlanned(ctx context.Context, n patchspec.Named, steps []patchspec.Step) error {
	for _, s := range steps {
		sameDirection := (s.Action == patchspec.Remove) == (tx.action == patchspec.Remove)
		if sameDirection && tx.satisfies(n, s.Target()) {
			return nil
		}
	}

	// On an rpm host, Ensurer.Upgrade names only packages that have an update. With apt, the
	// package may be up to date.
	skippedRemoval := tx.action == patchspec.Remove && len(tx.matching(n, tx.installed)) > 0
	skippedUpgrade := tx.action == patchspec.Upgrade && tx.apt == nil
	if skippedRemoval || skippedUpgrade {
		return fmt.Errorf("the package manager would not %s %s: it may be held or excluded on this host", tx.action, n)
	}

	satisfies := func(p patchspec.Package) bool { return tx.satisfies(n, p.Target) }
	if tx.action == patchspec.Add && !slices.ContainsFunc(tx.installed, satisfies) {
		hint := tx.providersHint(ctx, n, steps)
		return fmt.Errorf("no package %s can be installed; if it is a virtual package, name its provider%s", n, hint)
	}
	return nil
}

// providersHint returns a hint that names the packages to which an rpm manager resolved a name.
func (tx *transaction) providersHint(ctx context.Context, n patchspec.Named, steps []patchspec.Step) string {
	out, err := tx.Read(ctx, "rpm", "-q", "--qf", `%{NAME}\n`, "--whatprovides", "--", n.Name)
	var names []string
	if err == nil {
		names = strings.Fields(out)
	} else { // no installed package provides the name, so list those of the plan
		for _, s := range steps {
			names = append(names, s.Target().Name)
		}
	}
	if len(names) == 0 {
		return ""
	}
	return " (the package manager chose " + textlist.Abbreviate(names) + ")"
}

// checkSteps rejects changes to held packages, upgrades that an undo has reverted, and removals
// that were not requested.
func (tx *transaction) checkSteps(steps []patchspec.Step) error {
	undone, err := tx.Undone()
	if err != nil {
		return err
	}

	var unrequested []string // packages that would be removed as a side effect
	for _, s := range steps {
		if patchspec.IsHeld(tx.installed, s.Target()) {
			return fmt.Errorf("cannot %s: the package is held (see apt-mark unhold)", s)
		}
		if s.Action == patchspec.Upgrade && slices.Contains(undone, s.Target().Line()) {
			return fmt.Errorf("cannot %s: that was %s", s, patchspec.UndoneReason)
		}
		if s.Action != patchspec.Remove {
			continue
		}

		isSideEffect, err := tx.classifyRemoval(s, steps)
		if err != nil {
			return err
		}
		if isSideEffect {
			unrequested = append(unrequested, s.Target().Name)
		}
	}

	if len(unrequested) > 0 && !tx.AllowRemovals {
		return fmt.Errorf("this would also remove %s; set AllowRemovals to permit that", strings.Join(unrequested, ", "))
	}
	return nil
}

// classifyRemoval reports whether a removal is a side effect of a conflict or dependency, and so needs
// AllowRemovals. It returns an error for a removal that is unacceptable even with that setting.
func (tx *transaction) classifyRemoval(removal patchspec.Step, plan []patchspec.Step) (isSideEffect bool, _ error) {
	removed := removal.Target()
	if removed.Name == patchspec.OwnPackage {
		return false, patchspec.ErrOwnPackage
	}

	namedByUser := slices.ContainsFunc(tx.Packages, func(n patchspec.Named) bool { return tx.matchesName(n, removed) })
	if namedByUser && tx.action == patchspec.Remove {
		return false, nil
	}

	// Only a removal that is part of an upgrade has a reason, such as "replaced by NAME".
	partOfUpgrade := removal.Reason != ""
	if !partOfUpgrade {
		return true, nil
	}

	// An upgrade may replace packages, but one that the user asked for must not disappear.
	if namedByUser && !installsAnyVersion(plan, removed.Name) {
		return false, fmt.Errorf("%s would be %s; name that package instead", removed.Name, removal.Reason)
	}
	return false, nil
}

func installsAnyVersion(plan []patchspec.Step, name string) bool {
	return slices.ContainsFunc(plan, func(s patchspec.Step) bool { return s.To != "" && s.Target().Name == name })
}

// simulate does a dry run, and returns the steps that the package manager proposes.
func (tx *transaction) simulate(ctx context.Context) ([]patchspec.Step, error) {
	if z, ok := tx.frontend().(*zypper); ok {
		return tx.simulateZypper(ctx, z)
	}

	out, stderr, err := tx.ReadBoth(ctx, tx.command(dryRun)...)
	if err != nil {
		if dependencies := unmetDependencies(out, err); dependencies != "" {
			return nil, fmt.Errorf("unmet dependencies: %s", dependencies)
		}

		// With --assumeno, dnf and yum print the transaction and then fail. That is a successful dry run.
		declined := strings.Contains(stderr, "Operation aborted") || strings.Contains(out, "Exiting on user command")
		if !declined || !pkgtool.ExitedWith(err, 1) {
			return nil, err
		}
	}
	if tx.apt == nil {
		return parseDnfTransaction(ctx, tx.Tools, out, tx.installed)
	}

	native, err := tx.apt.config(ctx, "APT::Architecture")
	if err != nil {
		return nil, err
	}
	return parseSimulation(out, native, tx.installed)
}

func (tx *transaction) simulateZypper(ctx context.Context, z *zypper) ([]patchspec.Step, error) {
	output, err := z.query(ctx, tx.command(dryRun)...)
	if err != nil {
		return nil, err
	}
	if output.Summary == nil { // nothing to do
		return nil, nil
	}
	rows, err := output.transaction()
	if err != nil {
		return nil, err
	}
	return tableSteps(rows, tx.installed)
}

// needsDpkgRepair reports whether dpkg has to finish installing a named package that the plan
// does not replace.
func (tx *transaction) needsDpkgRepair(plan []patchspec.Step) bool {
	if tx.action != patchspec.Add {
		return false
	}
	for _, p := range tx.installed {
		if p.Broken == "" {
			continue
		}
		named := slices.ContainsFunc(tx.named, func(n patchspec.Named) bool { return tx.satisfies(n, p.Target) })
		replaced := slices.ContainsFunc(plan, func(s patchspec.Step) bool { return s.Target().SamePackage(p.Target) })
		if named && !replaced {
			return true
		}
	}
	return false
}

// commit downloads the packages and runs the transaction. Only the download can be stopped:
// a killed package manager can leave a host that does not boot.
func (tx *transaction) commit(ctx context.Context, plan []patchspec.Step) error {
	// The manager resolves the transaction again. If the accepted plan has no removals, forbid them.
	if !slices.ContainsFunc(plan, func(s patchspec.Step) bool { return s.Action == patchspec.Remove }) {
		tx.removes = false
	}

	// An empty plan means that only a repair is needed, which gets its own packages.
	if tx.via != nil && len(plan) > 0 {
		if err := tx.via.Obtain(ctx, plan, noDowngrade); err != nil {
			return err
		}
	}
	if tx.action != patchspec.Remove && len(plan) > 0 {
		if err := tx.run(ctx, downloadOnly); err != nil {
			return err
		}
	}

	// This is the last point at which a cancellation takes effect.
	if ctx.Err() != nil {
		return context.Cause(ctx)
	}
	ctx = context.WithoutCancel(ctx)
	if tx.needsDpkgRepair(plan) {
		if err := tx.repairDatabase(ctx); err != nil {
			return err
		}
	}
	if len(plan) == 0 {
		return nil
	}
	return tx.run(ctx, forReal)
}

// repairDatabase finishes interrupted installations, if their steps pass checkSteps.
func (tx *transaction) repairDatabase(ctx context.Context) error {
	if tx.via != nil {
		return tx.via.RepairDatabase(ctx, tx.checkSteps)
	}
	return tx.m.RepairDatabase(ctx, tx.checkSteps)
}

func (tx *transaction) run(ctx context.Context, m mode) error {
	args := tx.command(m)
	z, zypp := tx.frontend().(*zypper)
	if zypp {
		args = z.command(args...)
	}

	output, err := tx.Capture(func() error { return tx.runWithDpkgRecovery(ctx, args) })
	if zypp {
		err = zypperError(err)
	}

	// Check the output even without an error: rpm only warns about a failed post-install script.
	if failed := FailedScriptlets(output); len(failed) > 0 {
		return fmt.Errorf("the installation script of %s failed; reinstall the package", failed[0])
	}
	return err
}

// runWithDpkgRecovery runs a command. apt refuses to work until dpkg has configured the packages that
// an interrupted run left unpacked. In that case, this configures them and tries once more.
func (tx *transaction) runWithDpkgRecovery(ctx context.Context, args []string) error {
	err := tx.Once(ctx, args...)
	if tx.apt == nil || !pkgtool.FailedWith(err, "dpkg was interrupted") {
		return err
	}

	_ = tx.apt.configure(context.WithoutCancel(ctx)) //nolint:errcheck // apt reports what is still wrong
	return tx.Once(ctx, args...)
}
