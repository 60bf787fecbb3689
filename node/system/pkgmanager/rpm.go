package pkgmanager

import (
	"context"
	"errors"
	"fmt"
	"path/filepath"
	"slices"
	"strconv"
	"strings"
	"time"
	"unicode"

	"fleet/node/spec/patchspec"
	"fleet/node/system/pkgtool"
)

// frontend is what differs between dnf, yum and zypper.
type frontend interface {
	UpdateLists(ctx context.Context) error

	// catalog lists the enabled repositories and their packages, ignoring holds.
	catalog(ctx context.Context) (*catalog, error)

	// holds returns a function that reports why the host forbids an update, if it does.
	holds(ctx context.Context, c *catalog) (func(*patchspec.Package, *build) string, error)

	simulate(ctx context.Context, req InstallRequest, installed []patchspec.Package) ([]patchspec.Step, error)
	apply(ctx context.Context, req InstallRequest, downloadOnly bool) error
	repair(ctx context.Context, installed []patchspec.Package) error
}

// rpm is the manager of hosts with an rpm database.
type rpm struct {
	*pkgtool.Tools
	frontend

	// resolved passes a request from Resolve, which adjusts it, to Fetch and Install, which are
	// called with the original again. It holds only the latest one, under its original's requestKey.
	resolved map[string]InstallRequest

	// described replaces the database if Tools.Foreign is set, which means that this manager
	// imitates another host. It lists that host's packages in rpmFormat.
	described string
}

// rpmManager selects the frontend of a host, which may have several. It returns nil if there is none.
func rpmManager(t *pkgtool.Tools, r patchspec.OSRelease) Manager {
	system, _ := r.System()
	dnfPath := t.Find("dnf")
	program, _ := filepath.EvalSymlinks(dnfPath) //nolint:errcheck // then it is not a link to dnf5
	prefersDnf5 := dnfPath == "" || filepath.Base(program) == "dnf5"
	major, _, _ := strings.Cut(r["VERSION_ID"], ".")
	prefersYum := dnfPath == "" || system == "AMAZON_LINUX_2" || major == "7" // Enterprise Linux 7

	m := &rpm{Tools: t, resolved: map[string]InstallRequest{}}
	switch {
	case system == "SUSE" && t.Find("zypper") != "":
		m.frontend = &zypper{Tools: t}
	case prefersDnf5 && t.Find("dnf5") != "":
		m.frontend = &dnf{Tools: t, five: true}
	case prefersYum && t.Find("yum") != "":
		m.frontend = &yum{t}
	case dnfPath != "":
		m.frontend = &dnf{Tools: t, amazon: system == "AMAZON_LINUX_2023"}
	default:
		return nil
	}
	return m
}

// rpmFormat makes rpm print five columns: name, architecture, [EPOCH:]VERSION-RELEASE,
// installation time and vendor.
const rpmFormat = `%{NAME}\t%{ARCH}\t%|EPOCH?{%{EPOCH}:}|%{VERSION}-%{RELEASE}\t%{INSTALLTIME}\t%{VENDOR}\n`

func rpmTarget(name, arch, version string) patchspec.Target {
	return patchspec.Target{Name: name, Arch: arch, Version: strings.TrimPrefix(version, "0:")}
}

// nevras formats targets as NAME-EPOCH:VERSION-RELEASE.ARCH, so that each matches exactly one
// version. Each starts with prefix, which is empty or an option such as "--exclude=".
func nevras(prefix string, targets []patchspec.Target) (specs []string) {
	for _, t := range targets {
		if !strings.Contains(t.Version, ":") {
			t.Version = "0:" + t.Version
		}
		specs = append(specs, prefix+t.Name+"-"+t.Version+"."+t.Arch)
	}
	return specs
}

// RPMLabel formats an installed version as an argument for rpm. It omits the epoch, which older
// rpm releases do not accept.
func RPMLabel(t patchspec.Target) string {
	return t.Name + "-" + patchspec.WithoutEpoch(t.Version) + "." + t.Arch
}

func rpmLabels(targets []patchspec.Target) (labels []string) {
	for _, t := range targets {
		labels = append(labels, RPMLabel(t))
	}
	return labels
}

func errUnparsableOutput(what, text string) error {
	return fmt.Errorf("cannot parse %s: %.200q", what, strings.TrimSpace(text))
}

func (m *rpm) Installed(ctx context.Context) ([]patchspec.Package, error) {
	packages, _, err := m.queryInstalled(ctx)
	return packages, err
}

// queryInstalled lists the installed packages and their vendors.
func (m *rpm) queryInstalled(ctx context.Context) ([]patchspec.Package, map[patchspec.Target]string, error) {
	if m.Foreign {
		return parseRPM(m.described)
	}

	out, stderr, err := m.ReadBoth(ctx, "rpm", "-qa", "--qf", rpmFormat)
	if strings.Contains("\n"+stderr, "\nerror:") { // rpm skips what it cannot read and exits with 0
		err = fmt.Errorf("cannot read the rpm database; repair it with rpm --rebuilddb: %s", pkgtool.ErrorSummary(stderr))
	}
	if err != nil {
		return nil, nil, err
	}
	return parseRPM(out)
}

func parseRPM(out string) (all []patchspec.Package, vendors map[patchspec.Target]string, err error) {
	vendors = map[patchspec.Target]string{}
	for line := range strings.Lines(out) {
		columns := strings.SplitN(strings.TrimSuffix(line, "\n"), "\t", 5) // see rpmFormat
		if len(columns) != 5 {
			return nil, nil, errUnparsableOutput("rpm's package list", line)
		}
		name, arch, version, installTime, vendor := columns[0], columns[1], columns[2], columns[3], columns[4]
		if name == "gpg-pubkey" {
			continue // rpm lists imported keys as packages
		}

		p := patchspec.Package{Target: rpmTarget(name, arch, version)}
		if seconds, err := strconv.ParseUint(installTime, 10, 32); err == nil {
			p.InstalledTime = time.Unix(int64(seconds), 0).UTC()
		}
		all = append(all, p)
		vendors[p.Target] = strings.TrimPrefix(vendor, "(none)")
	}
	return all, vendors, nil
}

// markThirdParty sets ThirdParty on the packages whose vendor is not the distribution's. It takes
// the distribution's vendors from packages that no one else ships, such as glibc.
func (m *rpm) markThirdParty(ctx context.Context, packages []patchspec.Package, vendors map[patchspec.Target]string) error {
	if m.Foreign {
		return nil
	}
	out, err := m.Read(ctx, "rpm", "-q", "--qf", `vendor %|VENDOR?{%{VENDOR}}|\n`,
		"--whatprovides", "system-release", "distribution-release", "glibc")
	if err != nil && !pkgtool.ExitedWith(err, 1, 2, 3) { // the exit code is the number of names that no package provides
		return err
	}

	var ownBrands []string
	for line := range strings.Lines(out) {
		if vendor, ok := strings.CutPrefix(line, "vendor "); ok {
			ownBrands = append(ownBrands, vendorBrand(vendor))
		}
	}

	// If the distribution names no vendor, no package can be identified as third-party.
	known := len(ownBrands) > 0 && !slices.Contains(ownBrands, "")
	for i, p := range packages {
		packages[i].ThirdParty = known && !slices.Contains(ownBrands, vendorBrand(vendors[p.Target]))
	}
	return nil
}

// brandAliases merges the brands that count as one distribution.
var brandAliases = strings.NewReplacer("opensuse", "suse", "cloudlinux", "almalinux")

// vendorBrand reduces a vendor to its first word, because distributions vary the rest. For
// example, "SUSE LLC" and "openSUSE" both become "suse".
func vendorBrand(vendor string) string {
	if end := strings.IndexFunc(vendor, func(r rune) bool { return !unicode.IsLetter(r) }); end >= 0 {
		vendor = vendor[:end]
	}
	return brandAliases.Replace(strings.ToLower(vendor))
}

func (m *rpm) Files(ctx context.Context, packages []patchspec.Target) ([]string, error) {
	args := append([]string{"rpm", "-q", "--qf", `[%{FILENAMES}\n]`, "--"}, rpmLabels(packages)...)
	out, err := m.Read(ctx, args...)
	return strings.FieldsFunc(out, func(r rune) bool { return r == '\n' }), err
}

// requestKey identifies a request, which cannot be a map key itself because it has slices.
func requestKey(req InstallRequest) string { return fmt.Sprint(req) }

// Resolve simulates a request without the versions that are already installed, and with the
// preferred versions of its dependencies. It saves that adjusted request in m.resolved.
func (m *rpm) Resolve(ctx context.Context, req InstallRequest) ([]patchspec.Step, error) {
	packages, err := m.Installed(ctx)
	if err != nil {
		return nil, err
	}

	key := requestKey(req) // before req is adjusted
	installed := func(t patchspec.Target) bool { return patchspec.HasInstalled(packages, t) }
	req.Install = slices.DeleteFunc(slices.Clone(req.Install), installed)
	m.resolved = map[string]InstallRequest{key: req}
	if len(req.Install) == 0 {
		return nil, nil
	}
	steps, err := m.simulate(ctx, req, packages)
	if err != nil {
		return nil, err
	}

	// Solvers take the newest version of a dependency. Ask for the preferred one instead.
	if preferred := missedPreferences(req, steps); len(preferred) > 0 {
		req.Install = append(req.Install, preferred...)

		// A preference is only a hint, so keep the first solution if this fails.
		if preferredSteps, err := m.simulate(ctx, req, packages); err == nil {
			steps = preferredSteps
			m.resolved[key] = req
		}
	}
	return steps, nil
}

// missedPreferences returns the preferred versions of the dependencies that steps install in
// another version.
func missedPreferences(req InstallRequest, steps []patchspec.Step) (missed []patchspec.Target) {
	for _, t := range req.Prefer {
		if slices.ContainsFunc(req.Install, t.SamePackage) || slices.Contains(req.Exclude, t) {
			continue
		}
		otherVersion := func(s patchspec.Step) bool { return s.To != "" && s.To != t.Version && s.Target().SamePackage(t) }
		if slices.ContainsFunc(steps, otherVersion) {
			missed = append(missed, t)
		}
	}
	return missed
}

func (m *rpm) Fetch(ctx context.Context, req InstallRequest) error {
	return m.RetryWhileLocked(ctx, func() error { return m.runResolved(ctx, req, downloadOnly) })
}

func (m *rpm) Install(ctx context.Context, req InstallRequest) error {
	return m.runResolved(ctx, req, forReal)
}

// runResolved runs a request as Resolve adjusted it. extent is downloadOnly or forReal.
func (m *rpm) runResolved(ctx context.Context, req InstallRequest, extent mode) error {
	adjusted, ok := m.resolved[requestKey(req)]
	switch {
	case !ok:
		return errors.New("the transaction was not resolved first")
	case len(adjusted.Install) == 0: // without arguments, everything would be upgraded
		return nil
	}
	return m.apply(ctx, adjusted, extent == downloadOnly)
}

// RepairDatabase skips the approval callback, because it removes at most the older version of
// packages that are installed twice.
func (m *rpm) RepairDatabase(ctx context.Context, _ func([]patchspec.Step) error) error {
	packages, err := m.Installed(ctx)
	if err != nil {
		return err
	}
	return m.repair(ctx, packages)
}
