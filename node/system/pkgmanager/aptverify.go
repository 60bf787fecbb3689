package pkgmanager

// This file verifies apt indexes that come from an untrusted peer, or from a snapshot (a frozen copy
// of the repositories). It presents them to apt as a local mirror, below the sharer's directory:
//
//  1. The host's sources files are rewritten into verify/sources, with URIs that point into the
//     directory verify/mirror.
//  2. The peer's files are stored in that mirror.
//  3. An aptVerifier runs "apt-get update" on the rewritten sources, which
//     checks the signatures with the host's keys.
//  4. The lists that apt accepts are passed to the caller, for the "view": the apt that the host
//     then uses to scan and install.
//
// A "target" is apt's term for one index file. An aptTarget has its fields from "apt-get indextargets".

import (
	"context"
	"errors"
	"fmt"
	"os"
	"path/filepath"
	"strings"

	"fleet/node/fleet"
	"fleet/node/lib/rmtree"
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
	// mirrored one, which has the paths that its apt reads and writes.
	own, err := s.configureAndListTargets(ctx)
	if err != nil {
		return err
	}
	v, err := s.verifier(own)
	if err != nil {
		return err
	}
	defer rmtree.All(v.dir) //nolint:errcheck // the next refresh removes it
	mirrored, err := v.configureAndListTargets(ctx)
	if err != nil {
		return err
	}

	paths, err := s.placeLists(get, own, mirrored, age)
	if err != nil {
		return err
	}

	// Continue after a failed update, because the lists that apt did accept are kept.
	failures := v.updateFromMirror(ctx, age)
	if err := s.checkSuites(ctx, mirrored); err != nil {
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

// An aptVerifier is a second apt, which reads only from the mirror.
type aptVerifier struct{ *aptSharer }

// verifier returns an aptVerifier for the sources of some targets.
func (s *aptSharer) verifier(targets []aptTarget) (aptVerifier, error) {
	tools := *s.Tools // a copy, because the verifier has its own options
	v := aptVerifier{newAptSharer(&apt{Tools: &tools}, s.dir+"/verify")}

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

// updateFromMirror has apt read the peer's files, which checks their signatures.
func (v aptVerifier) updateFromMirror(ctx context.Context, age indexAge) error {
	if age == oldIndexes {
		// Old indexes are used to find superseded versions, so they may have expired.
		v.addOptions("-o", "Acquire::Check-Valid-Until=false")
	} else if v.Snapshot != nil {
		v.ignoreExpirySinceSnapshot()
	}

	if err := v.update(ctx); err != nil {
		reason := strings.ReplaceAll(err.Error(), "copy:"+v.dir+"/mirror/", "")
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
