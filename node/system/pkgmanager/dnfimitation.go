package pkgmanager

import (
	"context"
	"errors"
	"fmt"
	"os"
	"path/filepath"
	"slices"
	"strings"

	"fleet/node/lib/lazyregexp"
	"fleet/node/lib/pkgversion"
	"fleet/node/spec/exportspec"
	"fleet/node/spec/patchspec"
	"fleet/node/system/pkgtool"
)

// DnfImitation runs this machine's dnf as if on another host, to download packages for that host.
// It works from the host's description of its sources and packages; see Describe.
//
// A description has no rpm database, so dnf resolves in an empty root: it plans to install the
// host's packages again, together with the new versions. That can find a few dependencies too
// many, such as weak ones that the host has removed.
type DnfImitation struct {
	*dnf
	manager *rpm
}

// misleadingPlugins apply this machine's own packages and version locks. Its other plugins stay
// enabled, because they may authenticate to a repository.
var misleadingPlugins = []string{"local", "versionlock"}

const dnfPluginConfig = "/etc/dnf/plugins"

// NewDnfImitation sets up dnf below root. files has its configuration, by path.
func NewDnfImitation(ctx context.Context, s *exportspec.Sources, root string, files map[string]string) (*DnfImitation, error) {
	for _, name := range misleadingPlugins {
		files[dnfPluginConfig+"/"+name+".conf"] = "[main]\nenabled=0\n"
	}
	t, err := imitate(s, root, files)
	if err != nil {
		return nil, err
	}

	// dnf 4 puts the root before some paths that already have it, so make /ROOT/ROOT lead to /ROOT.
	doubled := root + root
	if err := errors.Join(os.MkdirAll(filepath.Dir(doubled), 0o755), os.Symlink(root, doubled)); err != nil {
		return nil, err
	}

	m, _, _ := Open(t) //nolint:errcheck // on failure m is nil, which is reported below as a missing dnf
	im := new(DnfImitation)
	if manager, ok := m.(*rpm); ok {
		im.manager = manager
		im.dnf, _ = manager.frontend.(*dnf)
	}
	if im.dnf == nil {
		return nil, errors.New("this machine needs dnf to download for it")
	}

	// The caller has chosen the release, so do not replace that of Amazon Linux with "latest".
	releasever := s.Variables["releasever"]
	im.amazon = false

	options := []string{"--installroot=" + root, "--config=" + root + "/etc/dnf/dnf.conf", "--releasever=" + releasever}
	arch, err := t.Read(ctx, "rpm", "--eval", "%_target_cpu")
	if err != nil {
		return nil, err
	}
	if strings.TrimSpace(arch) != s.Architectures[0] {
		options = append(options, "--forcearch="+s.Architectures[0])
	}
	if !im.five {
		// The later directory wins. --disableplugin would add a warning about absent plugins to every error.
		options = append(options, "--setopt=pluginconfpath="+dnfPluginConfig+","+root+dnfPluginConfig)
	}
	t.Options = map[string][]string{"dnf": options, "dnf5": options}
	return im, nil
}

// Become returns a manager that reports one host's packages as installed. They are the lines of
// its Description.Packages.
func (im *DnfImitation) Become(packages []string) (Manager, error) {
	im.manager.described = strings.Join(packages, "")
	return im.manager, nil
}

// Closure returns the steps, including dependencies, that install some versions and some named
// packages on a host that has the given installed packages.
func (im *DnfImitation) Closure(
	ctx context.Context, installed []patchspec.Package, versions []patchspec.Target, names []patchspec.Named,
) ([]patchspec.Step, error) {
	builds, err := im.repoquery(ctx, applyExcludes)
	if err != nil {
		return nil, err
	}

	asked := nevras("", versions)
	for _, n := range names {
		if !slices.ContainsFunc(builds, func(b build) bool { return rpmMatches(n, b.Target) }) {
			return nil, fmt.Errorf("no repository has a package %s", n)
		}
		asked = append(asked, strings.Replace(n.String(), "=", "-", 1)) // dnf writes curl=8.2 as curl-8.2
	}

	// The host's other packages steer the choice between providers. They may conflict with older
	// versions, in which case the request is resolved again without them.
	others := otherPackageIDs(installed, versions, builds)
	steps, err := im.planInstall(ctx, slices.Concat(asked, others), "--skip-broken")
	if err != nil || !installsAll(steps, versions, names) {
		steps, err = im.planInstall(ctx, asked)
		if err != nil {
			return nil, err
		}
	}

	// The root is empty, so the steps include what the host already has.
	return dropInstalledSteps(steps, installed), nil
}

// rpmMatches reports whether an rpm has the name, and the version if any, that n asks for.
func rpmMatches(n patchspec.Named, t patchspec.Target) bool {
	return new(Ensurer).satisfies(n, t) // an Ensurer without apt follows rpm's rules
}

// otherPackageIDs returns the installed packages that have a build, and that are not among versions.
func otherPackageIDs(installed []patchspec.Package, versions []patchspec.Target, builds []build) (ids []string) {
	available := map[string]bool{}
	for _, b := range builds {
		available[b.ID()] = true
	}

	for _, p := range installed {
		if available[p.ID()] && !slices.ContainsFunc(versions, p.SamePackage) {
			ids = append(ids, p.ID())
		}
	}
	return ids
}

// dropInstalledSteps deletes the steps whose version, or a later one, is installed.
func dropInstalledSteps(steps []patchspec.Step, installed []patchspec.Package) []patchspec.Step {
	newest := map[string]string{} // by package ID, which is also the Name of a step
	for _, p := range installed {
		if pkgversion.RPM(p.Version, newest[p.ID()]) > 0 {
			newest[p.ID()] = p.Version
		}
	}

	return slices.DeleteFunc(steps, func(s patchspec.Step) bool {
		return newest[s.Name] != "" && pkgversion.RPM(s.To, newest[s.Name]) <= 0
	})
}

// installsAll reports whether there is a step for each of the versions and named packages.
func installsAll(steps []patchspec.Step, versions []patchspec.Target, names []patchspec.Named) bool {
	for _, t := range versions {
		if !slices.ContainsFunc(steps, func(s patchspec.Step) bool { return s.Target().SameVersion(t) }) {
			return false
		}
	}
	for _, n := range names {
		if !slices.ContainsFunc(steps, func(s patchspec.Step) bool { return rpmMatches(n, s.Target()) }) {
			return false
		}
	}
	return true
}

// planInstall returns the steps of a "dnf install", without running them.
func (im *DnfImitation) planInstall(ctx context.Context, specs []string, options ...string) ([]patchspec.Step, error) {
	args := []string{"-C", "--assumeno", "--setopt=best=False"}
	if !im.five {
		args = append(args, "--setopt=debuglevel=2") // at lower levels, dnf 4 omits the table of steps
	}
	args = slices.Concat(args, []string{"install"}, options, specs)

	out, stderr, err := im.ReadBoth(ctx, im.command(args...)...)
	declined := pkgtool.ExitedWith(err, 1) && strings.Contains(stderr, "Operation aborted") // by --assumeno
	if err != nil && !declined {
		return nil, err
	}
	return parseTransaction(out, nil)
}

// Locate finds versions in the downloaded metadata. If the metadata of some repositories is unusable,
// it returns a LeftOutError with what it found in the others.
func (im *DnfImitation) Locate(ctx context.Context, wanted map[patchspec.Target]bool) (all []Location, _ error) {
	leftOut := new(LeftOutError)
	for _, id := range im.ids {
		some, err := im.locateIn(ctx, id, wanted)
		if ctx.Err() != nil {
			return nil, context.Cause(ctx)
		}
		if err != nil {
			leftOut.add(fmt.Errorf("repository %s: %w; copy it with dnf reposync and createrepo_c, add its updateinfo with modifyrepo_c, "+
				"and add --mirror %[1]s=URL, or leave it out with --skip %[1]s", id, err))
		}
		all = append(all, some...)
	}

	if !leftOut.isEmpty() {
		return all, leftOut
	}
	return all, nil
}

// locateIn finds versions in one repository.
func (im *DnfImitation) locateIn(ctx context.Context, id string, wanted map[patchspec.Target]bool) (all []Location, _ error) {
	for _, repomd := range im.cachedRepomdFiles(id) {
		some, err := locateRPMs(ctx, im.Root, repomd, wanted)
		if err != nil {
			return nil, err
		}
		all = append(all, some...)
	}
	return all, nil
}

// ErrNoDownloadCommand means that no package can be downloaded on this machine.
var ErrNoDownloadCommand = errors.New("dnf has no download command; install dnf-plugins-core")

// failedDownload matches the cause that dnf prints, on stdout only.
var failedDownload = lazyregexp.New(`(?m)^\[(MIRROR|FAILED)\] .*\S`)

// Download stores the files of some versions in dir.
func (im *DnfImitation) Download(ctx context.Context, versions []patchspec.Target, dir string) error {
	args := append([]string{"-y", "download", "--destdir=" + dir}, nevras("", versions)...)
	output, err := im.Capture(func() error { return im.Do(ctx, im.command(args...)...) })
	if cause := failedDownload.FindString(output); err != nil && cause != "" {
		return errors.New(cause)
	}
	if pkgtool.FailedWith(err, "No such command") {
		return ErrNoDownloadCommand
	}
	return err
}

// IndexFiles returns the paths of a repository's downloaded metadata.
func (im *DnfImitation) IndexFiles(id string) (paths []string) {
	for _, repomd := range im.cachedRepomdFiles(id) {
		paths = append(paths, pkgtool.MatchingFiles(filepath.Dir(repomd)+"/*")...)
	}
	return paths
}
