package patch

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
)

var rpmLocked = []string{"Failed to obtain", "exit_on_lock", "already locked", "is locked by", "can't create transaction lock"}

// frontend is what differs between dnf, yum and zypper.
type frontend interface {
	refresh(ctx context.Context) error

	// catalog lists the enabled repositories and their packages, ignoring holds.
	catalog(ctx context.Context) (*catalog, error)

	// holds returns a function that reports why the host forbids an update, if it does.
	holds(ctx context.Context, c *catalog) (func(*pkg, *build) string, error)

	simulate(ctx context.Context, req request, installed []pkg) ([]Step, error)
	apply(ctx context.Context, req request, downloadOnly bool) error
	repair(ctx context.Context, installed []pkg) error
}

// rpm is the manager of hosts with an rpm database.
type rpm struct {
	*tools
	frontend
	resolved map[string]request // what the frontend was given for the request that was resolved last

	described string // replaces the database, in an export
}

// rpmManager selects the frontend of a host, which may have several. It returns nil if there is none.
func rpmManager(t *tools, r release) manager {
	system, _ := r.system()
	dnfPath := t.find("dnf")
	program, _ := filepath.EvalSymlinks(dnfPath) //nolint:errcheck // then it is not a link to dnf5
	prefersDnf5 := dnfPath == "" || filepath.Base(program) == "dnf5"
	major, _, _ := strings.Cut(r["VERSION_ID"], ".")
	prefersYum := dnfPath == "" || system == "AMAZON_LINUX_2" || major == "7"

	m := &rpm{tools: t, resolved: map[string]request{}}
	switch {
	case system == "SUSE" && t.find("zypper") != "":
		m.frontend = &zypper{tools: t}
	case prefersDnf5 && t.find("dnf5") != "":
		m.frontend = &dnf{tools: t, five: true}
	case prefersYum && t.find("yum") != "":
		m.frontend = &yum{t}
	case dnfPath != "":
		m.frontend = &dnf{tools: t, amazon: system == "AMAZON_LINUX_2023"}
	default:
		return nil
	}
	return m
}

const rpmFormat = `%{NAME}\t%{ARCH}\t%|EPOCH?{%{EPOCH}:}|%{VERSION}-%{RELEASE}\t%{INSTALLTIME}\t%{VENDOR}\n`

func rpmTarget(name, arch, version string) target {
	return target{name, arch, strings.TrimPrefix(version, "0:")}
}

// nevras formats targets as full NEVRA package specs, so that each matches exactly one version.
func nevras(prefix string, targets []target) (specs []string) {
	for _, t := range targets {
		if !strings.Contains(t.version, ":") {
			t.version = "0:" + t.version
		}
		specs = append(specs, prefix+t.name+"-"+t.version+"."+t.arch)
	}
	return specs
}

// rpmLabel formats an installed version as an argument for rpm. It omits the epoch, which older
// rpm releases do not accept.
func rpmLabel(t target) string { return t.name + "-" + withoutEpoch(t.version) + "." + t.arch }

func rpmLabels(targets []target) (labels []string) {
	for _, t := range targets {
		labels = append(labels, rpmLabel(t))
	}
	return labels
}

func unparsed(what, text string) error {
	return fmt.Errorf("cannot parse %s: %.200q", what, strings.TrimSpace(text))
}

// exitedWith reports whether a program failed with one of the given exit codes.
func exitedWith(err error, codes ...int) bool {
	var t *toolError
	return errors.As(err, &t) && slices.Contains(codes, t.code)
}

func (m *rpm) installed(ctx context.Context) ([]pkg, error) {
	packages, _, err := m.database(ctx)
	return packages, err
}

// database lists the installed packages and their vendors.
func (m *rpm) database(ctx context.Context) ([]pkg, map[target]string, error) {
	if m.foreign {
		return parseRPM(m.described)
	}

	out, stderr, err := m.readBoth(ctx, "rpm", "-qa", "--qf", rpmFormat)
	if strings.Contains("\n"+stderr, "\nerror:") { // rpm skips what it cannot read and exits with 0
		err = fmt.Errorf("cannot read the rpm database; repair it with rpm --rebuilddb: %s", errorSummary(stderr))
	}
	if err != nil {
		return nil, nil, err
	}
	return parseRPM(out)
}

func parseRPM(out string) (all []pkg, vendors map[target]string, err error) {
	vendors = map[target]string{}
	for line := range strings.Lines(out) {
		columns := strings.SplitN(strings.TrimSuffix(line, "\n"), "\t", 5) // see rpmFormat
		if len(columns) != 5 {
			return nil, nil, unparsed("rpm's package list", line)
		}
		name, arch, version, installTime, vendor := columns[0], columns[1], columns[2], columns[3], columns[4]
		if name == "gpg-pubkey" {
			continue // rpm lists imported keys as packages
		}

		p := pkg{target: rpmTarget(name, arch, version)}
		if seconds, err := strconv.ParseUint(installTime, 10, 32); err == nil {
			p.installed = time.Unix(int64(seconds), 0).UTC()
		}
		all = append(all, p)
		vendors[p.target] = strings.TrimPrefix(vendor, "(none)")
	}
	return all, vendors, nil
}

// markThirdParty compares vendors with those of the packages that only a distribution
// ships. It compares first words, because distributions vary the rest.
func (m *rpm) markThirdParty(ctx context.Context, packages []pkg, vendors map[target]string) error {
	if m.foreign {
		return nil
	}
	out, err := m.read(ctx, "rpm", "-q", "--qf", `vendor %|VENDOR?{%{VENDOR}}|\n`,
		"--whatprovides", "system-release", "distribution-release", "glibc")
	if err != nil && !exitedWith(err, 1, 2, 3) { // the exit code is the number of names that no package provides
		return err
	}

	aliases := strings.NewReplacer("opensuse", "suse", "cloudlinux", "almalinux")
	brand := func(vendor string) string {
		end := strings.IndexFunc(vendor+" ", func(r rune) bool { return !unicode.IsLetter(r) })
		return aliases.Replace(strings.ToLower(vendor[:end]))
	}

	var own []string
	for line := range strings.Lines(out) {
		if vendor, ok := strings.CutPrefix(line, "vendor "); ok {
			own = append(own, brand(vendor))
		}
	}

	known := len(own) > 0 && !slices.Contains(own, "")
	for i, p := range packages {
		packages[i].thirdParty = known && !slices.Contains(own, brand(vendors[p.target]))
	}
	return nil
}

func (m *rpm) files(ctx context.Context, packages []target) ([]string, error) {
	args := append([]string{"rpm", "-q", "--qf", `[%{FILENAMES}\n]`, "--"}, rpmLabels(packages)...)
	out, err := m.read(ctx, args...)
	return strings.FieldsFunc(out, func(r rune) bool { return r == '\n' }), err
}

func (m *rpm) resolve(ctx context.Context, req request) ([]Step, error) {
	packages, err := m.installed(ctx)
	if err != nil {
		return nil, err
	}

	// fetch and install get the caller's request again, and look up the adjusted one by this key.
	key := fmt.Sprint(req)
	req.install = slices.DeleteFunc(slices.Clone(req.install), func(t target) bool { return has(packages, t) })
	m.resolved = map[string]request{key: req}
	if len(req.install) == 0 {
		return nil, nil
	}
	steps, err := m.simulate(ctx, req, packages)
	if err != nil {
		return nil, err
	}

	// Solvers take the newest version of a dependency. Ask for the preferred one instead.
	asked := len(req.install)
	for _, t := range req.prefer {
		if slices.ContainsFunc(req.install[:asked], t.samePackage) || slices.Contains(req.exclude, t) {
			continue
		}
		otherVersion := func(s Step) bool { return s.To != "" && s.To != t.version && s.target().samePackage(t) }
		if slices.ContainsFunc(steps, otherVersion) {
			req.install = append(req.install, t)
		}
	}
	if len(req.install) > asked {
		// A preference is only a hint, so keep the first solution if this fails.
		if preferred, err := m.simulate(ctx, req, packages); err == nil {
			steps = preferred
			m.resolved[key] = req
		}
	}
	return steps, nil
}

func (m *rpm) fetch(ctx context.Context, req request) error {
	return retryWhileLocked(ctx, func() error { return m.run(ctx, req, true) })
}

func (m *rpm) install(ctx context.Context, req request) error { return m.run(ctx, req, false) }

func (m *rpm) run(ctx context.Context, req request, downloadOnly bool) error {
	req, ok := m.resolved[fmt.Sprint(req)]
	switch {
	case !ok:
		return errors.New("the transaction was not resolved first")
	case len(req.install) == 0: // without arguments, everything would be upgraded
		return nil
	}
	return m.apply(ctx, req, downloadOnly)
}

// repairDatabase skips the approval callback, because it removes at most the older version of
// packages that are installed twice.
func (m *rpm) repairDatabase(ctx context.Context, _ func([]Step) error) error {
	packages, err := m.installed(ctx)
	if err != nil {
		return err
	}
	return m.repair(ctx, packages)
}
