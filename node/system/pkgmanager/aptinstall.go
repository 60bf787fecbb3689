package pkgmanager

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"os"
	"slices"
	"strings"

	"fleet/node/lib/lazyregexp"
	"fleet/node/lib/pkgversion"
	"fleet/node/lib/textlist"
	"fleet/node/spec/patchspec"
	"fleet/node/system/fapolicyd"
	"fleet/node/system/pkgtool"
)

// aptInstall keeps configuration files, "automatically installed" marks and unused
// packages, and fails at once on a lock. It lets solver 3.0 propose to remove manually installed
// packages, as the classic solver does: the caller decides which removals are allowed.
var aptInstall = []string{
	"apt-get", "-y", "-q",
	"-o", "APT::Get::Mark-Auto=true",
	"-o", "APT::Get::AutomaticRemove=false",
	"-o", "DPkg::Lock::Timeout=0",
	"-o", "Dpkg::Options::=--force-confdef",
	"-o", "Dpkg::Options::=--force-confold",
	"-o", "Dpkg::Use-Pty=0",
	"-o", "APT::Solver::RemoveManual=true",
}

func aptName(t patchspec.Target) string { return strings.TrimSuffix(t.Name+":"+t.Arch, ":all") }

// requestPins returns the apt_preferences(5) entries for a request's excluded and preferred versions.
func requestPins(req InstallRequest) []byte {
	const pin = "Package: %s\nPin: version %s\nPin-Priority: %d\n\n"
	const never = -1
	const preferred = 999 // the highest priority that causes no downgrade
	var pins []byte
	for _, t := range req.Exclude {
		pins = fmt.Appendf(pins, pin, aptName(t), t.Version, never)
	}
	for _, t := range req.Prefer {
		pins = fmt.Appendf(pins, pin, aptName(t), t.Version, preferred)
	}
	return pins
}

// runInstall builds the "apt-get install" command line for req and passes it to run. The request's
// pins go into a temporary preferences file, ahead of the host's own, which exists until run returns.
func (a *apt) runInstall(
	ctx context.Context, req InstallRequest, run func(context.Context, ...string) error, options ...string,
) error {
	restore, err := a.ignoreBlocks()
	if err != nil {
		return err
	}
	defer restore()

	hostPreferences, err := a.config(ctx, "Dir::Etc::preferences/f")
	if err != nil {
		return err
	}
	file, err := os.CreateTemp("", "fleet-apt-preferences-")
	if err != nil {
		return err
	}
	defer os.Remove(file.Name())
	_, err = file.Write(append(requestPins(req), pkgtool.ReadSmall(hostPreferences)...))
	if err = errors.Join(err, file.Close()); err != nil {
		return err
	}

	args := slices.Concat(aptInstall, options, []string{"-o", "Dir::Etc::preferences=" + file.Name()})
	if !req.Remove {
		args = append(args, "--no-remove")
	}
	if req.Downgrade {
		args = append(args, "--allow-downgrades")
	}
	args = append(args, "install", "--")
	for _, t := range req.Install {
		spec := aptName(t) + "=" + t.Version
		if req.Downgrade { // the old version may exist only in the cache
			spec = cmp.Or(CachedFile(a.Tools, t), spec)
		}
		args = append(args, spec)
	}
	return run(ctx, args...)
}

func (a *apt) Resolve(ctx context.Context, req InstallRequest) ([]patchspec.Step, error) {
	return a.simulate(ctx, req)
}

// simulate returns the steps of a dry run of req.
func (a *apt) simulate(ctx context.Context, req InstallRequest, options ...string) ([]patchspec.Step, error) {
	var out string
	read := func(ctx context.Context, args ...string) (err error) {
		out, err = a.Read(ctx, args...)
		return err
	}
	if err := a.runInstall(ctx, req, read, append(options, "-s")...); err != nil {
		if why := unmetDependencies(out, err); why != "" {
			err = errors.New(why)
		}
		return nil, err
	}

	packages, err := a.Installed(ctx)
	if err != nil {
		return nil, err
	}
	native, err := a.config(ctx, "APT::Architecture")
	if err != nil {
		return nil, err
	}
	return parseSimulation(out, native, packages)
}

// The parts of aptStep.
const (
	aptStepAction     = `^(?:Inst|Remv|Purg) `
	aptStepPackage    = `([^ :]+)(?::(\S+))?`          // "name" or "name:arch"
	aptStepOldVersion = `(?: \[(\S+)\])?`              // " [old]", if the package is installed
	aptStepNewVersion = `(?: \((\S+) .*?\[(\S+)\]\))?` // " (new sources [arch])", unless it is removed
)

// aptStep matches "Inst name:arch [old] (new sources [arch])" and "Remv name:arch [old]".
var aptStep = lazyregexp.New(aptStepAction + aptStepPackage + aptStepOldVersion + aptStepNewVersion)

// parseSimulation reads the output of "apt-get -s", with lines such as:
//
//	Inst curl [7.88-1] (7.88-2 Debian:12/stable [amd64])
//	Remv libfoo:i386 [1.0-1]
//
// native is the host's architecture, and packages are the installed ones.
func parseSimulation(out, native string, packages []patchspec.Package) (steps []patchspec.Step, err error) {
	for line := range strings.Lines(out) {
		m := aptStep.FindStringSubmatch(strings.TrimSpace(line))
		if m == nil {
			continue
		}
		name, qualifier, from, to, arch := m[1], m[2], m[3], m[4], m[5]
		installs := strings.HasPrefix(line, "Inst")
		hasNewVersion := to != ""
		if installs != hasNewVersion {
			return nil, fmt.Errorf("apt-get: unexpected output %.100q", line)
		}
		if from == to {
			continue // a reinstallation changes no version
		}

		// A removal names the architecture only if it is a foreign one.
		if !installs {
			arch = cmp.Or(qualifier, native)
			if slices.ContainsFunc(packages, func(p patchspec.Package) bool { return p.Name == name && p.Arch == "all" }) {
				arch = "all"
			}
		}

		// apt removes some packages temporarily; the last line about each counts.
		id := name + "." + arch
		steps = slices.DeleteFunc(steps, func(s patchspec.Step) bool { return s.Name == id })
		steps = append(steps, patchspec.NewStep(id, from, to, pkgversion.Deb))
	}
	return steps, nil
}

// unmetDependencies extracts the unmet dependencies from the output of a failed apt-get. It returns "" if err
// has the explanation of solver 3.0, whose output also lists dependencies that could be met.
func unmetDependencies(out string, err error) string {
	_, text, ok := strings.Cut(out, "The following packages have unmet dependencies:\n")
	if !ok || pkgtool.FailedWith(err, pkgtool.AptUnsatisfiable) {
		return ""
	}

	var all []string
	for line := range strings.Lines(text) {
		if line[0] != ' ' {
			break
		}
		all = append(all, textlist.OneSpace(line))
	}
	return strings.Join(all, "; ")
}

func (a *apt) Fetch(ctx context.Context, req InstallRequest) error {
	return a.runInstall(ctx, req, a.Do, "-d")
}

// Install keeps the order of dpkg's output, from which ScriptMessage tells whose script printed a line.
func (a *apt) Install(ctx context.Context, req InstallRequest) error {
	err := a.runInstall(ctx, req, a.InOrder().Once)
	if pkgtool.FailedWith(err, "dpkg was interrupted") { // a package that fails to configure can leave dpkg in this state
		_ = a.configure(ctx) //nolint:errcheck // the next apt call reports any remaining problem
		err = a.runInstall(ctx, req, a.InOrder().Once)
	}
	a.rememberKill(err)
	return cmp.Or(err, a.reloadFapolicyd(ctx))
}

// reloadFapolicyd makes fapolicyd trust the files that were just installed. rpm has a plugin for
// that, but apt has none, so an update of the C library would leave only root able to run programs.
func (a *apt) reloadFapolicyd(ctx context.Context) error {
	run := func(ctx context.Context, args ...string) ([]byte, error) { return nil, a.Once(ctx, args...) }
	daemon := fapolicyd.Host{Root: strings.TrimSuffix(a.Root, "/"), Run: run}
	if !daemon.Running() {
		return nil
	}
	return daemon.Reload(context.WithoutCancel(ctx))
}

// RepairDatabase tries three repairs, the least invasive first: configuring unpacked packages,
// reinstalling half-installed ones, and "apt-get --fix-broken".
func (a *apt) RepairDatabase(ctx context.Context, allow func([]patchspec.Step) error) error {
	journal, _ := os.ReadDir(a.Path("/var/lib/dpkg/updates")) //nolint:errcheck // dpkg reports it if it is missing
	if len(journal) == 0 && a.passesAudit(ctx) {
		return nil
	}

	// These errors matter only if the last repair fails too.
	var configureErr error
	if a.killedScript == nil {
		configureErr = a.configure(ctx)
		a.rememberKill(configureErr)
	}
	if a.killedScript != nil {
		return a.repairAfterKill(ctx)
	}
	reinstallErr := a.reinstallInterrupted(ctx, allow)
	if a.passesAudit(ctx) {
		return nil
	}

	// A version that the mirrors no longer have cannot be reinstalled, but -f can replace it.
	if err := a.installIfAllowed(ctx, InstallRequest{}, allow, "-f"); err != nil {
		return errors.Join(configureErr, reinstallErr, err)
	}
	return nil
}

// passesAudit reports whether dpkg finds no partly installed packages.
func (a *apt) passesAudit(ctx context.Context) bool {
	out, err := a.Read(ctx, "dpkg", "--audit")
	return err == nil && strings.TrimSpace(out) == ""
}

// reinstallInterrupted reinstalls the packages whose installation was cut off.
func (a *apt) reinstallInterrupted(ctx context.Context, allow func([]patchspec.Step) error) error {
	packages, err := a.Installed(ctx)
	if err != nil {
		return err
	}

	var req InstallRequest
	for _, p := range packages {
		if p.Broken == patchspec.CutOff {
			req.Install = append(req.Install, p.Target)
		}
	}
	if len(req.Install) == 0 {
		return nil
	}
	return a.installIfAllowed(ctx, req, allow, "--reinstall")
}

// installIfAllowed runs a repair, if allow accepts the steps of its dry run.
func (a *apt) installIfAllowed(ctx context.Context, req InstallRequest, allow func([]patchspec.Step) error, option string) error {
	steps, err := a.simulate(ctx, req, option)
	if err == nil {
		err = allow(steps)
	}
	if err != nil {
		return fmt.Errorf("%w (see: apt-get --fix-broken install)", err)
	}
	return a.runInstall(ctx, req, a.InOrder().Do, option)
}

// dpkgConfigure configures the packages that follow it, and keeps edited configuration files.
var dpkgConfigure = []string{"dpkg", "--force-confdef", "--force-confold", "--configure"}

// configure configures every package that needs it.
func (a *apt) configure(ctx context.Context) error {
	return a.InOrder().Do(ctx, slices.Concat(dpkgConfigure, []string{"-a"})...)
}
