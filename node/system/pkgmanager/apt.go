package pkgmanager

import (
	"context"
	"fmt"
	"os"
	"slices"
	"strings"
	"time"

	"fleet/node/lib/pkgversion"
	"fleet/node/lib/textlist"
	"fleet/node/spec/definition"
	"fleet/node/spec/patchspec"
	"fleet/node/system/patchscan"
	"fleet/node/system/pkgtool"
)

// apt is the package manager of Debian and its derivatives.
type apt struct {
	*pkgtool.Tools
	codename string // the host's release, such as bookworm
	archives string // replaces the host's directory for downloads; may be empty

	killedScript error // the latest failure for which IsKilledScript holds, if any
}

// UpdateLists fails if any package list could not be read, even where apt only warns.
func (a *apt) UpdateLists(ctx context.Context) error {
	progress, warnings, err := a.ReadBoth(ctx, "apt-get", "update", "-q", "-o", "APT::Update::Error-Mode=any")
	if pkgtool.FailedWith(err, "changed its '") {
		return fmt.Errorf("%w (to accept this: apt-get update --allow-releaseinfo-change)", err)
	}
	if err != nil {
		return newAptUpdateError(err, progress)
	}

	for line := range strings.Lines(warnings) {
		skippedList := strings.HasPrefix(line, "W: Skipping acquire") && strings.Contains(line, "Packages'")
		if skippedList || strings.HasPrefix(line, "W: Failed to fetch") {
			warning := strings.TrimSpace(strings.TrimPrefix(line, "W: "))
			return newAptUpdateError(fmt.Errorf("apt-get: %s", warning), progress)
		}
	}
	return nil
}

const dpkgFormat = `${db:Status-Abbrev}\t${Package}\t${Architecture}\t${Version}\t${Section}\t${Priority}\n`

func (a *apt) Installed(ctx context.Context) ([]patchspec.Package, error) {
	out, err := a.Read(ctx, "dpkg-query", "-W", "-f", dpkgFormat)
	if err != nil {
		return nil, err
	}
	return parseDpkg(out)
}

// dpkgInfoPath is the path of a file that dpkg keeps for a package.
func (a *apt) dpkgInfoPath(t patchspec.Target, extension string) string {
	base := a.Path("/var/lib/dpkg/info/" + t.Name)
	if _, err := os.Stat(base + ":" + t.Arch + ".list"); err == nil {
		base += ":" + t.Arch
	}
	return base + extension
}

func (a *apt) Files(_ context.Context, packages []patchspec.Target) (paths []string, err error) {
	for _, t := range packages {
		list := string(pkgtool.ReadSmall(a.dpkgInfoPath(t, ".list")))
		paths = append(paths, strings.Split(list, "\n")...)

		// The package does not own this file. Listing it tells the caller that a script may create it.
		if strings.Contains(string(pkgtool.ReadSmall(a.dpkgInfoPath(t, ".postinst"))), "reboot-required") {
			paths = append(paths, RebootRequired)
		}
	}
	return paths, nil
}

func (a *apt) Inspect(ctx context.Context) (*patchscan.Found, error) {
	packages, err := a.Installed(ctx)
	if err != nil {
		return nil, err
	}
	f := &patchscan.Found{
		Packages: packages,
		Compare:  pkgversion.Deb,
		Plain:    "Bugfix",
		Updates:  map[string][]patchscan.Update{},
		Fixes:    map[string][]patchscan.Fix{},
	}

	// dpkg records no installation time, but rewrites a package's file list when it unpacks it.
	for i := range packages {
		if info, err := os.Stat(a.dpkgInfoPath(packages[i].Target, ".list")); err == nil {
			packages[i].InstalledTime = info.ModTime().UTC().Truncate(time.Second)
		}
	}

	out, err := a.Read(ctx, "apt-get", "indextargets", "Created-By: Packages")
	if err != nil {
		return nil, err
	}
	all := parseLists(out, a.codename)
	lists := map[string]*aptList{}
	for _, l := range all {
		lists[l.description] = l
	}

	for batch := range slices.Chunk(packages, 2000) { // stay within the command line limit
		answers, err := a.policies(ctx, batch)
		if err != nil {
			return nil, err
		}
		if err := a.markDeferred(ctx, batch, answers); err != nil {
			return nil, err
		}
		for i := range batch {
			answers[i].addUpdatesAndFixes(f, &batch[i], lists)
		}
	}

	if err := a.addOrphanedKernel(ctx, f, lists); err != nil {
		return nil, err
	}
	if err := a.checkSecurityComponents(ctx, f, all); err != nil {
		return nil, err
	}

	if len(f.Deferred) > 0 {
		deferred := textlist.Abbreviate(slices.Compact(f.Deferred))
		f.Notes = append(f.Notes, "phased updates that have not reached this host yet: "+deferred)
	}
	return f, a.addSources(ctx, f, all)
}

// policies returns the policy of each package, in the same order.
func (a *apt) policies(ctx context.Context, packages []patchspec.Package, options ...string) ([]policy, error) {
	restore, err := a.ignoreBlocks()
	if err != nil {
		return nil, err
	}
	defer restore()

	args := slices.Concat([]string{"apt-cache"}, options, []string{"policy"})
	for _, p := range packages {
		args = append(args, p.Name+":"+p.Arch)
	}
	out, err := a.Read(ctx, args...)
	if err != nil {
		return nil, err
	}

	answers := parsePolicy(out)
	for i, p := range packages {
		if i >= len(answers) || answers[i].name != p.Name || len(answers[i].versions) == 0 {
			return nil, fmt.Errorf("apt-cache policy: no readable answer for %s", p.ID())
		}
	}
	return answers[:len(packages)], nil
}

// markDeferred marks the phased versions in answers that apt-get upgrade would keep back.
//
// Ubuntu releases some updates in phases, to a growing share of hosts. By default, "apt-cache policy"
// shows that a version is phased, but not whether it has reached this host. So ask again with
// Phase-Policy, which lowers the priority of the versions that have not.
func (a *apt) markDeferred(ctx context.Context, packages []patchspec.Package, answers []policy) error {
	hasPhased := func(p policy) bool {
		return slices.ContainsFunc(p.versions, func(v policyVersion) bool { return v.phased })
	}
	if !slices.ContainsFunc(answers, hasPhased) {
		return nil
	}

	phasing, err := a.policies(ctx, packages, "-o", "APT::Get::Phase-Policy=true")
	if err != nil {
		return err
	}

	const deferredPriority = 1
	for i, p := range phasing {
		for j := range answers[i].versions {
			v := &answers[i].versions[j]
			lowered := func(other policyVersion) bool {
				return other.version == v.version && other.priority == deferredPriority
			}
			v.deferred = v.phased && slices.ContainsFunc(p.versions, lowered)
		}
	}
	return nil
}

// parseDpkg reads the installed packages from tab-separated lines such as:
//
//	ii 	curl	amd64	7.88-1	web	optional
func parseDpkg(out string) (all []patchspec.Package, err error) {
	for line := range strings.Lines(out) {
		columns := strings.Split(strings.TrimSuffix(line, "\n"), "\t") // see dpkgFormat
		if len(columns) != 6 || len(columns[0]) < 2 {
			return nil, fmt.Errorf("dpkg-query: unexpected output %.100q", line)
		}

		// The letters are the desired action, the status, and R if a reinstallation is required.
		letters := columns[0]
		desired, status := letters[0], letters[1]
		if status == 'n' || status == 'c' {
			continue // not installed, or only its configuration is left
		}

		p := patchspec.Package{
			Target:   patchspec.Target{Name: columns[1], Arch: columns[2], Version: columns[3]},
			Section:  columns[4],
			Priority: columns[5],
			Held:     desired == 'h',
		}
		if !slices.Contains(definition.Priorities, strings.ToLower(p.Priority)) {
			p.Priority = "optional" // Debian's default
		}

		switch status {
		case 'i', 't', 'W': // pending triggers count as installed: dpkg runs them with the next package
		case 'F':
			p.Broken = "the package is not configured because its installation failed"
		case 'U':
			p.Broken = patchspec.Unpacked
		default:
			p.Broken = "the package is partly installed"
		}
		if strings.Contains(letters, "R") {
			p.Broken = patchspec.CutOff
		}
		all = append(all, p)
	}
	return all, nil
}

// RebootRequired is the file by which a deb asks for a reboot.
const RebootRequired = "/run/reboot-required"
