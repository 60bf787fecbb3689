package pkgmanager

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
	"time"

	"fleet/node/lib/rmtree"
	"fleet/node/spec/exportspec"
	"fleet/node/spec/patchspec"
	"fleet/node/system/pkgtool"
)

// dnfSharer is the Sharer for dnf. It lets a host get its metadata from a peer instead of its
// repositories. The peer's files are copied into dir/repos, and command-line options point dnf there:
//
//	repos/ID               the current metadata, which replaces the URL of the repository ID
//	repos/ID-fleet-old-N   earlier metadata with a wanted version, as an additional repository
//
// Metadata is often unsigned, so it is untrusted input here, and package signatures are always checked.
//
// The "view" is the dnf that reads these copies. If s.Snapshot is set, they come from a frozen copy of
// the repositories instead of a peer.
type dnfSharer struct {
	*dnf
	manager      *rpm
	dir, product string
}

const (
	repomdPath = "/repodata/repomd.xml"
	oldRepo    = "-fleet-old-" // separates a repository's ID from the number of an earlier copy
)

// View returns the manager that reads the local copies.
func (s *dnfSharer) View() Manager {
	s.rebuildOptions()
	return s.manager
}

// rebuildOptions sets dnf's options from the directories in s.dir/repos. Call it again after
// adding or removing one.
func (s *dnfSharer) rebuildOptions() {
	// Disable the repositories that the snapshot omits, and those that failed verification.
	var options []string
	for _, id := range slices.Concat(s.idsSkippedBySnapshot(), s.leftOutIDs()) {
		options = append(options, "--setopt="+id+".enabled=0")
	}

	copies := s.copies()
	for _, dir := range copies {
		options = append(options, s.optionsForCopy(dir)...)
	}

	// Red Hat's plugin makes dnf fail if a copy lists a product certificate but lacks the file. It is
	// safe to disable, because it only records which products are installed.
	if !s.five && slices.ContainsFunc(copies, lacksProductID) {
		options = append(options, "--disableplugin=product-id")
	}

	s.Options = map[string][]string{"dnf": options, "dnf5": options}
	s.ids = nil // the options change which repositories are enabled
}

// optionsForCopy returns the options that make dnf read the metadata in dir.
func (s *dnfSharer) optionsForCopy(dir string) (options []string) {
	id := filepath.Base(dir)
	originalID, _, isEarlierCopy := strings.Cut(id, oldRepo)

	var settings []string
	if isEarlierCopy {
		// The host's configuration has no repository with this ID, so define one.
		options = append(options, "--repofrompath="+id+","+copyBase(dir))
		settings = s.inheritedSettings(originalID)
	} else {
		// Redirect the host's repository, and clear the other settings that can give it a URL.
		settings = []string{"baseurl=file://" + copyBase(dir), "metalink=", "mirrorlist="}
	}
	settings = append(settings, "gpgcheck=1")

	for _, setting := range settings {
		options = append(options, "--setopt="+id+"."+setting)
	}
	return options
}

// idsSkippedBySnapshot returns the host's repositories that the snapshot deliberately omits.
func (s *dnfSharer) idsSkippedBySnapshot() (ids []string) {
	config := pkgtool.ReadSections(s.Path("/etc/yum.repos.d/*.repo"))
	for sectionAndKey := range config {
		id := sectionAndKey[0] // repeats for each setting of a repository
		repo := exportspec.RPMRepository{Settings: pkgtool.Section(config, id, exportspec.RPMURLKeys)}
		if s.Snapshot.Skips(id, exportspec.WithoutUser(repo.URL())) && !slices.Contains(ids, id) {
			ids = append(ids, id)
		}
	}
	return ids
}

func (s *dnfSharer) ViewTools() *pkgtool.Tools { return s.Tools }

// inheritedSettings returns the settings that an earlier copy takes from its repository.
func (s *dnfSharer) inheritedSettings(id string) (settings []string) {
	values := pkgtool.Section(s.allSections(), id, exportspec.RepoOptions)

	// If dnf checks the signature of the current index, it must check that of an earlier one too.
	// The files do not show whether it does, because plugins and dnf5's overrides can also set
	// repo_gpgcheck. The cache does: dnf stores the signature only if it has checked it.
	for _, repomd := range s.cachedRepomdFiles(id) {
		if _, err := os.Stat(repomd + ".asc"); err == nil {
			values["repo_gpgcheck"] = "1"
		}
	}

	for _, key := range slices.Sorted(maps.Keys(values)) {
		settings = append(settings, key+"="+values[key])
	}
	return settings
}

// defaultReposDirs are those of dnf 4 and 5.
const defaultReposDirs = "/etc/yum.repos.d /etc/yum/repos.d /etc/distro.repos.d /usr/share/dnf5/repos.d"

// allSections reads dnf.conf, which can define repositories too, and the files in its reposdir.
// It returns the settings by section and key.
func (s *dnfSharer) allSections() map[[2]string]string {
	main := pkgtool.ReadSections(s.Path("/etc/dnf/dnf.conf"))
	dirs := exportspec.SplitURLs(cmp.Or(main[[2]string{"main", "reposdir"}], defaultReposDirs))

	all := map[[2]string]string{}
	for _, dir := range slices.Backward(dirs) { // the first definition wins
		maps.Copy(all, pkgtool.ReadSections(s.Path(dir+"/*.repo")))
	}
	maps.Copy(all, main)
	return all
}

// names maps the IDs of the enabled repositories to names that identify them across hosts. A name
// is "PLATFORM ID URL ", because the same ID and URL template mean another repository on another
// platform. Hosts ask a peer for an index file by appending its base name.
func (s *dnfSharer) names(ctx context.Context) (map[string]string, error) {
	packages, err := s.manager.Installed(ctx)
	if err != nil {
		return nil, err
	}
	if err := s.listRepos(ctx); err != nil {
		return nil, err
	}

	platform := patchspec.PlatformOf(s.product, patchspec.PackageLines(packages))
	config := pkgtool.ReadSections(s.Path("/etc/yum.repos.d/*.repo"))
	names := map[string]string{}
	for _, id := range s.ids {
		url := ""
		for _, key := range exportspec.RPMURLKeys {
			// Peers and snapshots of release 0.4.0 name a repository by only the first line.
			firstLine, _, _ := strings.Cut(config[[2]string{id, key}], "\n")
			url = cmp.Or(url, firstLine)
		}
		names[id] = fmt.Sprintf("%s %s %s ", platform, id, exportspec.WithoutUser(url))
	}
	return names, nil
}

// Refresh runs on the peer. It downloads the metadata, and returns the path of each file by the name
// under which other hosts ask for it.
func (s *dnfSharer) Refresh(ctx context.Context) (map[string]string, error) {
	if err := s.UpdateLists(ctx); err != nil {
		return nil, err
	}

	names, err := s.names(ctx)
	if err != nil {
		return map[string]string{}, err
	}

	paths := map[string]string{}
	for id, name := range names {
		for _, repomd := range s.cachedRepomdFiles(id) {
			for _, path := range pkgtool.MatchingFiles(filepath.Dir(repomd) + "/*") {
				paths[name+filepath.Base(path)] = path
			}
		}
	}
	return paths, nil
}

// Download runs on the peer. It stores the package "name.arch version" in dir.
func (s *dnfSharer) Download(ctx context.Context, pkg, dir string) error {
	t, err := patchspec.ParseTarget(pkg)
	if err != nil {
		return err
	}
	spec := nevras("", []patchspec.Target{t})[0]
	err = s.Do(ctx, s.command("-y", "download", "--destdir="+dir, spec)...)
	if pkgtool.FailedWith(err, "No such command") {
		return errors.New("dnf has no download command; install dnf-plugins-core on the peer")
	}
	return err
}

// ImportCurrent copies and verifies the current metadata of each repository, and returns when it was
// published. If a snapshot has unusable repositories, they are left out of the view. The result is
// then a LeftOutError, without dates.
func (s *dnfSharer) ImportCurrent(ctx context.Context, get IndexGetter) (map[string]time.Time, error) {
	// Start with no repository left out. This rebuilds dnf's options, which drops those of the previous import.
	if err := s.setLeftOut(nil); err != nil {
		return nil, err
	}
	names, err := s.names(ctx)
	if err != nil {
		return nil, err
	}

	dates, err := s.importAllRepos(ctx, get, names)
	if err != nil && s.Snapshot != nil {
		// One bad repository must not make a whole snapshot useless, so retry with each one alone.
		return nil, s.importUsableRepos(ctx, get, names)
	}
	return dates, err
}

// importAllRepos copies and verifies all repositories at once, and returns their dates by name.
func (s *dnfSharer) importAllRepos(ctx context.Context, get IndexGetter, names map[string]string) (map[string]time.Time, error) {
	dates := map[string]time.Time{}
	for id, name := range names {
		date, found, err := placeRepo(ctx, get, name, copyBase(s.dir+"/repos/"+id))
		if err != nil {
			return nil, err
		}
		if !found {
			return nil, notOnPeer(s.Tools, id)
		}
		dates[name] = date
	}
	return dates, s.verify(ctx)
}

// ImportOld makes versions installable that the repositories no longer list, by adding earlier
// metadata as further repositories. A failure in one repository does not stop the others.
func (s *dnfSharer) ImportOld(ctx context.Context, get IndexGetter, wanted map[patchspec.Target]bool) error {
	names, err := s.names(ctx)
	if err != nil {
		return err
	}

	var failures []error
	for id, name := range names {
		number := len(pkgtool.MatchingFiles(s.dir + "/repos/*")) // grows with each copy, so the name is new
		dir := fmt.Sprint(s.dir, "/repos/", id, oldRepo, number)
		usable, err := s.importOldRepo(ctx, get, name, dir, wanted)

		// Every directory is a repository of the view, so remove a copy that is useless or rejected.
		if !usable {
			failures = append(failures, err, rmtree.All(dir))
			s.rebuildOptions()
		}
	}
	return errors.Join(failures...)
}

// importOldRepo copies a repository's earlier metadata into dir. The copy is usable if it has a
// wanted version and dnf accepts it.
func (s *dnfSharer) importOldRepo(
	ctx context.Context, get IndexGetter, name, dir string, wanted map[patchspec.Target]bool,
) (usable bool, _ error) {
	_, found, err := placeRepo(ctx, get, name, copyBase(dir))
	if err != nil {
		return false, err
	}
	if !found {
		return false, nil
	}

	versions, err := locateRPMs(ctx, dir, copyBase(dir)+repomdPath, wanted)
	if err != nil {
		return false, err
	}
	if len(versions) == 0 {
		return false, nil
	}

	if err := s.verify(ctx); err != nil {
		return false, err
	}
	return true, nil
}

// Locate reads dnf's own copy of the metadata, which it has verified.
func (s *dnfSharer) Locate(ctx context.Context, wanted map[patchspec.Target]bool) (all []Location, err error) {
	for _, dir := range s.copies() {
		for _, repomd := range s.cachedRepomdFiles(filepath.Base(dir)) {
			some, err := locateRPMs(ctx, dir, repomd, wanted)
			if err != nil {
				return nil, err
			}
			all = append(all, some...)
		}
	}
	return all, nil
}

// Check verifies that the file contains the requested package, so that a peer cannot
// substitute another validly signed one, such as an older version.
func (s *dnfSharer) Check(ctx context.Context, l Location) error {
	out, err := s.Read(ctx, "rpm", "-qp", "--nomanifest", "--qf", rpmFormat, "--", l.Path)
	if err != nil {
		return err
	}
	packages, _, err := parseRPM(out)
	if err != nil || len(packages) != 1 || packages[0].Target != l.Target {
		return errors.New("the data was altered: the file contains another package")
	}
	return nil
}
