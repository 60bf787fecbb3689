package pkgmanager

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"os"
	"path/filepath"
	"slices"
	"strconv"
	"strings"

	"fleet/node/lib/rmtree"
	"fleet/node/spec/patchspec"
	"fleet/node/system/patchscan"
	"fleet/node/system/pkgtool"
)

// dnf drives dnf 4 and dnf5.
//
// Amazon Linux needs special handling. By default, its repositories are locked to the installed
// release, which never gets updates. So commands use the release "latest", unless the host has
// pinned another or its mirror lacks that one.
type dnf struct {
	*pkgtool.Tools
	five   bool     // the program is dnf5
	amazon bool     // the host runs Amazon Linux
	ids    []string // IDs of the enabled repositories, once known
	cache  string   // replaces dnfCache
}

const (
	// dnfCache is separate from the host's cache, which a timer refreshes at any time,
	// possibly for another release, and which may be in zchunk format.
	dnfCache = "/var/cache/fleet/dnf"

	// noLatest exists in the cache if the last refresh found no release "latest" on the mirror.
	noLatest = "/no-latest"

	// dnfFormat starts each package with "|", because its obsoletes take several lines.
	dnfFormat = "|%{name} %{arch} %{epoch}:%{version}-%{release} %{repoid}\n%{obsoletes}\n"

	dnfDefaultPriority = 99
	dnfExitUpdates     = 100 // exit code of check-update if there are updates
)

func (d *dnf) cacheDir() string { return d.Path(cmp.Or(d.cache, dnfCache)) }

// variable returns the value that the host has configured for a dnf variable, or "".
func (d *dnf) variable(name string) string {
	if value := pkgtool.ReadLine(d.Path("/etc/dnf/vars/" + name)); value != "" {
		return value
	}
	return pkgtool.ReadLine(d.Path("/etc/yum/vars/" + name))
}

// releasePinReason returns why an Amazon Linux host is not compared with the latest release, or "".
func (d *dnf) releasePinReason() string {
	if pin := d.variable("releasever"); pin != "" && pin != "latest" {
		return "releasever is pinned to " + pin
	}
	return pkgtool.ReadLine(d.cacheDir() + noLatest)
}

// command returns a command line that uses fleet's own cache. An unavailable repository is an
// error, because skipping it would hide its updates.
func (d *dnf) command(args ...string) []string {
	base := []string{"dnf", "--color=never", "--setopt=exit_on_lock=True", "--setopt=*.metadata_expire=-1"}
	if d.five {
		base = []string{"dnf5", "--setopt=system_cachedir=" + d.cacheDir(), "--setopt=optional_metadata_types=updateinfo"}
	}
	if d.amazon && d.releasePinReason() == "" {
		base = append(base, "--releasever=latest")
	}
	base = append(base, "--setopt=cachedir="+d.cacheDir(), "--setopt=zchunk=False", "--setopt=*.skip_if_unavailable=False")
	return slices.Concat(base, args)
}

// query runs dnf without downloading anything.
func (d *dnf) query(ctx context.Context, args ...string) (string, error) {
	return d.Read(ctx, d.command(append([]string{"-q", "-C"}, args...)...)...)
}

// excludeMode says whether a query applies the host's excludes.
type excludeMode int

const (
	applyExcludes excludeMode = iota
	ignoreExcludes
)

// repoquery lists builds.
func (d *dnf) repoquery(ctx context.Context, excludes excludeMode, args ...string) ([]build, error) {
	args = append([]string{"repoquery", "--queryformat=" + dnfFormat}, args...)
	switch {
	case excludes == applyExcludes: // dnf's default
	case d.five:
		args = slices.Insert(args, 0, "--setopt=disable_excludes=*")
	default:
		args = slices.Insert(args, 0, "--disableexcludes=all", "--disableplugin=versionlock")
	}

	out, err := d.query(ctx, args...)
	if err != nil {
		return nil, err
	}
	return parseRepoquery(out)
}

// cachedRepomdFiles lists the repomd.xml files of a repository: one for every URL that it has had.
// dnf names each directory after the ID and a hash of the URL, as in baseos-0123456789abcdef.
func (d *dnf) cachedRepomdFiles(id string) []string {
	return pkgtool.MatchingFiles(d.cacheDir() + "/" + id + "-" + strings.Repeat("[0-9a-f]", 16) + "/repodata/repomd.xml")
}

// listRepos loads d.ids, unless they are already known.
func (d *dnf) listRepos(ctx context.Context) error {
	if d.ids != nil {
		return nil
	}
	out, err := d.query(ctx, "repolist")
	if err != nil {
		return err
	}
	d.ids, err = parseRepolist(out)
	return err
}

// UpdateLists downloads the metadata of all enabled repositories.
func (d *dnf) UpdateLists(ctx context.Context) error {
	// Forget what the last refresh found, because the configuration or the mirror may have changed.
	d.ids = nil
	removeErr := rmtree.All(d.cacheDir() + noLatest)
	if err := errors.Join(removeErr, d.listRepos(ctx)); err != nil {
		return err
	}
	if len(d.ids) == 0 {
		return nil
	}

	if err := d.makeCacheWithFallback(ctx); err != nil {
		return err
	}

	removed, err := d.removeAmbiguousCaches()
	if err != nil {
		return err
	}
	if removed {
		return d.makeCache(ctx)
	}
	return nil
}

func (d *dnf) makeCache(ctx context.Context) error {
	return d.Do(ctx, d.command("-y", "--refresh", "makecache")...)
}

// makeCacheWithFallback downloads the metadata. On Amazon Linux, it falls back to the installed
// release only if the mirror definitely has no release "latest". Doing so during an outage would
// hide the updates of later releases.
func (d *dnf) makeCacheWithFallback(ctx context.Context) error {
	err := d.makeCache(ctx)
	if err == nil {
		return nil
	}

	// Curl error 37 is a file: URL that cannot be read.
	notFound := pkgtool.FailedWith(err, "Status code: 404", "Status code: 403", "Curl error (37)")
	lacksLatest := notFound && d.amazon && d.releasePinReason() == ""
	if !lacksLatest {
		return err
	}

	// While this file exists, d.command omits --releasever=latest.
	if err := os.WriteFile(d.cacheDir()+noLatest, []byte(`the mirror has no release "latest"`), 0o600); err != nil {
		return err
	}
	return d.makeCache(ctx)
}

// removeAmbiguousCaches deletes all cache directories of each repository that has several,
// because dnf does not show which is current.
func (d *dnf) removeAmbiguousCaches() (removed bool, err error) {
	for _, id := range d.ids {
		if paths := d.cachedRepomdFiles(id); len(paths) > 1 {
			removed = true
			for _, path := range paths {
				dir := filepath.Dir(filepath.Dir(path))
				err = errors.Join(err, rmtree.All(dir))
			}
		}
	}
	return removed, err
}

// catalog lists the enabled repositories and their packages, from the metadata in the cache.
func (d *dnf) catalog(ctx context.Context) (c *catalog, err error) {
	c = &catalog{repos: map[string]*rpmRepo{}}
	if err := d.listRepos(ctx); err != nil {
		return c, err
	}
	if len(d.ids) == 0 {
		return c, nil
	}
	if why := d.releasePinReason(); d.amazon && why != "" {
		c.notes = append(c.notes, "later Amazon Linux releases are not assessed, because "+why)
	}

	config := pkgtool.ReadSections(d.Path("/etc/yum.repos.d/*.repo"))
	for _, id := range d.ids {
		paths := d.cachedRepomdFiles(id)
		if len(paths) != 1 {
			return nil, fmt.Errorf("repository %s has no current metadata; scan again, and if that does not help, repair or disable it", id)
		}
		priority, err := strconv.Atoi(config[[2]string{id, "priority"}])
		if err != nil {
			priority = dnfDefaultPriority
		}
		c.repos[id] = &rpmRepo{Source: patchscan.Source{Names: []string{id}}, repomd: paths[0], priority: priority}
	}

	c.builds, err = d.repoquery(ctx, ignoreExcludes)
	return c, err
}

// upgradeCommand returns the dnf command line for req. "dnf upgrade" also installs kernels and
// obsoleting packages and, unlike "dnf install", preserves each package's install reason.
func (d *dnf) upgradeCommand(req InstallRequest, options ...string) []string {
	args := slices.Concat(options, nevras("--exclude=", req.Exclude))
	args = append(args, "--best", "--setopt=clean_requirements_on_remove=False")
	if d.five {
		args = append(args, "--setopt=cacheonly=metadata")
	} else {
		args = append(args, "--setopt=debuglevel=2") // lower levels omit the table
	}

	verb := "upgrade"
	specs := nevras("", req.Install)
	if req.Downgrade {
		verb = "downgrade"

		// Apply the host's gpgcheck setting to cached files too, because dnf caches a package before
		// it checks the signature.
		config := pkgtool.ReadSections(d.Path("/etc/dnf/dnf.conf"))
		gpgcheck := cmp.Or(config[[2]string{"main", "gpgcheck"}], "1")
		args = append(args, "--setopt=localpkg_gpgcheck="+gpgcheck)
		for i, t := range req.Install {
			specs[i] = cmp.Or(CachedFile(d.Tools, t), specs[i])
		}
	}

	args = append(args, verb)
	if req.Remove {
		args = append(args, "--allowerasing")
	}
	return d.command(append(args, specs...)...)
}

func (d *dnf) simulate(ctx context.Context, req InstallRequest, installed []patchspec.Package) ([]patchspec.Step, error) {
	out, stderr, err := d.ReadBoth(ctx, d.upgradeCommand(req, "-C", "--assumeno")...)
	if req.Downgrade && pkgtool.FailedWith(err, "No packages marked for downgrade") {
		return nil, nil
	}
	declined := pkgtool.ExitedWith(err, 1) && strings.Contains(stderr, "Operation aborted") // by --assumeno
	if err != nil && !declined {
		return nil, err
	}
	return parseDnfTransaction(ctx, d.Tools, out, installed)
}

func (d *dnf) apply(ctx context.Context, req InstallRequest, downloadOnly bool) error {
	args := d.upgradeCommand(req, "-y")
	if downloadOnly {
		args = append(args, "--downloadonly")
	}
	return d.Once(ctx, args...)
}
