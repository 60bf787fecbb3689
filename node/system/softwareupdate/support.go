package softwareupdate

// A Mac whose release is out of support is offered nothing, so it looks up to date. Apple publishes
// no dates for that. In practice it patches the three newest major releases, and a new one appears
// each autumn, from the middle of September.

import (
	"fmt"
	"strconv"
	"strings"
	"time"
)

const supportedYears = 3

// CheckSupported returns an error unless a version of macOS, such as 15.1, probably still gets updates.
func CheckSupported(version string, now time.Time) error {
	majorText, _, _ := strings.Cut(version, ".")
	major, err := strconv.Atoi(majorText)
	if err != nil {
		return fmt.Errorf("unrecognized version of macOS: %.40q", version)
	}

	end := time.Date(releaseYear(major)+supportedYears, time.September, 15, 0, 0, 0, 0, time.UTC)
	if now.After(end) {
		return fmt.Errorf("macOS %d has probably had no security updates since %s; upgrade to a newer release",
			major, end.Format("January 2006"))
	}
	return nil
}

// releaseYear returns the year in which a major release appeared. The numbers jump from 15 to 26.
func releaseYear(major int) int {
	if major >= 26 {
		return 2025 + (major - 26)
	}
	return 2024 - (15 - major)
}
