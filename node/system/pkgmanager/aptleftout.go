package pkgmanager

import (
	"cmp"
	"context"
	"errors"
	"os"

	"fleet/node/lib/lazyregexp"
	"fleet/node/lib/rmtree"
	"fleet/node/system/pkgtool"
)

// A host can patch from a snapshot, which is a frozen copy of its repositories. The snapshot's package
// lists are first checked by the "verifier", a second apt whose sources point to local copies of them.
// Those that pass are linked into the "view", the directory of lists from which the host installs.
//
// A suite such as bookworm-security has one list for each component and architecture, and a signed
// Release file with their digests. apt calls each list an index target, and aptTarget has its fields
// from "apt-get indextargets".
//
// apt discards a whole suite if one of its lists is missing, so a host that enables one more component
// than the snapshot has would lose all of its security fixes. This file is the fallback after such a
// failure: apt verifies only the Release files, and each list is then compared with its digest there.

// importUsableLists fills the view with the lists that pass verification, and returns a LeftOutError
// for the others. failure is why they could not all be imported at once.
func (s *aptSharer) importUsableLists(ctx context.Context, get IndexGetter, failure error) error {
	if err := rmtree.All(s.dir + "/lists"); err != nil {
		return err
	}

	hostTargets, err := s.configureAndListTargets(ctx)
	if err != nil {
		return err
	}
	verifier, err := s.verifier(hostTargets)
	if err != nil {
		return err
	}
	defer rmtree.All(verifier.dir) //nolint:errcheck // the next refresh removes it
	verifierTargets, err := verifier.configureAndListTargets(ctx)
	if err != nil {
		return err
	}

	leftOut := new(LeftOutError)
	lists, err := s.placeCarriedLists(get, hostTargets, verifierTargets, leftOut)
	if err != nil {
		return err
	}

	// With the Packages targets disabled, apt verifies the Release files without their lists. One bad
	// suite fails the update, but apt still stores the others, so the error is only kept for messages.
	verifier.ignoreExpirySinceSnapshot()
	verifier.addOptions("-o", "Acquire::IndexTargets::deb::Packages::DefaultEnabled=false")
	updateErr := verifier.update(ctx)
	if ctx.Err() != nil {
		return context.Cause(ctx)
	}

	for _, list := range lists {
		if err := s.importList(ctx, list, cmp.Or(updateErr, failure)); err != nil {
			leftOut.add(err)
		}
	}

	// If no single list explains the original failure, report that failure itself.
	if leftOut.isEmpty() {
		leftOut.add(failure)
	}
	return leftOut
}

// copiedList is one of the host's targets, and the verifier's target for the snapshot's copy of it.
type copiedList struct{ own, local aptTarget }

// placeCarriedLists copies the snapshot's files for each of the host's targets to where the verifier
// reads them. It adds a target to leftOut instead if the snapshot lacks its suite.
func (s *aptSharer) placeCarriedLists(get IndexGetter, hostTargets, verifierTargets []aptTarget,
	leftOut *LeftOutError) (lists []copiedList, _ error) {
	for _, t := range hostTargets {
		local, err := findCopy(t, verifierTargets)
		if err != nil {
			leftOut.add(err)
			continue
		}

		found, err := placeList(get, t, local)
		if err != nil {
			return nil, err
		}
		if !found {
			leftOut.add(notInSnapshotError{t.suiteName()})
			continue
		}
		lists = append(lists, copiedList{own: t, local: local})
	}
	return lists, nil
}

// importList links a list and its Release files into the view, or returns why it is left out.
func (s *aptSharer) importList(ctx context.Context, list copiedList, updateErr error) error {
	release := readRelease(list.local.prefix())
	if release == "" { // apt stores only those that it has verified
		return errUnverified(list.own.suiteName(), causeFor(list.local, updateErr))
	}
	if err := s.checkSuites(ctx, []aptTarget{list.local}); err != nil {
		return errUnverified(list.own.suiteName(), err)
	}

	path, err := list.local.copyPath()
	if err != nil {
		return err
	}
	nameInRelease := list.own["MetaKey"] // such as main/binary-amd64/Packages
	digest, size := listedFile(release, nameInRelease)
	if _, err := os.Stat(path); err != nil {
		if size == "0" || list.own["Architecture"] == "all" {
			return nil // apt does not download an empty list, and that for "all" is optional
		}
		return notInSnapshotError{list.own["Description"]}
	}

	matches, err := Checksum(digest).Matches(path)
	if err != nil {
		return errUnverified(list.own["Description"], err)
	}
	if !matches {
		return errUnverified(list.own["Description"], errors.New("the list does not match its Release file"))
	}
	return list.linkIntoView(path)
}

// linkIntoView links the verified list at path, and its Release files, to where the host's apt reads
// them. apt stores all files of a suite under one prefix, as in lists/host_dists_stable_InRelease.
func (list copiedList) linkIntoView(path string) error {
	for _, name := range aptReleaseFiles {
		verified := list.local.prefix() + name
		if _, err := os.Stat(verified); err != nil {
			continue // apt stores either InRelease, or Release and its signature
		}
		if err := pkgtool.Link(verified, list.own.prefix()+name); err != nil {
			return err
		}
	}
	return pkgtool.Link(path, list.own["Filename"])
}

// strongDigestLine matches a file's line in the SHA256 or SHA512 field of a Release file. It captures
// the digest, the size and the name.
var strongDigestLine = lazyregexp.New(`(?m)^\s+([0-9a-f]{64}|[0-9a-f]{128})\s+(\d+)\s+(\S+)`)

// listedFile returns what the signed part of a Release file states about a file. Both are empty if it
// lists no strong digest.
func listedFile(release, name string) (digest, size string) {
	for _, match := range strongDigestLine.FindAllStringSubmatch(signedText(release), -1) {
		if match[3] == name {
			return match[1], match[2]
		}
	}
	return "", ""
}
