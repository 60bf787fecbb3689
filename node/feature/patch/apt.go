package patch

import (
	"context"
	"fmt"
	"os"
	"slices"
	"strings"
	"time"

	"fleet/node/lib/pkgversion"
	"fleet/node/spec/definition"
)

// apt is the package manager of Debian and its derivatives.
type apt struct {
	*tools
	codename string // the host's release, such as bookworm
}

var aptLocked = []string{
	"Could not get lock",
	"Unable to acquire the dpkg frontend lock",
	"Unable to lock",
	"locked by another process",
}

// refresh fails if any package list could not be read, even where apt only warns.
func (a *apt) refresh(ctx context.Context) error {
	_, warnings, err := a.readBoth(ctx, "apt-get", "update", "-q", "-o", "APT::Update::Error-Mode=any")
	if failedWith(err, "changed its '") {
		return fmt.Errorf("%w (to accept this: apt-get update --allow-releaseinfo-change)", err)
	}
	if err != nil {
		return err
	}

	for line := range strings.Lines(warnings) {
		skippedList := strings.HasPrefix(line, "W: Skipping acquire") && strings.Contains(line, "Packages'")
		if skippedList || strings.HasPrefix(line, "W: Failed to fetch") {
			return fmt.Errorf("apt-get: %s", strings.TrimSpace(strings.TrimPrefix(line, "W: ")))
		}
	}
	return nil
}

const dpkgFormat = `${db:Status-Abbrev}\t${Package}\t${Architecture}\t${Version}\t${Section}\t${Priority}\n`

func (a *apt) installed(ctx context.Context) ([]pkg, error) {
	out, err := a.read(ctx, "dpkg-query", "-W", "-f", dpkgFormat)
	if err != nil {
		return nil, err
	}
	return parseDpkg(out)
}

// info is the path of a file that dpkg keeps for a package.
func (a *apt) info(t target, extension string) string {
	base := a.path("/var/lib/dpkg/info/" + t.name)
	if _, err := os.Stat(base + ":" + t.arch + ".list"); err == nil {
		base += ":" + t.arch
	}
	return base + extension
}

func (a *apt) files(_ context.Context, packages []target) (paths []string, err error) {
	for _, t := range packages {
		list := string(readSmall(a.info(t, ".list")))
		paths = append(paths, strings.Split(list, "\n")...)

		// The package does not own this file. Listing it tells expectReboot that a script may create it.
		if strings.Contains(string(readSmall(a.info(t, ".postinst"))), "reboot-required") {
			paths = append(paths, rebootRequired)
		}
	}
	return paths, nil
}

func (a *apt) inspect(ctx context.Context) (*found, error) {
	packages, err := a.installed(ctx)
	if err != nil {
		return nil, err
	}
	f := &found{
		packages: packages,
		compare:  pkgversion.Deb,
		plain:    "Bugfix",
		updates:  map[string][]update{},
		fixes:    map[string][]fix{},
	}

	// dpkg records no installation time, but rewrites a package's file list when it unpacks it.
	for i := range packages {
		if info, err := os.Stat(a.info(packages[i].target, ".list")); err == nil {
			packages[i].installed = info.ModTime().UTC().Truncate(time.Second)
		}
	}

	out, err := a.read(ctx, "apt-get", "indextargets", "Created-By: Packages")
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
			answers[i].offer(f, &batch[i], lists)
		}
	}

	if len(f.deferred) > 0 {
		f.notes = append(f.notes, "phased updates that have not reached this host yet: "+abbreviate(slices.Compact(f.deferred)))
	}
	return f, a.addSources(ctx, f, all)
}

// policies returns the policy of each package, in the same order.
func (a *apt) policies(ctx context.Context, packages []pkg, options ...string) ([]policy, error) {
	args := slices.Concat([]string{"apt-cache"}, options, []string{"policy"})
	for _, p := range packages {
		args = append(args, p.name+":"+p.arch)
	}
	out, err := a.read(ctx, args...)
	if err != nil {
		return nil, err
	}

	answers := parsePolicy(out)
	for i, p := range packages {
		if i >= len(answers) || answers[i].name != p.name || len(answers[i].versions) == 0 {
			return nil, fmt.Errorf("apt-cache policy: no readable answer for %s", p.id())
		}
	}
	return answers[:len(packages)], nil
}

// markDeferred marks the phased versions that apt-get upgrade would keep back. They remain
// candidates unless Phase-Policy is set, which lowers their priority to 1.
func (a *apt) markDeferred(ctx context.Context, packages []pkg, answers []policy) error {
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
	for i, p := range phasing {
		for j := range answers[i].versions {
			v := &answers[i].versions[j]
			lowered := func(other policyVersion) bool { return other.version == v.version && other.priority == 1 }
			v.deferred = v.phased && slices.ContainsFunc(p.versions, lowered)
		}
	}
	return nil
}

// cutOff describes a package whose unpacking was interrupted.
const cutOff = "the package is partly installed and must be reinstalled"

// parseDpkg reads the installed packages.
func parseDpkg(out string) (all []pkg, err error) {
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

		p := pkg{
			target:   target{name: columns[1], arch: columns[2], version: columns[3]},
			section:  columns[4],
			priority: columns[5],
			held:     desired == 'h',
		}
		if !slices.Contains(definition.Priorities, strings.ToLower(p.priority)) {
			p.priority = "optional" // Debian's default
		}

		switch status {
		case 'i', 't', 'W': // pending triggers count as installed: dpkg runs them with the next package
		case 'F':
			p.broken = "the package is not configured because its installation failed"
		case 'U':
			p.broken = "the package is unpacked but not configured"
		default:
			p.broken = "the package is partly installed"
		}
		if strings.Contains(letters, "R") {
			p.broken = cutOff
		}
		all = append(all, p)
	}
	return all, nil
}
