// Package supportend determines when a host's Linux release stops getting security updates. After
// that date a scan finds nothing missing, however vulnerable the host is.
package supportend

import (
	_ "embed"
	"errors"
	"fmt"
	"io/fs"
	"os"
	"path/filepath"
	"time"

	"fleet/node/fleet"
	"fleet/node/lib/savedtext"
	"fleet/node/spec/patchspec"
	"fleet/node/spec/warning"
	"fleet/node/system/pkgtool"
)

// OverrideFile is the user's own table, in the format of dates.txt.
const OverrideFile = "/etc/fleet/support-end"

// warningPeriod is how long before the end of support the warning starts.
const warningPeriod = 90 * 24 * time.Hour

//go:embed dates.txt
var shippedTable string

// Warnings reports if the release of the system below root is near or past its end of support.
func Warnings(root string, now time.Time) []fleet.Warning {
	release := pkgtool.ReadRelease(filepath.Join(root, "/etc/os-release"))
	end, err := findEnd(root, release)
	if err != nil {
		return []fleet.Warning{warning.SupportUnknown.With(err)}
	}
	if end.IsZero() || end.Sub(now) > warningPeriod {
		return nil
	}

	name := release["ID"] + " " + release["VERSION_ID"]
	date := end.Format(time.DateOnly)
	if now.Before(end) {
		return []fleet.Warning{warning.SupportEnding.With(name, date)}
	}
	return []fleet.Warning{warning.SupportEnded.With(name, date)}
}

// findEnd returns the end of support, or the zero time if there is no date. The host's own files
// come before the shipped table, because its vendor keeps them up to date.
func findEnd(root string, release patchspec.OSRelease) (time.Time, error) {
	overrides, err := readOverrides(root)
	if err != nil {
		return time.Time{}, err
	}
	if end, found := overrides.lookUp(release); found {
		return end, nil
	}

	// Many distributions do not set this field.
	if end, err := time.Parse(time.DateOnly, release["SUPPORT_END"]); err == nil {
		return end, nil
	}
	if end, found := readDistroInfo(root, release); found {
		return end, nil
	}

	shipped, err := parseTable(shippedTable)
	if err != nil {
		return time.Time{}, err
	}
	end, _ := shipped.lookUp(release) // an unlisted release has no date
	return end, nil
}

func readOverrides(root string) (table, error) {
	text, err := os.ReadFile(filepath.Join(root, OverrideFile))
	if errors.Is(err, fs.ErrNotExist) {
		return nil, nil
	}
	if err != nil {
		return nil, err
	}

	text, err = savedtext.UTF8(text)
	if err != nil {
		return nil, fmt.Errorf("%s: %w", OverrideFile, err)
	}
	overrides, err := parseTable(string(text))
	if err != nil {
		return nil, fmt.Errorf("%s: %w", OverrideFile, err)
	}
	return overrides, nil
}
