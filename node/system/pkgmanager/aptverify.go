package pkgmanager

// This file verifies apt indexes that come from an untrusted peer, or from a snapshot (a frozen copy
// of the repositories). It presents them to apt as a local mirror, below the sharer's directory:
//
//  1. The host's sources files are rewritten into verify/sources, with URIs that point into the
//     directory verify/mirror.
//  2. The peer's files are stored in that mirror.
//  3. A second aptSharer, the verifier, runs "apt-get update" on the rewritten sources, which
//     checks the signatures with the host's keys.
//  4. The lists that apt accepts are passed to the caller, for the "view": the apt that the host
//     then uses to scan and install.
//
// A "target" is apt's term for one index file. An aptTarget has its fields from "apt-get indextargets".

import (
	"context"
	"errors"
	"fmt"
	"net/url"
	"os"
	"path/filepath"
	"slices"
	"strings"

	"fleet/node/fleet"
	"fleet/node/lib/lazyregexp"
	"fleet/node/lib/rmtree"
	"fleet/node/spec/exportspec"
	"fleet/node/system/pkgtool"
)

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

// verifier returns an apt whose sources are local copies of those of some targets.
func (s *aptSharer) verifier(targets []aptTarget) (*aptSharer, error) {
	tools := *s.Tools // a copy, because the verifier has its own options
	v := newAptSharer(&apt{Tools: &tools}, s.dir+"/verify")

	// Read only the rewritten sources, request files by name, and build no binary caches.
	v.addOptions(
		"-o", "Dir::Etc::sourcelist=/dev/null",
		"-o", "Dir::Etc::sourceparts="+v.dir+"/sources",
		"-o", "Acquire::By-Hash=no",
		"-o", "Dir::Cache::pkgcache=",
		"-o", "Dir::Cache::srcpkgcache=",
	)

	err := errors.Join(rmtree.All(v.dir), os.MkdirAll(v.dir+"/sources", 0o755))
	for _, target := range targets {
		file, _, _ := strings.Cut(target["Sourcesentry"], ":") // FILE:LINE

		// Name the copy after a digest of the original's path. The extension tells apt the format.
		name := v.dir + "/sources/" + fleet.Sum([]byte(file)).String() + filepath.Ext(file)
		sources := localSources(s.withoutSkipped(file), v.dir+"/mirror")
		err = errors.Join(err, os.WriteFile(name, []byte(sources), 0o600))
	}
	return v, err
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
	separator := entrySeparator(file)
	entries := strings.Split(string(pkgtool.ReadSmall(file)), separator)
	kept := slices.DeleteFunc(entries, s.leavesOutEntry)
	return strings.Join(kept, separator)
}

// leavesOutEntry reports whether an entry of a sources file has a URI that the view omits. It tests
// every word, because the position of the URI depends on the file's format.
func (s *aptSharer) leavesOutEntry(entry string) bool {
	entry = commentLine.ReplaceAllString(entry+"\n", "")
	for word := range strings.FieldsSeq(entry) {
		uri := strings.Replace(exportspec.WithoutUser(word), "file:///", "file:/", 1)
		if s.leavesOut(uri) {
			return true
		}
	}
	return false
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

var aptReleaseFiles = []string{"InRelease", "Release", "Release.gpg"}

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
