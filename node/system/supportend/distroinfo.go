package supportend

import (
	"path/filepath"
	"slices"
	"strings"
	"time"

	"fleet/node/spec/patchspec"
	"fleet/node/system/pkgtool"
)

// distroInfoColumns has the column with the end of free security updates, by distribution.
// Debian's "eol" is only when its LTS team takes over, in the same repository.
var distroInfoColumns = map[string]string{"debian": "eol-lts", "ubuntu": "eol"}

// readDistroInfo looks up a release in the package distro-info-data, if the host has it.
func readDistroInfo(root string, release patchspec.OSRelease) (end time.Time, found bool) {
	column := distroInfoColumns[release["ID"]]
	if column == "" {
		return time.Time{}, false
	}

	text := pkgtool.ReadSmall(filepath.Join(root, "/usr/share/distro-info", release["ID"]+".csv"))
	return findInDistroInfo(string(text), release["VERSION_ID"], column)
}

// findInDistroInfo returns one date from a file such as:
//
//	version,codename,series,created,release,eol
//	22.04 LTS,Jammy Jellyfish,jammy,2021-10-14,2022-04-21,2027-06-01
//
// A row ends early if its later dates have not been announced.
func findInDistroInfo(text, version, column string) (end time.Time, found bool) {
	header, rows, _ := strings.Cut(text, "\n")
	index := slices.Index(strings.Split(header, ","), column)
	if index < 0 {
		return time.Time{}, false
	}

	for line := range strings.SplitSeq(rows, "\n") {
		cells := strings.Split(line, ",")
		if strings.TrimSuffix(cells[0], " LTS") == version && index < len(cells) {
			date, err := time.Parse(time.DateOnly, cells[index])
			return date, err == nil
		}
	}
	return time.Time{}, false
}
