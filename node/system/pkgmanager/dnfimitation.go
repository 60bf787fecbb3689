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

// DnfImitation resolves in an empty root, because a request has no rpm database: it installs the
// host's packages again, together with the new versions. That can find a few dependencies too
// many, such as weak ones that the host has removed.
type DnfImitation struct {
	*dnf
	manager *rpm
}

// NewDnfImitation sets up dnf below root. files has its configuration, by path.
func NewDnfImitation(ctx context.Context, s *exportspec.Sources, root string, files map[string]string) (*DnfImitation, error) {
	t, err := imitate(s, root, files)
	if err != nil {
		return nil, err
	}

	// dnf 4 puts the root before some paths that already have it.
	doubled := root + root
	if err := errors.Join(os.MkdirAll(filepath.Dir(doubled), 0o755), os.Symlink(root, doubled)); err != nil {
		return nil, err
	}

	m, _, _ := Open(t) //nolint:errcheck // then it is nil
	im := new(DnfImitation)
	if manager, ok := m.(*rpm); ok {
		im.manager = manager
		im.dnf, _ = manager.frontend.(*dnf)
	}
	if im.dnf == nil {
		return nil, errors.New("this machine needs dnf to download for it")
	}

	releasever := s.Variables["releasever"]
	if releasever != s.Release["VERSION_ID"] {
		im.amazon = false // the hosts name a release, so do not replace it with "latest"
	}

	options := []string{"--installroot=" + root, "--config=" + root + "/etc/dnf/dnf.conf", "--releasever=" + releasever}
	arch, err := t.Read(ctx, "rpm", "--eval", "%_target_cpu")
	if err != nil {
		return nil, err
	}
	if strings.TrimSpace(arch) != s.Architectures[0] {
		options = append(options, "--forcearch="+s.Architectures[0])
	}
	t.Options = map[string][]string{"dnf": options, "dnf5": options}
	return im, nil
}

// Become takes on the installed packages of one host.
func (im *DnfImitation) Become(packages []string) (Manager, error) {
	im.manager.described = strings.Join(packages, "")
	return im.manager, nil
}

// Closure returns what installing some versions and some named packages would install.
func (im *DnfImitation) Closure(
	ctx context.Context, installed []patchspec.Package, versions []patchspec.Target, names []patchspec.Named,
) ([]patchspec.Step, error) {
	builds, err := im.repoquery(ctx, applyExcludes)
	if err != nil {
		return nil, err
	}

	asked := nevras("", versions)
	for _, n := range names {
		if !slices.ContainsFunc(builds, func(b build) bool { return new(Ensurer).satisfies(n, b.Target) }) {
			return nil, fmt.Errorf("no repository has a package %s", n)
		}
		asked = append(asked, strings.Replace(n.String(), "=", "-", 1))
	}

	available := map[string]bool{}
	for _, b := range builds {
		available[b.ID()] = true
	}
	newest := map[string]string{} // the installed version, by ID
	var others []string
	for _, p := range installed {
		if pkgversion.RPM(p.Version, newest[p.ID()]) > 0 {
			newest[p.ID()] = p.Version
		}
		if available[p.ID()] && !slices.ContainsFunc(versions, p.SamePackage) {
			others = append(others, p.ID())
		}
	}

	// The host's other packages steer the choice between providers. They may conflict with older
	// versions, so the versions are also resolved alone.
	steps, err := im.install(ctx, slices.Concat(asked, others), "--skip-broken")
	if err != nil || !installsAll(steps, versions, names) {
		steps, err = im.install(ctx, asked)
	}

	// The root is empty, so the steps include what the host already has.
	steps = slices.DeleteFunc(steps, func(s patchspec.Step) bool {
		return newest[s.Name] != "" && pkgversion.RPM(s.To, newest[s.Name]) <= 0
	})
	return steps, err
}

// installsAll reports whether there is a step for each of the versions and named packages.
func installsAll(steps []patchspec.Step, versions []patchspec.Target, names []patchspec.Named) bool {
	for _, t := range versions {
		if !slices.ContainsFunc(steps, func(s patchspec.Step) bool { return s.Target().SameVersion(t) }) {
			return false
		}
	}
	for _, n := range names {
		if !slices.ContainsFunc(steps, func(s patchspec.Step) bool { return new(Ensurer).satisfies(n, s.Target()) }) {
			return false
		}
	}
	return true
}

// install returns the steps of a "dnf install", without running them.
func (im *DnfImitation) install(ctx context.Context, specs []string, options ...string) ([]patchspec.Step, error) {
	args := []string{"-C", "--assumeno", "--setopt=best=False"}
	if !im.five {
		args = append(args, "--setopt=debuglevel=2") // lower levels omit the table
	}
	args = slices.Concat(args, []string{"install"}, options, specs)

	out, stderr, err := im.ReadBoth(ctx, im.command(args...)...)
	declined := pkgtool.ExitedWith(err, 1) && strings.Contains(stderr, "Operation aborted") // by --assumeno
	if err != nil && !declined {
		return nil, err
	}
	return parseTransaction(out, nil)
}

// Locate finds versions in the downloaded metadata.
func (im *DnfImitation) Locate(ctx context.Context, wanted map[patchspec.Target]bool) (all []Location, err error) {
	for _, id := range im.ids {
		for _, repomd := range im.cached(id) {
			some, err := locateRPMs(ctx, im.Root, repomd, wanted)
			if err != nil {
				return nil, fmt.Errorf("repository %s: %w; copy it with dnf reposync and createrepo_c, "+
					"and add --mirror %[1]s=URL, or leave it out with --skip %[1]s", id, err)
			}
			all = append(all, some...)
		}
	}
	return all, nil
}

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
		return errors.New("dnf has no download command; install dnf-plugins-core")
	}
	return err
}

// IndexFiles returns the paths of a repository's downloaded metadata.
func (im *DnfImitation) IndexFiles(id string) (paths []string) {
	for _, repomd := range im.cached(id) {
		paths = append(paths, pkgtool.MatchingFiles(filepath.Dir(repomd)+"/*")...)
	}
	return paths
}
