package patch

// When a worker exits, this file frees most of the space of the view, the directory with what a host
// has received from peers or a snapshot (via.go). For Debian 12, that leaves 50 of 172 MiB.
//
// The verified indexes stay, because a run that resumes after a reboot scans without a refresh. The
// caches of the host's own package manager, which an undo reads, and the files that the host serves as
// a peer are in other directories.

import (
	"io/fs"
	"os"
	"path/filepath"
	"slices"

	"fleet/node/system/digestfile"
	"fleet/node/system/pkgmanager"
	"fleet/node/system/pkgtool"
)

// shrinkView removes what the next worker can do without. Errors are ignored, because they only cost
// space until the next refresh, which removes the whole view.
func (v *viaPeers) shrinkView() {
	view := v.w.tools.Path(pkgmanager.PeerView)
	for _, path := range v.disposableFiles(view) {
		_ = os.Remove(path) //nolint:errcheck // see above
	}
	for _, list := range pkgtool.MatchingFiles(view + "/lists/*_Packages") {
		_ = v.storeOnce(list) //nolint:errcheck // see above
	}
}

// disposableFiles returns the packages in the view, and the binary caches that apt builds again.
func (v *viaPeers) disposableFiles(view string) []string {
	paths := pkgtool.MatchingFiles(view + "/*pkgcache.bin")
	for _, received := range v.stored { // metadata can give a package any file name
		paths = append(paths, received...)
	}

	// A worker that was killed has left its packages behind.
	_ = filepath.WalkDir(view, func(path string, d fs.DirEntry, err error) error { //nolint:errcheck // the function returns none
		if err == nil && !d.IsDir() && slices.Contains([]string{".deb", ".rpm"}, filepath.Ext(path)) {
			paths = append(paths, path)
		}
		return nil
	})
	return paths
}

// storeOnce replaces the received copy of a list with a link to the one that apt made to verify it.
func (v *viaPeers) storeOnce(list string) error {
	file, err := digestfile.Identify(list)
	if err != nil {
		return err
	}
	return pkgtool.Link(list, v.w.tools.Path(peerIndexes+"/"+file.SHA256))
}
