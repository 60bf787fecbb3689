package patch

import (
	"path/filepath"
	"slices"
	"strings"

	"fleet/node/system/pkgtool"
)

// installedSnaps returns the names of a host's snaps. snapd keeps each revision in a file NAME_REVISION.snap.
func installedSnaps(t *pkgtool.Tools) (names []string) {
	for _, path := range pkgtool.MatchingFiles(t.Path("/var/lib/snapd/snaps/*_*.snap")) {
		file := filepath.Base(path)
		names = append(names, file[:strings.LastIndexByte(file, '_')])
	}
	slices.Sort(names)
	return slices.Compact(names)
}
