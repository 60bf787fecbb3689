package pkgmanager

import (
	"strings"

	"fleet/node/lib/lazyregexp"
	"fleet/node/spec/patchspec"
)

// This file parses the lists of repositories and packages that dnf 4, dnf5 and yum 3 print.

// rpmVersion matches [EPOCH:]VERSION-RELEASE.
var rpmVersion = lazyregexp.New(`^([0-9]+:)?[^-:\s]+-[^-:\s]+$`)

// parseRepolist returns the first column of the table that starts with "repo id". It removes yum's
// decorations, so "!base/7/x86_64" becomes "base", and skips yum's total, "repolist: 10,072".
func parseRepolist(out string) (ids []string, err error) {
	_, table, ok := strings.Cut("\n"+out, "\nrepo id ")
	if !ok && strings.TrimSpace(out) != "" {
		return nil, errUnparsableOutput("the repository list", out)
	}

	_, rows, _ := strings.Cut(table, "\n") // skip the rest of the header
	for line := range strings.Lines(rows) {
		if words := strings.Fields(line); len(words) > 0 && words[0] != "repolist:" {
			id, _, _ := strings.Cut(strings.TrimLeft(words[0], "!*"), "/")
			ids = append(ids, id)
		}
	}
	return ids, nil
}

// parseRepoquery reads dnfFormat, in which each package is followed by what it obsoletes:
//
//	|app x86_64 0:2.0-1 updates
//	oldapp < 2.0
func parseRepoquery(out string) (all []build, err error) {
	for line := range strings.Lines(out) {
		rest, startsPackage := strings.CutPrefix(line, "|")
		words := strings.Fields(rest)
		if startsPackage {
			if len(words) != 4 || !rpmVersion.MatchString(words[2]) {
				return nil, errUnparsableOutput("the output of repoquery", line)
			}
			all = append(all, build{Target: rpmTarget(words[0], words[1], words[2]), repo: words[3]})
			continue
		}
		if len(words) == 0 {
			continue
		}

		// Any other line is what the package above obsoletes: "name" or "name <= version".
		versioned := len(words) == 3 && strings.Trim(words[1], "<=>") == ""
		isRelation := len(words) == 1 || versioned
		if !isRelation || len(all) == 0 {
			return nil, errUnparsableOutput("the output of repoquery", line)
		}
		b := &all[len(all)-1]
		b.obsoletes = append(b.obsoletes, strings.Join(words, " "))
	}
	return all, nil
}

// listingText matches the lines of a listing that are not packages: headings, notices and blank lines.
var listingText = lazyregexp.New(`^((Available|Obsoleting) [Pp]ackages|Upgrades|Security: .*|)\s*$`)

// parseListing reads rows of "name.arch version repository", which may be wrapped. An
// indented row is an installed package that the row above obsoletes:
//
//	Obsoleting Packages
//	app.x86_64          2.0-1   updates
//	    oldapp.x86_64   1.0-1   @base
func parseListing(out string) (all []build, err error) {
	var row string
	for line := range strings.Lines(out) {
		if row == "" && listingText.MatchString(line) {
			continue
		}
		row += line
		words := strings.Fields(row)
		if len(words) < 3 {
			continue // the row continues on the next line
		}

		name, arch := patchspec.SplitID(words[0])
		version, repo := words[1], words[2]
		malformed := len(words) > 3 || arch == "" || !rpmVersion.MatchString(version)
		indented := row[0] == ' '
		switch {
		case malformed, indented && len(all) == 0:
			return nil, errUnparsableOutput("the package list", row)
		case indented:
			b := &all[len(all)-1]
			b.obsoletes = append(b.obsoletes, name+" = "+version)
		default:
			all = append(all, build{Target: rpmTarget(name, arch, version), repo: repo})
		}
		row = ""
	}

	if row != "" {
		return nil, errUnparsableOutput("the package list", row)
	}
	return all, nil
}
