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
	"time"

	"fleet/node/spec/exportspec"
	"fleet/node/spec/patchspec"
	"fleet/node/system/pkgtool"
)

// aptSharer is the Sharer for apt. It lets a host get its package indexes from a peer instead of
// its repositories. The peer is not trusted, so apt itself verifies the files (aptverify.go). Those
// that it accepts are linked into dir/lists under their original names, so that pins and filters
// apply as usual.
//
// The "view" is the apt that reads dir/lists. If s.Snapshot is set, the files come from a frozen copy
// of the repositories instead of a peer, and are verified in the same way.
type aptSharer struct {
	*apt
	dir string
}

// aptOld is a package list below the sharer's directory, with the versions that ImportOld has added.
const aptOld = "/old/Packages"

// newAptSharer replaces the options of a, so that it keeps its lists and caches in dir.
func newAptSharer(a *apt, dir string) *aptSharer {
	s := &aptSharer{apt: a, dir: dir}
	a.archives = dir + "/archives"
	s.resetOptions()
	return s
}

// resetOptions leaves apt with only the options that select the sharer's directory.
func (s *aptSharer) resetOptions() {
	options := []string{
		"-o", "Dir::State::lists=" + s.dir + "/lists",
		"-o", "Dir::Cache=" + s.dir,
		"-o", "Dir::Cache::archives=" + s.archives,
	}
	s.Options = map[string][]string{"apt-get": options, "apt-cache": options}
}

// includeOldVersions has apt read aptOld as an additional package list, if it exists.
func (s *aptSharer) includeOldVersions() {
	if _, err := os.Stat(s.dir + aptOld); err == nil {
		s.addOptions("-o", "APT::Sources::With::fleet="+s.dir+aptOld)
	}
}

func (s *aptSharer) View() Manager {
	s.includeOldVersions()
	return s.apt
}

func (s *aptSharer) ViewTools() *pkgtool.Tools { return s.Tools }

func (s *aptSharer) addOptions(options ...string) {
	for program, have := range s.Options {
		s.Options[program] = slices.Concat(have, options)
	}
}

// isInstallationMedium reports whether a source is the disc that an installer leaves in sources.list.
// It never has updates, and no other machine can read it.
func isInstallationMedium(uri string) bool { return strings.HasPrefix(uri, "cdrom:") }

// leavesOut reports whether the view omits the source with a URI.
func (s *aptSharer) leavesOut(uri string) bool {
	return isInstallationMedium(uri) || s.Snapshot.Skips("", uri)
}

// aptSharerConfig removes the host's update hooks, keeps the lists uncompressed, and requires
// repositories to be signed.
const aptSharerConfig = `#clear APT::Update;
Acquire { GzipIndexes false; IndexTargets::deb::Packages::KeepCompressed false; AllowInsecureRepositories false; AllowWeakRepositories false; };
`

// configureAndListTargets returns the package lists of the sources. It also prepares the sharer's
// directory for update, with an apt.conf that disables all other indexes, such as translations.
func (s *aptSharer) configureAndListTargets(ctx context.Context) (lists []aptTarget, err error) {
	err = errors.Join(os.MkdirAll(s.dir+"/lists/partial", 0o755), os.MkdirAll(s.dir+"/archives/partial", 0o755))
	if err != nil {
		return nil, err
	}
	out, err := s.Read(ctx, "apt-get", "indextargets", "--no-release-info")
	if err != nil {
		return nil, err
	}

	config := aptSharerConfig
	for stanza := range strings.SplitSeq(out, "\n\n") {
		switch t := pkgtool.ParseFields(stanza); t["Created-By"] {
		case "": // the empty text after the last stanza
		case "Packages":
			if !s.leavesOut(exportspec.WithoutUser(t["Repo-URI"])) {
				lists = append(lists, t)
			}
		default:
			config += fmt.Sprintf("Acquire::IndexTargets::%s::%s::DefaultEnabled false;\n", t["Target-Of"], t["Created-By"])
		}
	}
	return lists, os.WriteFile(s.dir+"/apt.conf", []byte(config), 0o644)
}

// update runs "apt-get update" with the apt.conf that configureAndListTargets wrote.
func (s *aptSharer) update(ctx context.Context) error {
	s.addOptions("-c", s.dir+"/apt.conf")
	return s.UpdateLists(ctx)
}

func (s *aptSharer) Refresh(ctx context.Context) (map[string]string, error) {
	if _, err := s.configureAndListTargets(ctx); err != nil {
		return nil, err
	}
	err := s.update(ctx)

	// apt rejects a repository that "changed its 'Suite' value", for example. Its usual fix would
	// update only the host's own lists.
	if pkgtool.FailedWith(err, "changed its '") {
		return nil, fmt.Errorf("to accept this change, remove %s: %w", SharedIndexes, errors.Unwrap(err))
	}
	if err != nil {
		return nil, err
	}

	paths := map[string]string{}
	for _, path := range pkgtool.MatchingFiles(s.dir + "/lists/*_*") { // omits "lock" and "partial"
		paths[filepath.Base(path)] = path
	}
	return paths, nil
}

func (s *aptSharer) Download(ctx context.Context, pkg, dir string) error {
	t, err := patchspec.ParseTarget(pkg)
	if err != nil {
		return err
	}
	s.WorkDir = dir
	return s.Do(ctx, "apt-get", "-q", "-o", "APT::Cmd::Pattern-Only=true", "download", "--", aptName(t)+"="+t.Version)
}

func (s *aptSharer) ImportCurrent(ctx context.Context, get IndexGetter) (map[string]time.Time, error) {
	s.resetOptions() // drops the old versions of the previous import
	dates := map[string]time.Time{}
	err := s.verify(ctx, get, currentIndexes, func(name, path string) error {
		// SUITE_Release and SUITE_InRelease both give the date of "SUITE_".
		if suite, ok := strings.CutSuffix(name, "Release"); ok {
			release := string(pkgtool.ReadSmall(path))
			suite = strings.TrimSuffix(suite, "In")
			dates[suite] = releaseDate(release)
		}
		return pkgtool.Link(path, s.dir+"/lists/"+name)
	})

	// One bad list must not make a whole snapshot useless, so retry with the lists that do verify.
	if err != nil && s.Snapshot != nil {
		return nil, s.importUsableLists(ctx, get, err)
	}
	return dates, err
}

// ImportOld makes versions installable that the repositories no longer list. It verifies earlier
// indexes, and appends the stanzas of the wanted versions to aptOld.
func (s *aptSharer) ImportOld(ctx context.Context, get IndexGetter, wanted map[patchspec.Target]bool) error {
	list := pkgtool.ReadSmall(s.dir + aptOld)
	err := s.verify(ctx, get, oldIndexes, func(name, path string) error {
		if !strings.HasSuffix(name, "_Packages") {
			return nil
		}
		appendStanza := func(_ Location, stanza string) { list = append(list, stanza+"\n"...) }
		return readPackages(path, wanted, appendStanza)
	})

	// Keep the versions from the accepted lists, even if apt rejected others.
	mkdirErr := os.MkdirAll(filepath.Dir(s.dir+aptOld), 0o755)
	writeErr := os.WriteFile(s.dir+aptOld, list, 0o644)
	s.includeOldVersions()
	return errors.Join(err, mkdirErr, writeErr)
}

// Locate returns paths in apt's archive. apt compares only the size of what it finds there,
// so nothing may be stored at them before its digest is checked.
func (s *aptSharer) Locate(_ context.Context, wanted map[patchspec.Target]bool) (all []Location, err error) {
	lists := slices.Concat(pkgtool.MatchingFiles(s.dir+"/lists/*_Packages"), pkgtool.MatchingFiles(s.dir+aptOld))
	for _, path := range lists {
		readErr := readPackages(path, wanted, func(l Location, stanza string) {
			l.Path = s.dir + "/archives/" + debFileOf(pkgtool.ParseFields(stanza))
			all = append(all, l)
		})
		err = cmp.Or(err, readErr) // keep the first error, and still search the other lists
	}
	return all, err
}

// Check is a no-op for apt, because the package's digest comes from a signed index.
func (*aptSharer) Check(context.Context, Location) error { return nil }

// MissingPackageKey returns "", because debs are not signed.
func (*aptSharer) MissingPackageKey(context.Context, string) string { return "" }
