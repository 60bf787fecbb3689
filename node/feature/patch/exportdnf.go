package patch

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"maps"
	"os"
	"path/filepath"
	"slices"
	"strings"

	"fleet/node/lib/lazyregexp"
	"fleet/node/lib/pkgversion"
	"fleet/node/spec/snapshot"
)

// DnfImitation resolves in an empty root, because a request has no rpm database: it installs the
// host's packages again, together with the new versions. That can find a few dependencies too
// many, such as weak ones that the host has removed.
type DnfImitation struct {
	*dnf
	manager *rpm
}

// These settings are taken from this machine's configuration. They never leave it.
var (
	// proxySettings come from the main section, and apply to all repositories.
	proxySettings = []string{"proxy", "proxy_username", "proxy_password", "sslcacert"}

	// accessSettings come from the section of one repository.
	accessSettings = slices.Concat(proxySettings, []string{"sslclientcert", "sslclientkey", "username", "password"})
)

// iniSection formats the values that are not empty.
func iniSection(name string, values map[string]string) string {
	text := "[" + name + "]\n"
	for _, key := range slices.Sorted(maps.Keys(values)) {
		if values[key] != "" {
			text += key + "=" + values[key] + "\n"
		}
	}
	return text
}

// rpmRepositories returns the repositories to download, with the mirrors that the user chose.
func (x *Export) rpmRepositories(s *Sources) (all []RPMRepository) {
	for _, repo := range s.Repositories {
		if snapshot.Skips(x.Skip, repo.ID, repo.URL()) {
			continue
		}

		repo.Settings = maps.Clone(repo.Settings)
		if mirror, chosen := x.mirrored(repo.ID, repo.URL()); chosen {
			repo.Settings["baseurl"] = mirror
			delete(repo.Settings, "metalink")
			delete(repo.Settings, "mirrorlist")
		}
		all = append(all, repo)
	}
	return all
}

// repoFile returns the definitions of a system's repositories. keys are the URLs of its key files.
func (x *Export) repoFile(s *Sources, keys []string) (text string) {
	for _, repo := range x.rpmRepositories(s) {
		// The host's own key files are in keys.
		remoteKeys := slices.DeleteFunc(SplitURLs(repo.Settings["gpgkey"]), func(url string) bool {
			return strings.HasPrefix(url, "file:")
		})

		settings := map[string]string{}
		maps.Copy(settings, repo.Settings)
		if access := Section(x.own.dnf, repo.ID, accessSettings); len(access) > 0 && x.sendsCredentials(repo, s) {
			maps.Copy(settings, access)
			remoteKeys = x.withoutForeignKeys(repo.ID, remoteKeys, s)
		}

		settings["name"] = repo.ID
		settings["gpgkey"] = strings.Join(slices.Concat(keys, remoteKeys), " ")

		// dnf must read the URLs that were checked. It has its own values for some variables.
		for _, key := range append([]string{"gpgkey"}, RPMURLKeys...) {
			settings[key] = ExpandVariables(settings[key], s.Variables)
		}
		text += iniSection(repo.ID, settings)
	}
	return text
}

// withoutForeignKeys removes the keys on other servers, because dnf would send the repository's
// credentials to those too.
func (x *Export) withoutForeignKeys(id string, urls []string, s *Sources) (kept []string) {
	for _, url := range urls {
		if x.own.mayFetchKey(id, url, s.Variables) {
			kept = append(kept, url)
			continue
		}
		x.note("repository %s: not fetching the key %s, whose server would get this machine's credentials; "+
			"if you trust it, add it to gpgkey of that repository on this machine", id, url)
	}
	return kept
}

// dnfFiles returns the configuration files of an imitation, by their paths below root.
func (x *Export) dnfFiles(s *Sources, root string) map[string]string {
	main := Pick(s.Settings, DnfSettings)
	maps.Copy(main, Section(ReadSections("/etc/dnf/dnf.conf"), "main", proxySettings))
	main["module_platform_id"] = cmp.Or(main["module_platform_id"], s.Release["PLATFORM_ID"])
	main["reposdir"] = root + "/etc/yum.repos.d"
	main["varsdir"] = root + "/etc/dnf/vars"
	main["optional_metadata_types"] = "comps,filelists,presto,updateinfo"
	files := map[string]string{"/etc/dnf/dnf.conf": iniSection("main", main)}

	var keyURLs []string
	for i, key := range s.Keys {
		path := fmt.Sprint("/keys/", i)
		files[path] = string(key)
		keyURLs = append(keyURLs, "file://"+root+path)
	}
	files["/etc/yum.repos.d/fleet.repo"] = x.repoFile(s, keyURLs)

	for name, value := range s.Variables {
		if name != "releasever" { // that one is a command-line option
			files["/etc/dnf/vars/"+name] = value + "\n"
		}
	}
	for name, content := range s.Modules {
		files["/etc/dnf/modules.d/"+name] = content
	}
	return files
}

// NewDnfImitation sets up dnf below root. files has its configuration, by path.
func NewDnfImitation(ctx context.Context, s *Sources, root string, files map[string]string) (*DnfImitation, error) {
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

// imitateDnf also downloads and saves the system's metadata.
func (x *Export) imitateDnf(ctx context.Context, s *Sources, root string) (imitation, error) {
	im, err := NewDnfImitation(ctx, s, root, x.dnfFiles(s, root))
	if err != nil {
		return nil, err
	}

	x.Progress(s.Product() + ": downloading dnf's indexes")
	if err := im.UpdateLists(ctx); err != nil {
		return nil, unreachable(err)
	}

	for _, repo := range s.Repositories {
		for _, path := range im.IndexFiles(repo.ID) {
			addErr := x.addIndex(repo.Name+filepath.Base(path), path, false)
			err = cmp.Or(err, addErr)
		}
	}
	return im, err
}

func (im *DnfImitation) Become(packages []string) (Manager, error) {
	im.manager.described = strings.Join(packages, "")
	return im.manager, nil
}

func (im *DnfImitation) Closure(ctx context.Context, installed []Package, versions []Target, names []Named) ([]Step, error) {
	builds, err := im.repoquery(ctx, true)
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
	steps = slices.DeleteFunc(steps, func(s Step) bool {
		return newest[s.Name] != "" && pkgversion.RPM(s.To, newest[s.Name]) <= 0
	})
	return steps, err
}

// installsAll reports whether there is a step for each of the versions and named packages.
func installsAll(steps []Step, versions []Target, names []Named) bool {
	for _, t := range versions {
		if !slices.ContainsFunc(steps, func(s Step) bool { return s.Target().SameVersion(t) }) {
			return false
		}
	}
	for _, n := range names {
		if !slices.ContainsFunc(steps, func(s Step) bool { return new(Ensurer).satisfies(n, s.Target()) }) {
			return false
		}
	}
	return true
}

// install returns the steps of a "dnf install", without running them.
func (im *DnfImitation) install(ctx context.Context, specs []string, options ...string) ([]Step, error) {
	args := []string{"-C", "--assumeno", "--setopt=best=False"}
	if !im.five {
		args = append(args, "--setopt=debuglevel=2") // lower levels omit the table
	}
	args = slices.Concat(args, []string{"install"}, options, specs)

	out, stderr, err := im.ReadBoth(ctx, im.command(args...)...)
	declined := ExitedWith(err, 1) && strings.Contains(stderr, "Operation aborted") // by --assumeno
	if err != nil && !declined {
		return nil, err
	}
	return parseTransaction(out, nil)
}

func (im *DnfImitation) Locate(ctx context.Context, wanted map[Target]bool) (all []Location, err error) {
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

func (im *DnfImitation) Download(ctx context.Context, versions []Target, dir string) error {
	args := append([]string{"-y", "download", "--destdir=" + dir}, nevras("", versions)...)
	output, err := im.Capture(func() error { return im.Do(ctx, im.command(args...)...) })
	if cause := failedDownload.FindString(output); err != nil && cause != "" {
		return errors.New(cause)
	}
	if FailedWith(err, "No such command") {
		return errors.New("dnf has no download command; install dnf-plugins-core")
	}
	return err
}

// IndexFiles returns the paths of a repository's downloaded metadata.
func (im *DnfImitation) IndexFiles(id string) (paths []string) {
	for _, repomd := range im.cached(id) {
		paths = append(paths, MatchingFiles(filepath.Dir(repomd)+"/*")...)
	}
	return paths
}
