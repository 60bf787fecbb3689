package pkgmanager

import (
	"cmp"
	"context"
	"encoding/xml"
	"errors"
	"fmt"
	"os"
	"slices"
	"strings"

	"fleet/node/spec/patchspec"
	"fleet/node/system/patchscan"
	"fleet/node/system/pkgtool"
)

// zypper drives SUSE's package manager. Its patches are the advisories of updateinfo.xml;
// they are applied by installing their packages.
type zypper struct {
	*pkgtool.Tools
	primary map[string]zypperPackages // a cache, by repository alias
}

// zypperPackages is the content of primary.xml, which lists a repository's packages. That file is slow
// to read, and is needed again after an installation.
type zypperPackages struct {
	repomd string // the content of repomd.xml, which has the checksum of primary.xml
	builds []build
}

// zypperExitNoRepos is zypper's exit code if no repositories are defined.
const zypperExitNoRepos = 6

func (*zypper) command(args ...string) []string {
	return append([]string{"zypper", "--non-interactive", "--no-color", "--no-refresh"}, args...)
}

// zypperError accepts the exit codes that announce patches (100, 101), a reboot (102) or a
// new zypper (103). An unknown package (104), a signal (105), a skipped repository (106)
// and a failed script (107) are errors.
func zypperError(err error) error {
	if pkgtool.ExitedWith(err, 100, 101, 102, 103) {
		return nil
	}
	return err
}

// query runs zypper with XML output, which also contains its error messages. It returns what could
// be decoded even with an error.
func (z *zypper) query(ctx context.Context, args ...string) (o *zypperOutput, err error) {
	command := z.command(append([]string{"--xmlout"}, args...)...)
	err = z.RetryWhileLocked(ctx, func() error {
		o = &zypperOutput{}
		return z.readXML(ctx, command, o)
	})
	return o, err
}

// readXML runs a command and decodes its output into o, even if the command fails.
func (z *zypper) readXML(ctx context.Context, command []string, o *zypperOutput) error {
	out, runErr := z.Read(ctx, command...)
	parseErr := xml.Unmarshal([]byte(out), o)

	if err := zypperError(runErr); err != nil {
		if failure, ok := errors.AsType[*pkgtool.ExitError](err); ok {
			failure.Message = cmp.Or(pkgtool.ErrorSummary(o.errors()), failure.Message)
		}
		return err
	}
	if parseErr != nil {
		return fmt.Errorf("cannot parse zypper's output: %w", parseErr)
	}
	return nil
}

func (z *zypper) UpdateLists(ctx context.Context) error {
	return z.Do(ctx, "zypper", "--non-interactive", "--no-color", "refresh")
}

// catalog lists the enabled repositories and their packages. It reads primary.xml from zypper's
// cache, because zypper lists neither vendors nor obsoletes in bulk.
func (z *zypper) catalog(ctx context.Context) (*catalog, error) {
	o, err := z.query(ctx, "repos")
	if err != nil && !pkgtool.ExitedWith(err, zypperExitNoRepos) {
		return nil, err
	}

	c := &catalog{repos: map[string]*rpmRepo{}}
	current := map[string]zypperPackages{} // replaces z.primary, which drops the disabled repositories
	for _, r := range o.Repos {
		if !r.Enabled {
			continue
		}
		path := z.cachedRepomd(r.Alias)
		index := pkgtool.ReadLine(path)
		if index == "" {
			const text = "repository %s has no rpm-md metadata in /var/cache/zypp; index it with createrepo_c or disable it"
			c.problems = append(c.problems, fmt.Sprintf(text, r.Alias))
			continue
		}

		packages, err := z.loadPackages(ctx, r.Alias, path, index)
		if err != nil {
			return nil, fmt.Errorf("cannot read the packages of repository %s: %w", r.Alias, err)
		}

		current[r.Alias] = packages
		c.builds = append(c.builds, packages.builds...)
		c.repos[r.Alias] = &rpmRepo{Source: patchscan.Source{Names: []string{r.Alias, r.Name}}, repomd: path, priority: r.Priority}
	}

	z.primary = current
	return c, nil
}

// cachedRepomd returns the path of a repository's repomd.xml in zypper's cache.
func (z *zypper) cachedRepomd(alias string) string {
	dir := z.Path("/var/cache/zypp/raw/" + strings.ReplaceAll(alias, "/", "_"))
	if products := pkgtool.MatchingFiles(dir + "/*/repodata/repomd.xml"); len(products) > 0 {
		return products[0] // installation media have a folder per product
	}
	return dir + "/repodata/repomd.xml"
}

// loadPackages returns the packages of a repository whose repomd.xml is at path, and has the content
// index. It uses z.primary unless that content has changed.
func (z *zypper) loadPackages(ctx context.Context, alias, path, index string) (zypperPackages, error) {
	if cached := z.primary[alias]; cached.repomd == index {
		return cached, nil
	}

	packages := zypperPackages{repomd: index}
	err := readMetadata(ctx, path, "primary", "package", func(p *primaryPackage) error {
		packages.builds = append(packages.builds, p.build(alias))
		return nil
	})
	return packages, err
}

// holds returns a function that reports why the host forbids updating a package to a build, or "".
func (z *zypper) holds(ctx context.Context, c *catalog) (func(*patchspec.Package, *build) string, error) {
	// Read the table, because the XML output omits locks.
	search := z.command("--quiet", "--no-abbrev", "--table-style", "0", "search", "--details", "--type", "package")
	out, err := z.Read(ctx, search...)
	if err != nil {
		return nil, err
	}
	locks, err := parseZypperLocks(out)
	if err != nil {
		return nil, err
	}

	// The updates that zypper proposes satisfy all of the host's rules, including its exceptions.
	o, err := z.query(ctx, "list-updates")
	if err != nil {
		return nil, err
	}
	proposed := map[patchspec.Target]bool{}
	for _, u := range o.Updates {
		proposed[u.target()] = true
	}

	rules := &zypperUpdateRules{catalog: c, locked: locks, proposed: proposed}
	return rules.holdReason, nil
}

// zypperUpdateRules decides which updates the host permits. It applies locks, repository priorities,
// and the rule that an update must come from the installed package's vendor. zypper itself ignores
// the last two when it is asked for an exact version.
type zypperUpdateRules struct {
	catalog  *catalog
	locked   map[patchspec.Target]bool
	proposed map[patchspec.Target]bool // the result of "zypper list-updates"
}

// holdReason returns why the host forbids an update, or "" if it does not.
func (r *zypperUpdateRules) holdReason(installed *patchspec.Package, update *build) string {
	if r.locked[installed.Target] || r.locked[update.Target] {
		return patchspec.HeldReason
	}
	if !r.allowsVendor(installed, update) {
		return patchspec.PinnedReason
	}
	if r.proposed[update.Target] {
		return ""
	}

	// A repository with a higher priority wins if it has the package from a permitted vendor.
	hasAllowedVendor := func(other *build) bool { return r.allowsVendor(installed, other) }
	if r.catalog.outranked(update, hasAllowedVendor) {
		return patchspec.PinnedReason
	}
	return ""
}

// allowsVendor reports whether the vendor of an update may replace an installed package.
func (r *zypperUpdateRules) allowsVendor(installed *patchspec.Package, update *build) bool {
	if sameVendor(r.catalog.vendors[installed.Target], update.vendor) {
		return true
	}

	// If zypper proposes an update from a vendor, the host permits that vendor.
	return slices.ContainsFunc(r.catalog.byName[update.Name], func(other *build) bool {
		return r.proposed[other.Target] && other.vendor == update.vendor
	})
}

// sameVendor is libzypp's built-in rule.
func sameVendor(a, b string) bool {
	a, b = strings.ToLower(a), strings.ToLower(b)
	bothSUSE := strings.HasPrefix(a, "suse") && strings.HasPrefix(b, "suse")
	return a == b || bothSUSE
}

func (*zypper) installArgs(req InstallRequest, options ...string) []string {
	resolution := "--no-force-resolution"
	if req.Remove {
		resolution = "--force-resolution"
	}
	args := append([]string{"install", resolution, "--name"}, options...)
	// zypper can exclude a package only by a permanent lock. Avoid optional packages instead, and let
	// simulate reject a transaction that still needs an excluded one.
	if len(req.Exclude) > 0 {
		args = append(args, "--no-recommends")
	}
	if req.Downgrade {
		args = append(args, "--oldpackage")
	}

	args = append(args, "--")
	for _, t := range req.Install {
		args = append(args, t.ID()+"="+t.Version)
	}
	return args
}

func (z *zypper) simulate(ctx context.Context, req InstallRequest, installed []patchspec.Package) ([]patchspec.Step, error) {
	// In the default download mode, even a dry run downloads the packages.
	o, err := z.query(ctx, z.installArgs(req, "--dry-run", "--download", "as-needed")...)
	if err != nil {
		return nil, err
	}
	rows, err := o.transaction()
	if err != nil {
		return nil, err
	}

	added := map[patchspec.Target]*tableRow{}
	var removed []patchspec.Target
	for i, r := range rows {
		switch {
		case r.action == patchspec.Remove:
			removed = append(removed, r.Target)
		case slices.Contains(req.Exclude, r.Target):
			return nil, fmt.Errorf("the transaction requires %s %s", r.ID(), r.Version)
		default:
			added[r.Target] = &rows[i]
		}
	}

	z.markReplacements(added, removed)
	return tableSteps(rows, installed)
}

// markReplacements records in each added row which of the removed packages it obsoletes, because
// zypper does not report why it removes a package.
func (z *zypper) markReplacements(added map[patchspec.Target]*tableRow, removed []patchspec.Target) {
	for _, packages := range z.primary {
		for _, b := range packages.builds {
			row := added[b.Target]
			if row == nil {
				continue
			}
			for _, t := range removed {
				if slices.ContainsFunc(b.obsoletes, func(relation string) bool { return satisfies(t, relation) }) {
					row.replaces = append(row.replaces, t)
				}
			}
		}
	}
}

// apply downloads or installs a request. zypper marks every package on its command line as manually
// installed, so apply restores the earlier marks. It does so after a failure too, because zypper
// may have installed some of the packages.
func (z *zypper) apply(ctx context.Context, req InstallRequest, downloadOnly bool) error {
	if downloadOnly {
		return z.install(ctx, req, "--download-only")
	}

	automatic := z.automaticNames()
	installErr := z.install(ctx, req)
	if err := z.restoreAutomatic(automatic, req.Install); err != nil {
		return errors.Join(installErr, err)
	}
	return installErr
}

func (z *zypper) install(ctx context.Context, req InstallRequest, options ...string) error {
	command := z.command(z.installArgs(req, options...)...)
	return zypperError(z.Once(ctx, command...))
}

// automaticNames returns the lines of zypper's list of automatically installed packages.
func (z *zypper) automaticNames() []string {
	return strings.Split(pkgtool.ReadLine(z.Path(zyppAutomatic)), "\n")
}

// restoreAutomatic marks those of targets as automatically installed that had the mark before.
func (z *zypper) restoreAutomatic(before []string, targets []patchspec.Target) error {
	names := z.automaticNames()
	changed := false
	for _, t := range targets {
		if slices.Contains(before, t.Name) && !slices.Contains(names, t.Name) {
			names = append(names, t.Name)
			changed = true
		}
	}
	if !changed {
		return nil
	}

	path := z.Path(zyppAutomatic)
	temporary := path + ".fleet"
	content := strings.Join(names, "\n") + "\n"
	if err := os.WriteFile(temporary, []byte(content), 0o644); err != nil {
		return err
	}
	return os.Rename(temporary, path)
}

// repair is a no-op: zypper runs one rpm transaction per package, so it has no journal to replay.
func (*zypper) repair(context.Context, []patchspec.Package) error { return nil }
