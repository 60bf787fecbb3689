package pkgmanager

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"os"
	"path/filepath"
	"slices"
	"strings"

	"fleet/node/spec/exportspec"
	"fleet/node/spec/patchspec"
	"fleet/node/system/pkgtool"
)

// AptImitation runs this machine's apt as if on another host, to download packages for that host.
// Its apt.conf points into a private root directory, which has the host's sources, keys, pins and
// dpkg status. All imitations of an export share one directory of package lists. This machine's
// proxies and credentials apply.
type AptImitation struct{ *apt }

const dpkgStatus = "/var/lib/dpkg/status"

// aptImitationPaths has the settings below Dir that point into the root of an imitation.
var aptImitationPaths = map[string]string{
	"Etc::sourcelist":        "/sources.list",
	"Etc::sourceparts":       "/empty",
	"Etc::preferences":       "/preferences",
	"Etc::preferencesparts":  "/empty",
	"Etc::trusted":           "/absent.gpg",
	"Etc::trustedparts":      "/keys",
	"State::status":          dpkgStatus,
	"State::extended_states": "/extended_states",
	"Cache":                  "/cache",
	"Cache::archives":        "/cache",
	"Cache::pkgcache":        "/cache/pkgcache.bin",
	"Cache::srcpkgcache":     "/cache/srcpkgcache.bin",
	"Log":                    "/cache",
}

// aptConfig returns the apt.conf of an imitation.
func aptConfig(s *exportspec.Sources, root, listsDir string) string {
	// Drop this machine's own architectures, update hooks and preferred release.
	config := "#clear APT::Architectures;\n" +
		"#clear APT::Update;\n" +
		"#clear APT::Default-Release;\n"

	// Choose packages for the hosts. A phased update may have reached any of them.
	native := s.Architectures[0]
	architectures := strings.Join(s.Architectures, `"; "`)
	config += fmt.Sprintf(`APT { Architecture %q; Architectures { "%s"; }; `, native, architectures) +
		`Install-Recommends "true"; Install-Suggests "false"; ` +
		`Get::Always-Include-Phased-Updates "true"; };` + "\n"

	// Store the lists uncompressed, because Locate reads them. Retry without a delay: with one,
	// apt 2.6 can hang if one of two ports of a server refuses connections.
	config += `Acquire { GzipIndexes "false"; IndexTargets::deb::Packages::KeepCompressed "false"; ` +
		`Retries "3"; Retries::Delay "false"; Check-Valid-Until "true"; };` + "\n"
	config += `Acquire { AllowInsecureRepositories "false"; AllowWeakRepositories "false"; };` + "\n"

	// apt's unprivileged user cannot enter the private root. List-Cleanup would delete the lists of
	// the other imitations.
	config += `APT::Sandbox::User "root"; Debug::NoLocking "true"; APT::Get::List-Cleanup "false";` + "\n"

	for key, path := range aptImitationPaths {
		config += fmt.Sprintf("Dir::%s %q;\n", key, root+path)
	}
	config += fmt.Sprintf("Dir::State::lists %q;\n", listsDir)

	// The hosts' settings come last, and so override the defaults above.
	for key, value := range exportspec.Pick(s.Settings, exportspec.AptSettings) {
		config += fmt.Sprintf("%s %q;\n", key, value)
	}
	return config
}

// NewAptImitation sets up apt below root. sources is its sources.list, and listsDir is where it
// stores the package lists.
func NewAptImitation(s *exportspec.Sources, root, listsDir, sources string) (*AptImitation, error) {
	files := map[string]string{
		"/apt.conf":            aptConfig(s, root, listsDir),
		"/sources.list":        sources,
		"/preferences":         s.Preferences,
		dpkgStatus:             "",
		"/empty/.keep":         "",
		"/keys/.keep":          "",
		"/cache/partial/.keep": "",
	}
	for i, key := range s.Keys {
		// apt determines a key's format by its extension.
		extension := ".gpg"
		if exportspec.IsArmoredKey(key) {
			extension = ".asc"
		}
		files[fmt.Sprint("/keys/", i, extension)] = string(key)
	}

	t, err := imitate(s, root, files)
	if err != nil {
		return nil, err
	}
	m, _, _ := Open(t) //nolint:errcheck // on failure m is nil, which is reported below as a missing apt
	a, ok := m.(*apt)
	if !ok {
		return nil, errors.New("this machine needs apt to download for " + s.Product())
	}

	options := []string{"-c", root + "/apt.conf"}
	t.Options = map[string][]string{
		"apt-get":    options,
		"apt-cache":  options,
		"apt-config": options,
		"dpkg-query": {"--admindir=" + filepath.Dir(root+dpkgStatus)},
	}
	return &AptImitation{a}, os.MkdirAll(listsDir+"/partial", 0o755)
}

// Become returns a manager that reports one host's packages as installed. Each element of packages
// is a stanza of that host's dpkg status file.
func (im *AptImitation) Become(packages []string) (Manager, error) {
	if err := os.WriteFile(im.Path(dpkgStatus), []byte(strings.Join(packages, "\n")), 0o600); err != nil {
		return nil, err
	}

	// apt would miss a change that keeps the file's size within the same second, so drop its cache.
	return im.apt, pkgtool.RemoveIfExists(im.Path("/cache/pkgcache.bin"))
}

// Closure returns the steps, including dependencies, that install the named packages or, if there
// are no names, the versions.
func (im *AptImitation) Closure(
	ctx context.Context, _ []patchspec.Package, versions []patchspec.Target, names []patchspec.Named,
) ([]patchspec.Step, error) {
	if len(names) == 0 {
		return im.Resolve(ctx, InstallRequest{Install: versions, Remove: true})
	}

	// Resolve takes only exact versions. For names, do the dry run of the fleet:package action, in
	// which apt chooses the versions.
	ensurer := &Ensurer{Tools: im.Tools, m: im.apt, apt: im.apt}
	tx := &transaction{Ensurer: ensurer, action: patchspec.Add, removes: true}
	var noneInstalled []patchspec.Package
	for _, n := range names {
		lowerCase := patchspec.Named{Name: strings.ToLower(n.Name), Version: n.Version}
		specs, err := tx.aptPackageSpecs(ctx, lowerCase, noneInstalled)
		if err != nil {
			return nil, err
		}
		tx.specs = append(tx.specs, specs...)
	}
	return tx.simulate(ctx)
}

// Locate finds versions in the lists of this imitation's sources, ignoring the rest of the shared
// directory. It continues after an error, and returns the first one with what it found.
func (im *AptImitation) Locate(ctx context.Context, wanted map[patchspec.Target]bool) ([]Location, error) {
	out, firstErr := im.Read(ctx, "apt-get", "indextargets", "--format", "$(FILENAME)", "Created-By: Packages")
	listPaths := slices.Sorted(strings.Lines(out))

	var found []Location
	collect := func(l Location, _ string) { found = append(found, l) }
	for _, path := range slices.Compact(listPaths) {
		err := readPackages(strings.TrimSpace(path), wanted, collect)
		firstErr = cmp.Or(firstErr, err)
	}
	return found, firstErr
}

// Download stores the files of some versions in dir.
func (im *AptImitation) Download(ctx context.Context, versions []patchspec.Target, dir string) error {
	// Start with no installed packages: an installed build of a version would hide the repository's.
	if _, err := im.Become(nil); err != nil {
		return err
	}

	args := []string{"apt-get", "-q", "-o", "APT::Cmd::Pattern-Only=true", "download", "--"}
	for _, t := range versions {
		args = append(args, aptName(t)+"="+t.Version)
	}

	// "apt-get download" writes to its working directory.
	tools := *im.Tools
	tools.WorkDir = dir
	return tools.Do(ctx, args...)
}

// ImitatedLists is the package lists of an AptImitation.
type ImitatedLists struct{ targets []aptTarget }

// Lists returns the package lists that apt reads for the imitation's sources.
func (im *AptImitation) Lists(ctx context.Context) (*ImitatedLists, error) {
	out, err := im.Read(ctx, "apt-get", "indextargets", "--no-release-info", "Created-By: Packages")
	if err != nil {
		return nil, err
	}

	var targets []aptTarget
	for stanza := range strings.SplitSeq(out, "\n\n") {
		targets = append(targets, pkgtool.ParseFields(stanza))
	}
	return &ImitatedLists{targets}, nil
}

// Files returns the paths of a list from url and of its Release files, by their names on the
// hosts. It reports false if apt has no such list.
func (all *ImitatedLists) Files(l exportspec.AptList, url string) (map[string]string, bool) {
	i := slices.IndexFunc(all.targets, func(t aptTarget) bool { return t.isList(l, url) })
	if i < 0 {
		return nil, false
	}

	// apt names its files after their URL, and this machine may use another mirror than the hosts. The
	// names of a list and its Release files share a prefix, such as "host_dists_stable_".
	local := all.targets[i]
	onHost := aptTarget{"Filename": l.Name, "MetaKey": local["MetaKey"]}
	paths := map[string]string{l.Name: local["Filename"]}
	for _, release := range aptReleaseFiles {
		paths[onHost.prefix()+release] = local.prefix() + release
	}
	return paths, true
}

// isList reports whether t is the download of a host's list from url.
func (t aptTarget) isList(l exportspec.AptList, url string) bool {
	samePath := func(a, b string) bool { return strings.Trim(a, "/") == strings.Trim(b, "/") }
	if !samePath(exportspec.WithoutUser(t["Repo-URI"]), exportspec.WithoutUser(url)) {
		return false
	}
	if !samePath(t["Release"], l.Suite) || t["Component"] != l.Component {
		return false
	}

	flat := l.Component == "" // such a repository has one list for all architectures
	return flat || t["Architecture"] == l.Architecture
}
