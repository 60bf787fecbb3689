package pkgmanager

// This file fills the local mirror from which a second apt, the verifier, reads a peer's indexes
// (aptverify.go). apt calls an index a list, and describes it with a "target". Each list has two targets:
// the host's own, which gives its name, and the mirrored one, which gives the verifier's paths.

import (
	"fmt"
	"maps"
	"net/url"
	"path/filepath"
	"slices"
	"strings"
)

// findCopy returns the verifier's target for one of the host's own.
func findCopy(own aptTarget, mirror []aptTarget) (aptTarget, error) {
	// apt names a list after its URL, with underscores for slashes. The mirror is in verify/mirror, so
	// host_debian_Packages becomes DIR_verify_mirror_host_debian_Packages.
	suffix := "_verify_mirror_" + strings.TrimPrefix(filepath.Base(own["Filename"]), "_")
	i := slices.IndexFunc(mirror, func(c aptTarget) bool { return strings.HasSuffix(c["Filename"], suffix) })
	if i < 0 {
		return nil, fmt.Errorf("the source at %s cannot be read from a peer or snapshot", own["Sourcesentry"])
	}
	return mirror[i], nil
}

// copyPath returns the path from which a verifier reads the list of its target.
func (t aptTarget) copyPath() (string, error) {
	return url.PathUnescape(strings.TrimPrefix(t["URI"], "copy:"))
}

// placeLists gets the peer's files for each of the host's own targets. It returns where the verifier
// will store them if it accepts them, by their names in the host's lists directory.
func (s *aptSharer) placeLists(get IndexGetter, own, mirror []aptTarget, age indexAge) (map[string]string, error) {
	paths := map[string]string{}
	for _, t := range own {
		mirrored, err := findCopy(t, mirror)
		if err != nil {
			return nil, err
		}

		found, err := placeList(get, t, mirrored)
		if err != nil {
			return nil, err
		}
		if !found && age == currentIndexes {
			return nil, notOnPeer(s.Tools, "at "+t["Sourcesentry"])
		}
		maps.Copy(paths, acceptedPaths(t, mirrored))
	}
	return paths, nil
}

var aptReleaseFiles = []string{"InRelease", "Release", "Release.gpg"}

// acceptedPaths returns where the verifier stores the files of one list if it accepts them, by their
// names in the host's lists directory.
func acceptedPaths(own, mirrored aptTarget) map[string]string {
	paths := map[string]string{}
	for _, release := range aptReleaseFiles {
		paths[filepath.Base(own.prefix()+release)] = mirrored.prefix() + release
	}
	paths[filepath.Base(own["Filename"])] = mirrored["Filename"]
	return paths
}

// placeList puts a list and its Release files into the mirror. It reports whether the peer has a Release.
func placeList(get IndexGetter, own, mirrored aptTarget) (found bool, err error) {
	listPath, err := mirrored.copyPath()
	if err != nil {
		return false, err
	}
	suiteDir := strings.TrimSuffix(listPath, mirrored["MetaKey"])

	for _, release := range aptReleaseFiles {
		name := filepath.Base(own.prefix() + release)
		ok, err := get(name, suiteDir+release)
		if err != nil {
			return false, err
		}
		found = found || ok
	}

	name := filepath.Base(own["Filename"])
	_, err = get(name, listPath) // leave it to apt to decide whether a missing list is an error
	return found, err
}
