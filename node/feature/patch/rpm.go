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

func rpmManager(t *tools, r release) manager {
	m := &rpm{tools: t, resolved: map[string]request{}}
	program, _ := filepath.EvalSymlinks(t.find("dnf")) //nolint:errcheck // then it is not a link to dnf5
	switch system, _ := r.system(); {
	case system == "SUSE" && t.find("zypper") != "":
		m.frontend = &zypper{tools: t}
	case t.find("dnf5") != "" && (t.find("dnf") == "" || filepath.Base(program) == "dnf5"):
		m.frontend = &dnf{tools: t, five: true}
	case t.find("yum") != "" && (t.find("dnf") == "" || system == "AMAZON_LINUX_2" || strings.HasPrefix(r["VERSION_ID"]+".", "7.")):
		m.frontend = &yum{t}
	case t.find("dnf") != "":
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

// rpmLabels formats installed versions as arguments for rpm. It omits the epoch, which older
// rpm releases do not accept.
func rpmLabels(targets []target) (labels []string) {
	for _, t := range targets {
		labels = append(labels, t.name+"-"+t.version[strings.IndexByte(t.version, ':')+1:]+"."+t.arch)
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
		c := strings.SplitN(strings.TrimSuffix(line, "\n"), "\t", 5)
		if len(c) != 5 {
			return nil, nil, unparsed("rpm's package list", line)
		}
		if c[0] == "gpg-pubkey" {
			continue
		}
		p := pkg{target: rpmTarget(c[0], c[1], c[2])}
		if seconds, err := strconv.ParseUint(c[3], 10, 32); err == nil {
			p.installed = time.Unix(int64(seconds), 0).UTC()
		}
		all, vendors[p.target] = append(all, p), strings.TrimPrefix(c[4], "(none)")
	}
	return all, vendors, nil
}

// markThirdParty compares vendors with those of the packages that only a distribution
// ships. It compares first words, because distributions vary the rest.
func (m *rpm) markThirdParty(ctx context.Context, packages []pkg, vendors map[target]string) error {
	if m.foreign {
		return nil
	}
	out, err := m.read(ctx, "rpm", "-q", "--qf", `vendor %|VENDOR?{%{VENDOR}}|\n`, "--whatprovides", "system-release", "distribution-release", "glibc")
	if err != nil && !exitedWith(err, 1, 2, 3) { // the exit code is the number of names that no package provides
		return err
	}
	aliases := strings.NewReplacer("opensuse", "suse", "cloudlinux", "almalinux")
	brand := func(vendor string) string {
		return aliases.Replace(strings.ToLower(vendor[:strings.IndexFunc(vendor+" ", func(r rune) bool { return !unicode.IsLetter(r) })]))
	}
	var own []string
	for line := range strings.Lines(out) {
		if vendor, ok := strings.CutPrefix(line, "vendor "); ok {
			own = append(own, brand(vendor))
		}
	}
	for i := range packages {
		packages[i].thirdParty = len(own) > 0 && !slices.Contains(own, "") && !slices.Contains(own, brand(vendors[packages[i].target]))
	}
	return nil
}

func (m *rpm) files(ctx context.Context, packages []target) ([]string, error) {
	out, err := m.read(ctx, append([]string{"rpm", "-q", "--qf", `[%{FILENAMES}\n]`, "--"}, rpmLabels(packages)...)...)
	return strings.FieldsFunc(out, func(r rune) bool { return r == '\n' }), err
}

func (m *rpm) resolve(ctx context.Context, req request) ([]Step, error) {
	packages, err := m.installed(ctx)
	if err != nil {
		return nil, err
	}
	key := fmt.Sprint(req)
	req.install = slices.DeleteFunc(slices.Clone(req.install), func(t target) bool { return has(packages, t) })
	if m.resolved = map[string]request{key: req}; len(req.install) == 0 {
		return nil, nil
	}
	steps, err := m.simulate(ctx, req, packages)
	if err != nil {
		return nil, err
	}
	// Solvers take the newest version of a dependency. Ask for the preferred one instead.
	asked := len(req.install)
	for _, t := range req.prefer {
		if !slices.ContainsFunc(req.install[:asked], t.samePackage) && !slices.Contains(req.exclude, t) &&
			slices.ContainsFunc(steps, func(s Step) bool { return s.To != "" && s.To != t.version && s.target().samePackage(t) }) {
			req.install = append(req.install, t)
		}
	}
	if len(req.install) > asked {
		if preferred, err := m.simulate(ctx, req, packages); err == nil {
			steps, m.resolved[key] = preferred, req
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
