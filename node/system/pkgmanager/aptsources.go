package pkgmanager

import (
	"context"
	"fmt"
	"net/mail"
	"slices"
	"strings"
	"time"

	"fleet/node/lib/lazyregexp"
	"fleet/node/system/patchscan"
	"fleet/node/system/pkgtool"
)

// aptList is one downloaded package list.
type aptList struct {
	patchscan.Source
	description string          // as "apt-cache policy" prints it
	security    bool            // it has only security fixes
	foreign     bool            // it is for another release of the distribution
	prefix      string          // path of its Release file, without "Release" or "InRelease"
	entry       string          // "file:number" that configures it
	suite       string          // as in the source entry
	part        archivePart     // its component and architecture
	packages    map[string]bool // installed packages of which this list has any version
}

// official reports whether the distribution itself publishes the list.
func (l *aptList) official() bool { return l.Origin == "Debian" || l.Origin == "Ubuntu" }

// config reads one setting of apt. A key that ends in "/b" is read as a Boolean.
func (a *apt) config(ctx context.Context, key string) (string, error) {
	out, err := a.Read(ctx, "apt-config", "shell", "V", key) // prints V='value'
	quoted := strings.TrimPrefix(strings.TrimSpace(out), "V=")
	return strings.Trim(quoted, "'"), err
}

// addSources adds the host's package lists to f, once their packages are known. It also reports
// lists that have expired or are outdated, because they would make the host look fully patched.
func (a *apt) addSources(ctx context.Context, f *patchscan.Found, all []*aptList) error {
	checkValidUntil, err := a.config(ctx, "Acquire::Check-Valid-Until/b")
	if err != nil {
		return err
	}
	if len(all) == 0 {
		return nil
	}
	f.Core = installedAmong(f, coreDebs)

	// apt has no advisories: an update is a security fix if it is in a suite such as
	// bookworm-security. So the other updates are known to be non-security only if the host has the
	// distribution's security suite.
	distribution := distributionList(all)
	hasSecuritySuite := slices.ContainsFunc(all, distribution.securedBy)

	a.checkStale(f, distribution, all)

	at := indexTime(a.Tools)
	enforceExpiry := checkValidUntil != "false"
	checked := map[string]bool{} // the lists of a suite share one Release file
	for _, l := range all {
		l.Classifies = hasSecuritySuite
		f.Sources = append(f.Sources, &l.Source)
		if !checked[l.prefix] {
			checked[l.prefix] = true

			// Without a security suite, any list of the distribution may have the fixes.
			hasFixes := l.security || (!hasSecuritySuite && l.Origin == distribution.Origin)
			noteIfOld := hasFixes && f.Stale == nil // a stale source has its note already
			l.checkAge(f, at, enforceExpiry, noteIfOld)
		}
	}
	return nil
}

// securedBy reports whether other is the security suite for l, as opposed to that of a
// third-party vendor. Mirrors rename suites and origins, so any one of the heuristics is
// enough.
func (l *aptList) securedBy(other *aptList) bool {
	if !other.security || other.foreign {
		return false
	}

	shared := 0
	for id := range other.packages {
		if l.packages[id] {
			shared++
		}
	}

	sameOrigin := l.Origin != "" && l.Origin == other.Origin
	mostlyShared := 2*shared > len(other.packages)
	return sameOrigin || mostlyShared || other.suite == l.suite+"-security"
}

// readRelease returns a suite's stored InRelease or Release file, or "". prefix is its path without that name.
func readRelease(prefix string) string {
	if content := pkgtool.ReadSmall(prefix + "InRelease"); len(content) > 0 {
		return string(content)
	}
	return string(pkgtool.ReadSmall(prefix + "Release"))
}

// oldSource is the age at which a source of security fixes is reported as outdated.
const oldSource = 30 * 24 * time.Hour

// checkAge adds a problem or a note to f if the list's Release file has expired. apt checks that
// only when the file has changed, which on an abandoned mirror it never does. With noteIfOld, the
// list also gets a note if it is older than oldSource.
func (l *aptList) checkAge(f *patchscan.Found, at time.Time, enforceExpiry, noteIfOld bool) {
	release := releaseFields(readRelease(l.prefix))

	if until, err := mail.ParseDate(release["Valid-Until"]); err == nil && at.After(until) {
		text := fmt.Sprintf("the Release file of %s expired on %s", l.Names[0], until.UTC().Format(time.DateOnly))
		if enforceExpiry && !l.overridesExpiry() {
			f.Problems = append(f.Problems, text+"; update the mirror, or set check-valid-until=no on the source if it is a snapshot")
		} else {
			f.Notes = append(f.Notes, text+"; the host is configured to accept that")
		}
		return
	}

	date, err := mail.ParseDate(release["Date"])
	if err == nil && noteIfOld && at.Sub(date) > oldSource {
		day := date.UTC().Format(time.DateOnly)
		f.Notes = append(f.Notes, fmt.Sprintf("%s was last published on %s; later fixes are not known", l.Names[0], day))
	}
}

// ownExpiry matches the options with which a source entry overrides the expiry of its Release
// file, such as "[check-valid-until=no]" or "Check-Valid-Until: no", unless they are commented out.
var ownExpiry = lazyregexp.New(`(?im)^[^#\n]*(check-valid-until[=:] *(no|false)|valid-until-min)`)

// overridesExpiry reports whether the list's entry overrides the expiry of its Release.
func (l *aptList) overridesExpiry() bool {
	// Find the entry by a location such as "mirror.example/debian". The whole URI would not match
	// an entry that has credentials.
	uri := l.Names[len(l.Names)-1] // parseLists puts it last
	_, afterScheme, _ := strings.Cut(uri, ":")
	location := strings.Trim(afterScheme, "/")

	file, _, _ := strings.Cut(l.entry, ":")
	entries := strings.Split(string(pkgtool.ReadSmall(file)), entrySeparator(file))
	return slices.ContainsFunc(entries, func(entry string) bool {
		return strings.Contains(entry, location) && ownExpiry.MatchString(entry)
	})
}

// entrySeparator returns the text between the entries of a sources file. They are paragraphs in a
// .sources file, and lines in a .list file.
func entrySeparator(sourcesFile string) string {
	if strings.HasSuffix(sourcesFile, ".sources") {
		return "\n\n"
	}
	return "\n"
}

// parseLists reads the output of "apt-get indextargets" on a host whose release has the given
// codename. The output has one stanza for each list, with fields such as:
//
//	MetaKey: main/binary-amd64/Packages
//	Description: http://mirror/debian bookworm/main amd64 Packages
//	Filename: /var/lib/apt/lists/mirror_debian_dists_bookworm_main_binary-amd64_Packages
//	Release: bookworm
//	Sourcesentry: /etc/apt/sources.list:1
func parseLists(out, codename string) (all []*aptList) {
	for stanza := range strings.SplitSeq(out, "\n\n") {
		v := pkgtool.ParseFields(stanza)
		words := strings.Fields(v["Description"]) // URI without credentials, suite/component, ...
		if len(words) < 2 {
			continue
		}
		uri, component := words[0], words[1]

		// A baseline can select the list by any of its Names. Messages use the first one.
		l := &aptList{
			Source:      patchscan.Source{Origin: v["Origin"], Names: []string{component, v["Release"], uri}},
			description: strings.Join(words, " "),
			entry:       v["Sourcesentry"],
			suite:       v["Release"],
			part:        aptTarget(v).part(),
			packages:    map[string]bool{},
		}
		if v["Component"] == "" { // a flat repository's first name would be just "./"
			l.Names = slices.Insert(l.Names, 0, uri)
		}

		// The suite's Release file has the list's path, up to the part that comes from MetaKey.
		listName := aptTarget(v).listName()
		if i := strings.LastIndex(v["Filename"], listName); i >= 0 {
			l.prefix = v["Filename"][:i]
		}

		for _, key := range []string{"Suite", "Codename", "Label"} {
			if strings.HasSuffix(strings.ToLower(v[key]), "-security") {
				l.security = true
			}
		}

		codenamesKnown := codename != "" && v["Codename"] != ""
		l.foreign = l.official() && codenamesKnown && !strings.HasPrefix(v["Codename"], codename)
		l.Base = l.isOfficialSecurity()

		// Ubuntu's suites share a codename, and differ by a suffix such as -updates.
		l.Release = l.official() && codenamesKnown && v["Codename"] == codename && !strings.Contains(v["Suite"], "-")
		all = append(all, l)
	}
	return all
}
