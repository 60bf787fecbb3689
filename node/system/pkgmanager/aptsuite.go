package pkgmanager

// A host can get apt's indexes from a peer, which is another host and is not trusted. apt verifies
// the signature on the Release file of each suite, such as noble-security. But a vendor signs all of
// its suites with one key, and apt only warns if the file belongs to another suite. By substituting
// one, a peer could offer untested packages, or hide all security updates. This file rejects that.

import (
	"cmp"
	"context"
	"fmt"
	"strings"

	"fleet/node/system/pkgtool"
)

// suiteSetting is the prefix of a setting in apt.conf that allows a mismatch. If a host's sources
// list the suite "stable", but the vendor's own Release file calls it "production", the host needs:
//
//	Fleet::Suite::stable "production";
const suiteSetting = "Fleet::Suite::"

// checkSuites fails if a Release file that apt has stored for a target belongs to another suite.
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
			actual := cmp.Or(release["Suite"], release["Codename"])
			if actual != accepted {
				return fmt.Errorf("its index for the suite %s is that of %q; if the repository itself uses that name, add '%s%s %q;' to apt.conf",
					suite, actual, suiteSetting, suite, actual)
			}
		}
	}
	return nil
}

// isReleaseOf reports whether a Release file with these fields belongs to the wanted suite, which
// can be given by its name ("stable") or its codename ("bookworm").
func isReleaseOf(release map[string]string, wanted string) bool {
	suite, codename := release["Suite"], release["Codename"]
	matches := func(name string) bool {
		// A source can name a directory below the suite, as in buster/updates.
		return name != "" && strings.HasPrefix(wanted+"/", name+"/")
	}

	switch {
	case suite == "" && codename == "":
		// The file names no suite, or does not exist: apt needs only one of InRelease and Release.
		return true
	case strings.HasPrefix(suite, codename+"-"):
		// Ubuntu's suites share a codename, so noble-proposed would otherwise pass for noble.
		return matches(suite)
	}
	return matches(suite) || matches(codename)
}
