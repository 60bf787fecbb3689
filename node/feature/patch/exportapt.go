package patch

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"net/mail"
	"os"
	"path/filepath"
	"slices"
	"strings"
	"time"

	"fleet/node/lib/lazyregexp"
	"fleet/node/spec/snapshot"
)

// AptImitation reads the lists that all systems of an export share. This machine's proxies and
// credentials apply.
type AptImitation struct{ *apt }

const dpkgStatus = "/var/lib/dpkg/status"

var downloadable = lazyregexp.New(`^(https?://|ftp://|file:/)\S+$`)

// aptURL returns where to download a list.
func (x *Export) aptURL(l AptList) string {
	url, chosen := x.mirrored("", l.URL)
	if !chosen {
		url = cmp.Or(l.Mirror, url)
	}
	return strings.TrimRight(url, "/") + "/"
}

func (x *Export) aptLists(s *Sources) []AptList {
	return slices.DeleteFunc(slices.Clone(s.Lists), func(l AptList) bool { return snapshot.Skips(x.Skip, "", l.URL) })
}

// aptSourcesList returns the sources.list of an imitation.
func (x *Export) aptSourcesList(s *Sources) (string, error) {
	var entries []string
	lists := x.aptLists(s)
	for _, l := range lists {
		implies := func(other AptList) bool {
			sameSource := other.URL == l.URL && other.Suite == l.Suite && other.Component == l.Component
			return sameSource && other.Architecture != "all"
		}
		if l.Architecture == "all" && slices.ContainsFunc(lists, implies) {
			continue // apt adds it if the repository has it, and fails if it is named but absent
		}

		url := x.aptURL(l)
		if !downloadable.MatchString(url) {
			return "", unreachable(fmt.Errorf("%s is not an HTTP, FTP or file URL", url))
		}
		option := "[arch=" + l.Architecture + " target=Packages]"
		if l.Architecture == "" {
			option = "[target=Packages]"
		}
		entries = append(entries, fmt.Sprintln("deb", option, url, l.Suite, l.Component))
	}

	slices.Sort(entries)
	return strings.Join(slices.Compact(entries), ""), nil
}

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
func aptConfig(s *Sources, root, listsDir string) string {
	// With delayed retries, apt 2.6 can hang if one of two ports of a server refuses connections.
	config := fmt.Sprintf(`#clear APT::Architectures;
#clear APT::Update;
#clear APT::Default-Release;
APT { Architecture %q; Architectures { "%s"; }; Install-Recommends "true"; Install-Suggests "false"; Get::Always-Include-Phased-Updates "true"; };
Acquire { GzipIndexes "false"; IndexTargets::deb::Packages::KeepCompressed "false"; Retries "3"; Retries::Delay "false"; Check-Valid-Until "true"; };
Acquire { AllowInsecureRepositories "false"; AllowWeakRepositories "false"; };
APT::Sandbox::User "root"; Debug::NoLocking "true";
`, s.Architectures[0], strings.Join(s.Architectures, `"; "`))

	for key, path := range aptImitationPaths {
		config += fmt.Sprintf("Dir::%s %q;\n", key, root+path)
	}
	config += fmt.Sprintf("Dir::State::lists %q;\n", listsDir)

	// The hosts' settings come last, and so override the defaults above.
	for key, value := range Pick(s.Settings, AptSettings) {
		config += fmt.Sprintf("%s %q;\n", key, value)
	}
	return config
}

func (x *Export) newAptImitation(s *Sources, root string) (*AptImitation, error) {
	sources, err := x.aptSourcesList(s)
	if err != nil {
		return nil, err
	}
	return NewAptImitation(s, root, x.dir+"/lists", sources)
}

// NewAptImitation sets up apt below root. sources is its sources.list, and listsDir is where it
// stores the package lists.
func NewAptImitation(s *Sources, root, listsDir, sources string) (*AptImitation, error) {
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
		if IsArmoredKey(key) {
			extension = ".asc"
		}
		files[fmt.Sprint("/keys/", i, extension)] = string(key)
	}

	t, err := imitate(s, root, files)
	if err != nil {
		return nil, err
	}
	m, _, _ := Open(t) //nolint:errcheck // then it is nil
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

// updateAptLists downloads the lists of all systems at once, so that they agree on each.
func (x *Export) updateAptLists(ctx context.Context) error {
	all := Sources{Settings: map[string]string{}}
	for _, s := range x.Request.Systems {
		if len(s.Lists) == 0 {
			continue
		}
		all.Release = s.Release
		all.Lists = append(all.Lists, s.Lists...)
		all.Architectures = Union(all.Architectures, s.Architectures)
		all.Settings[AptValidity] = cmp.Or(all.Settings[AptValidity], s.Settings[AptValidity])
		for _, key := range s.Keys {
			all.AddKeys(key)
		}
	}
	if len(all.Lists) == 0 {
		return nil
	}

	im, err := x.newAptImitation(&all, x.dir+"/apt")
	if err != nil {
		return err
	}

	x.Progress("downloading apt's indexes")
	if err := im.UpdateLists(ctx); err != nil {
		for _, l := range all.Lists {
			if l.Mirror != "" && FailedWith(err, strings.TrimRight(l.Mirror, "/")) {
				return unreachable(fmt.Errorf("%w; that is the first mirror of the repository %s", err, l.URL))
			}
		}
		return unreachable(err)
	}
	return x.noteExpired()
}

// noteExpired reports expired indexes, which apt accepts if any of the hosts has turned its check off.
func (x *Export) noteExpired() error {
	paths, err := filepath.Glob(x.dir + "/lists/*Release")
	for _, path := range paths {
		release := ParseFields(string(ReadSmall(path)))
		if until, err := mail.ParseDate(release["Valid-Until"]); err == nil && now().After(until) {
			name := strings.ReplaceAll(filepath.Base(path), "_", "/")
			x.note("%s expired on %s; hosts that check Valid-Until will be unknown", name, until.UTC().Format(time.DateOnly))
		}
	}
	return err
}

// imitateApt also saves the system's lists, under the names that they have on its hosts.
func (x *Export) imitateApt(ctx context.Context, s *Sources, root string) (imitation, error) {
	im, err := x.newAptImitation(s, root)
	if err != nil {
		return nil, err
	}
	lists, err := im.Lists(ctx)
	if err != nil {
		return nil, err
	}

	x.Progress(s.Product() + ": compressing the indexes")
	for _, l := range x.aptLists(s) {
		url := x.aptURL(l)
		paths, ok := lists.Files(l, url)
		if !ok {
			return nil, unreachable(fmt.Errorf("apt does not accept the source %s %s", url, l.Suite))
		}

		for name, path := range paths {
			if _, statErr := os.Stat(path); statErr != nil {
				continue // apt stores either InRelease, or Release and its signature
			}
			compress := name == l.Name
			addErr := x.addIndex(name, path, compress)
			err = cmp.Or(err, addErr)
		}
	}
	return im, err
}

// isList reports whether t is the download of a host's list from url.
func (t aptTarget) isList(l AptList, url string) bool {
	samePath := func(a, b string) bool { return strings.Trim(a, "/") == strings.Trim(b, "/") }
	if !samePath(WithoutUser(t["Repo-URI"]), WithoutUser(url)) {
		return false
	}
	if !samePath(t["Release"], l.Suite) || t["Component"] != l.Component {
		return false
	}

	flat := l.Component == "" // such a repository has one list for all architectures
	return flat || t["Architecture"] == l.Architecture
}

func (im *AptImitation) Become(packages []string) (Manager, error) {
	if err := os.WriteFile(im.Path(dpkgStatus), []byte(strings.Join(packages, "\n")), 0o600); err != nil {
		return nil, err
	}
	return im.apt, RemoveIfExists(im.Path("/cache/pkgcache.bin")) // apt notices a change only by size and second
}

func RemoveIfExists(path string) error {
	if err := os.Remove(path); !errors.Is(err, os.ErrNotExist) {
		return err
	}
	return nil
}

func (im *AptImitation) Closure(ctx context.Context, _ []Package, versions []Target, names []Named) ([]Step, error) {
	if len(names) == 0 {
		return im.Resolve(ctx, InstallRequest{Install: versions, Remove: true})
	}

	e := &Ensurer{Tools: im.Tools, m: im.apt, apt: im.apt}
	tx := &transaction{Ensurer: e, action: Add, removes: true}
	for _, n := range names {
		specs, err := tx.aptVersion(ctx, Named{Name: strings.ToLower(n.Name), Version: n.Version}, nil)
		if err != nil {
			return nil, err
		}
		tx.specs = append(tx.specs, specs...)
	}
	return tx.simulate(ctx)
}

// Locate reads only the lists of this system.
func (im *AptImitation) Locate(ctx context.Context, wanted map[Target]bool) (all []Location, err error) {
	out, err := im.Read(ctx, "apt-get", "indextargets", "--format", "$(FILENAME)", "Created-By: Packages")
	for _, path := range slices.Compact(slices.Sorted(strings.Lines(out))) {
		readErr := readPackages(strings.TrimSpace(path), wanted, func(l Location, _ string) { all = append(all, l) })
		err = cmp.Or(err, readErr)
	}
	return all, err
}

func (im *AptImitation) Download(ctx context.Context, versions []Target, dir string) error {
	if _, err := im.Become(nil); err != nil { // an installed build of a version would hide the repository's
		return err
	}

	args := []string{"apt-get", "-q", "-o", "APT::Cmd::Pattern-Only=true", "download", "--"}
	for _, t := range versions {
		args = append(args, aptName(t)+"="+t.Version)
	}

	t := *im.Tools
	t.WorkDir = dir
	return t.Do(ctx, args...)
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
		targets = append(targets, ParseFields(stanza))
	}
	return &ImitatedLists{targets}, nil
}

// Files returns the paths of a list from url and of its Release files, by their names on the
// hosts. It reports false if apt has no such list.
func (all *ImitatedLists) Files(l AptList, url string) (map[string]string, bool) {
	i := slices.IndexFunc(all.targets, func(t aptTarget) bool { return t.isList(l, url) })
	if i < 0 {
		return nil, false
	}

	local := all.targets[i]
	onHost := aptTarget{"Filename": l.Name, "MetaKey": local["MetaKey"]}
	paths := map[string]string{l.Name: local["Filename"]}
	for _, release := range aptReleaseFiles {
		paths[onHost.prefix()+release] = local.prefix() + release
	}
	return paths, true
}
