package pkgmanager

// A vendor signs all of its suites with one key, and apt only warns if a Release file belongs to
// another suite. A peer could therefore offer untested packages, or hide all security updates.

import (
	"cmp"
	"context"
	"fmt"
	"strings"

	"fleet/node/system/pkgtool"
)

// suiteSetting, followed by the suite of a source, is a setting in the host's apt.conf. It has
// the name that the repository's Release file uses instead.
const suiteSetting = "Fleet::Suite::"

// checkSuites rejects the Release files that apt has stored for other suites than their own.
func (s *aptSharer) checkSuites(ctx context.Context, targets []aptTarget) error {
	for _, t := range targets {
		if t["Component"] == "" { // the source of a flat repository names no suite
			continue
		}

		suite := t["Release"]
		for _, file := range []string{"InRelease", "Release"} {
			release := releaseFields(string(pkgtool.ReadSmall(t.prefix() + file)))
			if isReleaseOf(release, suite) {
				continue
			}

			accepted, err := s.config(ctx, suiteSetting+suite)
			if err != nil {
				return err
			}
			if actual := cmp.Or(release["Suite"], release["Codename"]); actual != accepted {
				return fmt.Errorf("its index for the suite %s is that of %q; if the repository itself uses that name, add '%s%s %q;' to apt.conf",
					suite, actual, suiteSetting, suite, actual)
			}
		}
	}
	return nil
}

// isReleaseOf reports whether the fields of a Release file fit the suite in a source.
func isReleaseOf(release map[string]string, wanted string) bool {
	suite, codename := release["Suite"], release["Codename"]
	matches := func(name string) bool {
		// A source can name a directory below the suite, as in buster/updates.
		return name != "" && strings.HasPrefix(wanted+"/", name+"/")
	}

	switch {
	case suite == "" && codename == "":
		return true
	case strings.HasPrefix(suite, codename+"-"): // Ubuntu's noble-proposed has the codename noble
		return matches(suite)
	}
	return matches(suite) || matches(codename)
}
