package pkgmanager

import (
	"bufio"
	"cmp"
	"context"
	"errors"
	"fmt"
	"io"
	"net/mail"
	"net/url"
	"os"
	"path/filepath"
	"slices"
	"strconv"
	"strings"
	"time"

	"fleet/node/fleet"
	"fleet/node/lib/lazyregexp"
	"fleet/node/lib/rmtree"
	"fleet/node/spec/exportspec"
	"fleet/node/spec/patchspec"
	"fleet/node/system/pkgtool"
)

// aptSharer is the Sharer for apt. It lets a host get its package indexes from a peer instead of
// its repositories. The peer is not trusted, so apt itself verifies the files:
//
//  1. The host's sources files are rewritten into dir/verify/sources, with URIs that point into
//     the local directory dir/verify/mirror.
//  2. The peer's files are stored in that mirror.
//  3. A second aptSharer, the verifier, runs "apt-get update" on the rewritten sources, which
//     checks the signatures with the host's keys.
//  4. The lists that apt accepts are linked into dir/lists under their original names, so that
//     pins and filters apply as usual.
//
// The "view" is the apt that reads dir/lists. If s.Snapshot is set, the files come from a frozen copy
// of the repositories instead of a peer, and are verified in the same way.
type aptSharer struct {
	*apt
	dir string
}

// aptOld lists the versions that were taken from earlier indexes.
const aptOld = "/old/Packages"

var aptReleaseFiles = []string{"InRelease", "Release", "Release.gpg"}

// newAptSharer replaces the options of a, so that it keeps its lists and caches in dir.
func newAptSharer(a *apt, dir string) *aptSharer {
	s := &aptSharer{apt: a, dir: dir}
	s.resetOptions()
	return s
}

// resetOptions leaves apt with only the options that select the sharer's directory.
func (s *aptSharer) resetOptions() {
	options := []string{
		"-o", "Dir::State::lists=" + s.dir + "/lists",
		"-o", "Dir::Cache=" + s.dir,
		"-o", "Dir::Cache::archives=" + s.dir + "/archives",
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

// aptTarget is a stanza of "apt-get indextargets", which describes one index file that apt downloads:
//
//	Created-By: Packages
//	MetaKey: main/binary-amd64/Packages
//	Repo-URI: http://host/
//	Filename: /var/lib/apt/lists/host_dists_stable_main_binary-amd64_Packages
//	Sourcesentry: /etc/apt/sources.list:1
type aptTarget map[string]string

// prefix is the path of the target's Release files, without their names. For the Filename
// ".../host_dists_stable_main_binary-amd64_Packages" and the MetaKey "main/binary-amd64/Packages",
// it is ".../host_dists_stable_".
func (t aptTarget) prefix() string {
	return strings.TrimSuffix(t["Filename"], t.listName())
}

// listName is the target's MetaKey as apt spells it in file names.
func (t aptTarget) listName() string {
	name := t["MetaKey"]
	for _, special := range "_~=!@$&*" {
		name = strings.ReplaceAll(name, string(special), fmt.Sprintf("%%%02x", special))
	}
	return strings.ReplaceAll(name, "/", "_")
}

// isInstallationMedium reports whether a source is the disc that an installer leaves in sources.list.
// It never has updates, and no other machine can read it.
func isInstallationMedium(uri string) bool { return strings.HasPrefix(uri, "cdrom:") }

// leavesOut reports whether the view omits the source with a URI.
func (s *aptSharer) leavesOut(uri string) bool {
	return isInstallationMedium(uri) || s.Snapshot.Skips("", uri)
}

// configureAndListTargets lists the package lists of the sources. It configures apt to download nothing
// else, to store them uncompressed, to insist on signatures and to run no update hooks.
func (s *aptSharer) configureAndListTargets(ctx context.Context) (lists []aptTarget, err error) {
	err = errors.Join(os.MkdirAll(s.dir+"/lists/partial", 0o755), os.MkdirAll(s.dir+"/archives/partial", 0o755))
	if err != nil {
		return nil, err
	}
	out, err := s.Read(ctx, "apt-get", "indextargets", "--no-release-info")
	if err != nil {
		return nil, err
	}

	config := `#clear APT::Update;
Acquire { GzipIndexes false; IndexTargets::deb::Packages::KeepCompressed false; AllowInsecureRepositories false; AllowWeakRepositories false; };
`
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
	for _, path := range pkgtool.MatchingFiles(s.dir + "/lists/*_*") {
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

var (
	// aptScheme matches the scheme and credentials of a source's URI, such as "tor+https://user@"
	// or "file:/". It captures the separator or the "URIs:" before them.
	aptScheme = lazyregexp.New(`(?m)([\s\]"]|^(?i:URIs):)(?:[a-z]+\+)?(?:[a-z0-9]+:/{2,}|(?:file|copy):/)(?:[^\s/]*@)?`)

	// aptInsecure matches the options that localSources disables, in both formats of sources files.
	aptInsecure = lazyregexp.New(`(?i)\b(?:trusted|allow-insecure|allow-weak|allow-downgrade-to-insecure|by-hash)\s*[=:]`)
)

// localSources points the entries of a sources file into a directory, and disables the
// options that would accept an unsigned index by renaming them:
//
//	before: deb [trusted=yes] https://user@host/debian stable main
//	after:  deb [ignored-trusted=yes] copy:DIR/host/debian stable main
func localSources(text, dir string) string {
	text = aptScheme.ReplaceAllString(text, "${1}copy:"+dir+"/")
	return aptInsecure.ReplaceAllString(text, "ignored-$0")
}

// withoutSkipped returns the entries of a sources file, except those that the view leaves out.
func (s *aptSharer) withoutSkipped(file string) string {
	skipped := func(entry string) bool {
		entry = commentLine.ReplaceAllString(entry+"\n", "")
		for word := range strings.FieldsSeq(entry) {
			uri := strings.Replace(exportspec.WithoutUser(word), "file:///", "file:/", 1)
			if s.leavesOut(uri) {
				return true
			}
		}
		return false
	}

	separator := entrySeparator(file)
	entries := strings.Split(string(pkgtool.ReadSmall(file)), separator)
	return strings.Join(slices.DeleteFunc(entries, skipped), separator)
}

// verifier returns an apt whose sources are local copies of those of some targets.
func (s *aptSharer) verifier(targets []aptTarget) (*aptSharer, error) {
	t := *s.Tools
	v := newAptSharer(&apt{Tools: &t}, s.dir+"/verify")
	v.addOptions(
		"-o", "Dir::Etc::sourcelist=/dev/null",
		"-o", "Dir::Etc::sourceparts="+v.dir+"/sources",
		"-o", "Acquire::By-Hash=no",
		"-o", "Dir::Cache::pkgcache=",
		"-o", "Dir::Cache::srcpkgcache=",
	)

	err := errors.Join(rmtree.All(v.dir), os.MkdirAll(v.dir+"/sources", 0o755))
	for _, target := range targets {
		file, _, _ := strings.Cut(target["Sourcesentry"], ":")
		// Name the copy after a digest of the original's path. The extension tells apt the format.
		name := v.dir + "/sources/" + fleet.Sum([]byte(file)).String() + filepath.Ext(file)
		sources := localSources(s.withoutSkipped(file), v.dir+"/mirror")
		err = errors.Join(err, os.WriteFile(name, []byte(sources), 0o600))
	}
	return v, err
}

// indexAge distinguishes a peer's current indexes from earlier ones that it has kept.
type indexAge int

const (
	currentIndexes indexAge = iota
	oldIndexes              // they may have expired, and may lack sources that were added since
)

// verify has apt verify a peer's index files, and calls keep for each accepted file with its
// name in the host's lists directory.
func (s *aptSharer) verify(ctx context.Context, get IndexGetter, age indexAge, keep func(name, path string) error) error {
	// Each list is known by two targets: the host's own, which has the name to keep it under, and the
	// verifier's copy, which has the paths that its apt reads and writes.
	own, err := s.configureAndListTargets(ctx)
	if err != nil {
		return err
	}
	v, err := s.verifier(own)
	if err != nil {
		return err
	}
	defer rmtree.All(v.dir) //nolint:errcheck // the next refresh removes it
	copies, err := v.configureAndListTargets(ctx)
	if err != nil {
		return err
	}

	paths, err := s.placeLists(get, own, copies, age)
	if err != nil {
		return err
	}

	// Continue after a failed update, because the lists that apt did accept are kept.
	failures := v.updateFromCopies(ctx, age)
	if err := s.checkSuites(ctx, copies); err != nil {
		return errors.Join(failures, err)
	}

	// apt moves a file to its final path only after verifying it.
	for name, path := range paths {
		if _, err := os.Stat(path); err == nil {
			failures = errors.Join(failures, keep(name, path))
		}
	}
	return failures
}

// updateFromCopies has a verifier's apt read the peer's files, which checks their signatures.
func (s *aptSharer) updateFromCopies(ctx context.Context, age indexAge) error {
	if age == oldIndexes {
		s.addOptions("-o", "Acquire::Check-Valid-Until=false")
	} else if s.Snapshot != nil {
		s.ignoreExpirySinceSnapshot()
	}

	if err := s.update(ctx); err != nil {
		reason := strings.ReplaceAll(err.Error(), "copy:"+s.dir+"/mirror/", "")
		return fmt.Errorf("its indexes failed verification: %s", reason)
	}
	return nil
}

// ignoreExpirySinceSnapshot keeps apt from comparing the expiry of indexes with the current time. Those
// of a snapshot need only have been valid when it was created, which checkAge verifies.
func (s *aptSharer) ignoreExpirySinceSnapshot() {
	const twentyYears = 20 * 365 * 24 * 60 * 60
	s.addOptions("-o", fmt.Sprint("Acquire::Min-ValidTime=", twentyYears))
}

// findCopy returns the verifier's target for one of the host's own.
func findCopy(own aptTarget, copies []aptTarget) (aptTarget, error) {
	// apt names a list after its URL, so the copy's name ends with the original's.
	suffix := "_verify_mirror_" + strings.TrimPrefix(filepath.Base(own["Filename"]), "_")
	i := slices.IndexFunc(copies, func(c aptTarget) bool { return strings.HasSuffix(c["Filename"], suffix) })
	if i < 0 {
		return nil, fmt.Errorf("the source at %s cannot be read from a peer or snapshot", own["Sourcesentry"])
	}
	return copies[i], nil
}

// copyPath returns the path from which a verifier reads the list of its target.
func (t aptTarget) copyPath() (string, error) {
	return url.PathUnescape(strings.TrimPrefix(t["URI"], "copy:"))
}

// placeLists gets the peer's files for each of the host's own targets. It returns where the verifier
// will store them if it accepts them, by their names in the host's lists directory.
func (s *aptSharer) placeLists(get IndexGetter, own, copies []aptTarget, age indexAge) (map[string]string, error) {
	paths := map[string]string{}
	for _, t := range own {
		local, err := findCopy(t, copies)
		if err != nil {
			return nil, err
		}

		found, err := placeList(get, t, local, paths)
		if err != nil {
			return nil, err
		}
		if !found && age == currentIndexes {
			return nil, notOnPeer(s.Tools, "at "+t["Sourcesentry"])
		}
	}
	return paths, nil
}

// placeList puts the files of a target where its local copy reads them, and adds to paths
// where apt will store them. It reports whether the peer has the target's Release.
func placeList(get IndexGetter, own, local aptTarget, paths map[string]string) (found bool, err error) {
	listPath, err := local.copyPath()
	if err != nil {
		return false, err
	}
	suiteDir := strings.TrimSuffix(listPath, local["MetaKey"])

	for _, release := range aptReleaseFiles {
		name := filepath.Base(own.prefix() + release)
		ok, err := get(name, suiteDir+release)
		if err != nil {
			return false, err
		}
		found = found || ok
		paths[name] = local.prefix() + release
	}

	name := filepath.Base(own["Filename"])
	paths[name] = local["Filename"]
	_, err = get(name, listPath) // leave it to apt to decide whether a missing list is an error
	return found, err
}

func (s *aptSharer) ImportCurrent(ctx context.Context, get IndexGetter) (map[string]time.Time, error) {
	s.resetOptions() // drops the old versions of the previous import
	dates := map[string]time.Time{}
	err := s.verify(ctx, get, currentIndexes, func(name, path string) error {
		// SUITE_Release and SUITE_InRelease both give the date of "SUITE_".
		if suite, ok := strings.CutSuffix(name, "Release"); ok {
			dates[strings.TrimSuffix(suite, "In")] = releaseDate(string(pkgtool.ReadSmall(path)))
		}
		return pkgtool.Link(path, s.dir+"/lists/"+name)
	})

	// One bad list must not make a whole snapshot useless, so retry with the lists that do verify.
	if err != nil && s.Snapshot != nil {
		return nil, s.importUsableLists(ctx, get, err)
	}
	return dates, err
}

// releaseFields returns the fields in the signed part of a Release file.
func releaseFields(text string) map[string]string { return pkgtool.ParseFields(signedText(text)) }

// signedText returns the signed part of a Release file. An InRelease file looks like this:
//
//	-----BEGIN PGP SIGNED MESSAGE-----
//	Hash: SHA512
//
//	Date: Sat, 10 Jun 2023 08:53:33 UTC
//	-----BEGIN PGP SIGNATURE-----
//
// Both BEGIN lines can be followed by headers, such as Hash. They look like fields but are not
// signed, so a peer could add a forged Date to them.
func signedText(text string) string {
	text, _, _ = strings.Cut(text, "\n-----BEGIN PGP SIGNATURE")

	// The headers of the message's own armor end at a blank line. The signature covers neither
	// the white space in that line, nor a "- " before any later one.
	inHeaders := strings.Contains(text, "-----BEGIN PGP SIGNED MESSAGE")
	var signed strings.Builder
	for line := range strings.Lines(text) {
		if inHeaders {
			inHeaders = strings.TrimSpace(line) != ""
			continue
		}
		signed.WriteString(strings.TrimPrefix(line, "- "))
	}
	return signed.String()
}

// releaseDate reads the date in the signed part of a Release file; it is zero if there is none.
func releaseDate(text string) time.Time {
	date, _ := mail.ParseDate(releaseFields(text)["Date"]) //nolint:errcheck // zero is older than any known date
	return date
}

// ImportOld makes versions installable that the repositories no longer list. It verifies earlier
// indexes, and appends the stanzas of the wanted versions to aptOld.
func (s *aptSharer) ImportOld(ctx context.Context, get IndexGetter, wanted map[patchspec.Target]bool) error {
	list := pkgtool.ReadSmall(s.dir + aptOld)
	err := s.verify(ctx, get, oldIndexes, func(name, path string) error {
		if !strings.HasSuffix(name, "_Packages") {
			return nil
		}
		return readPackages(path, wanted, func(_ Location, stanza string) { list = append(list, stanza+"\n"...) })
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
		readErr := readPackages(path, wanted, func(l Location, _ string) {
			l.Path = s.dir + "/archives/" + l.Path
			all = append(all, l)
		})
		err = cmp.Or(err, readErr)
	}
	return all, err
}

// Check is a no-op for apt, because the package's digest comes from a signed index.
func (*aptSharer) Check(context.Context, Location) error { return nil }

// MissingPackageKey returns "", because debs are not signed.
func (*aptSharer) MissingPackageKey(context.Context, string) string { return "" }

func readPackages(path string, wanted map[patchspec.Target]bool, each func(l Location, stanza string)) error {
	if len(wanted) == 0 {
		return nil
	}
	file, err := os.Open(path)
	if err != nil {
		return err
	}
	return errors.Join(parsePackages(file, wanted, each), file.Close())
}

// parsePackages finds versions in a Packages file. The paths are apt's names for the files.
func parsePackages(r io.Reader, wanted map[patchspec.Target]bool, each func(l Location, stanza string)) error {
	// The extra blank line ends the last stanza.
	lines := bufio.NewScanner(io.MultiReader(r, strings.NewReader("\n\n")))
	lines.Buffer(nil, maxElement)

	var stanza []byte
	for lines.Scan() {
		if len(lines.Bytes()) > 0 {
			stanza = append(stanza, lines.Bytes()...)
			stanza = append(stanza, '\n')
			if len(stanza) > maxElement {
				return bufio.ErrTooLong
			}
			continue
		}

		v := pkgtool.ParseFields(string(stanza))
		t := patchspec.Target{Name: v["Package"], Arch: v["Architecture"], Version: v["Version"]}
		if wanted[t] {
			size, sizeErr := strconv.ParseInt(v["Size"], 10, 64)
			_, nameErr := patchspec.ParseTarget(t.Line()) // it becomes a file name
			if sizeErr != nil || nameErr != nil {
				return errUnparsableOutput("a package list", string(stanza))
			}
			digest := cmp.Or(v["SHA256"], v["SHA512"]) // apt accepts no others
			each(newLocation(t, digest, size, debFile(t)), string(stanza))
		}
		stanza = stanza[:0]
	}
	return lines.Err()
}
