package pkgmanager

import (
	"fmt"
	"maps"
	"regexp"
	"slices"
	"strconv"
	"strings"

	"fleet/node/lib/lazyregexp"
	"fleet/node/lib/pkgversion"
	"fleet/node/spec/patchspec"
)

// This file parses the output of dnf 4, dnf5 and yum 3.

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
// indented row is an installed package that the row above obsoletes.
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

var (
	tableHeader = regexp.MustCompile(`(?m)^ ?Package\s+Arch(itecture)?\s+Version\s+Repo(sitory)?\s+Size *\n(=+\n)?`)
	emptyTable  = lazyregexp.New(`(?m)^(Nothing to do\.|No packages marked for update)$`)

	// summaryLine captures the verb and the counts in lines such as " Upgrading: 3 packages" and
	// yum's "Install  1 Package (+2 Dependent packages)".
	summaryLine = lazyregexp.New(`(?m)^ ?([A-Z][a-z]+):? +(?:([0-9]+) [Pp]ackages? *)?(?:\([+ ] *([0-9]+) Dependent packages?\))?$`)

	tableActions = map[string]string{
		"Install":     patchspec.Add,
		"Installing":  patchspec.Add,
		"Upgrade":     patchspec.Upgrade,
		"Upgrading":   patchspec.Upgrade,
		"Updating":    patchspec.Upgrade,
		"Remove":      patchspec.Remove,
		"Removing":    patchspec.Remove,
		"Downgrade":   patchspec.Downgrade,
		"Downgrading": patchspec.Downgrade,
	}
)

// tableRow is a package in a transaction table.
type tableRow struct {
	patchspec.Target
	action   string
	replaces []patchspec.Target
}

// parseTransaction reads a transaction table and checks it against its summary. With dnf 4, they
// look like this:
//
//	 Package   Arch     Version   Repository   Size
//	================================================
//	Installing:
//	 app       x86_64   2.0-1     updates      10 k
//	     replacing  oldapp.x86_64 1.0-1
//
//	Transaction Summary
//	================================================
//	Install  1 Package
func parseTransaction(out string, installed []patchspec.Package) ([]patchspec.Step, error) {
	table, summary, hasSummary := strings.Cut(out, "\nTransaction Summary")
	header := tableHeader.FindStringIndex(table)
	if !hasSummary && emptyTable.MatchString(out) {
		return nil, nil
	}
	if !hasSummary || header == nil {
		return nil, errUnparsableOutput("the transaction", out)
	}
	headerEnd := header[1]
	rows, err := parseTable(table[headerEnd:])
	if err != nil {
		return nil, err
	}

	// A row that the parser missed would be a change outside the plan.
	listed := map[string]int{}
	for _, r := range rows {
		listed[r.action]++
	}
	if !maps.Equal(listed, summaryCounts(summary)) {
		return nil, errUnparsableOutput("the transaction, whose table differs from its summary", summary)
	}
	return tableSteps(rows, installed)
}

// summaryCounts returns the number of packages in a transaction's summary, by action.
func summaryCounts(summary string) map[string]int {
	counted := map[string]int{}
	for _, m := range summaryLine.FindAllStringSubmatch(summary, -1) {
		action := tableActions[m[1]]
		for _, number := range m[2:] { // yum counts dependencies separately
			if n, err := strconv.Atoi(number); err == nil && action != "" {
				counted[action] += n
			}
		}
	}
	return counted
}

// The markers with which tableLines starts a row.
const (
	packageMarker   = ""          // a package to which the heading applies
	replacingMarker = "replacing" // an installed package that the row above replaces
)

// tableLines splits a transaction table into the words of its lines, and joins wrapped rows. A
// heading is reduced to its first word. A row is a marker, followed by its columns:
//
//	"Installing dependencies:"          {"Installing"}
//	" app x86_64 2.0-1"                 {packageMarker, "app", "x86_64", "2.0-1"}
//	"   replacing oldapp.x86_64 1.0-1"  {replacingMarker, "oldapp.x86_64", "1.0-1"}
func tableLines(table string) (lines [][]string) {
	for line := range strings.Lines(table) {
		words := strings.Fields(line)
		if len(words) == 0 {
			continue
		}

		nested := strings.HasPrefix(line, "  ") // rows are indented by one space
		switch {
		case line[0] != ' ': // a heading
			lines = append(lines, []string{strings.TrimSuffix(words[0], ":")})
		case nested && words[0] == replacingMarker:
			lines = append(lines, words)
		case nested && len(lines) > 0: // the rest of a wrapped row
			lines[len(lines)-1] = append(lines[len(lines)-1], words...)
		default:
			lines = append(lines, append([]string{packageMarker}, words...))
		}
	}
	return lines
}

// parseTable reads the part of a transaction table below its header. Each row takes its action
// from the heading above it.
func parseTable(table string) (rows []tableRow, err error) {
	heading := ""
	for _, words := range tableLines(table) {
		if isHeading := len(words) == 1; isHeading {
			heading = words[0]
			continue
		}
		switch heading {
		case "Enabling", "Skipping", "Skipped", "(add":
			// These list module streams and skipped packages. "(add" starts dnf's hint between the
			// heading of skipped packages and their rows: "(add '--best --allowerasing' to ...".
			continue
		}

		// Only dnf5 has a column for the architecture here. The others print "replacing NAME.ARCH VERSION".
		replacing := words[0] == replacingMarker
		if replacing && len(words) == 3 {
			name, arch := patchspec.SplitID(words[1])
			words = []string{replacingMarker, name, arch, words[2]}
		}

		marker, columns := words[0], words[1:]
		target, ok := parseColumns(columns)
		action := tableActions[heading]
		valid := ok && action != ""
		switch {
		case valid && marker == packageMarker:
			rows = append(rows, tableRow{Target: target, action: action})
		case valid && replacing && len(rows) > 0:
			above := &rows[len(rows)-1]
			above.replaces = append(above.replaces, target)
		default:
			return nil, errUnparsableOutput("the transaction", heading+":"+strings.Join(words, " "))
		}
	}
	return rows, nil
}

// parseColumns reads a name, architecture and version. They may be followed by the repository, the
// size and its unit.
func parseColumns(columns []string) (_ patchspec.Target, ok bool) {
	if len(columns) < 3 || len(columns) > 6 {
		return patchspec.Target{}, false
	}
	name, arch, version := columns[0], columns[1], columns[2]
	return rpmTarget(name, arch, version), rpmVersion.MatchString(version)
}

// installedVersions returns the installed versions of the row's package, and the newest of them.
func (r *tableRow) installedVersions(installed []patchspec.Package) (all []patchspec.Target, newest patchspec.Target) {
	for _, p := range installed {
		if !p.SamePackage(r.Target) {
			continue
		}
		all = append(all, p.Target)
		if newest.Name == "" || pkgversion.RPM(p.Version, newest.Version) > 0 {
			newest = p.Target
		}
	}
	return all, newest
}

// tableSteps converts rows to steps. A row does not show the version that it upgrades or
// downgrades, so that is looked up in installed. The removals come last.
func tableSteps(rows []tableRow, installed []patchspec.Package) (steps []patchspec.Step, err error) {
	gone := map[patchspec.Target]bool{} // the old versions that already have a step
	for i := range rows {
		r := &rows[i]
		var from patchspec.Target
		if r.action == patchspec.Upgrade || r.action == patchspec.Downgrade {
			versions, newest := r.installedVersions(installed)
			if newest.Name == "" {
				return nil, fmt.Errorf("the transaction would %s %s, which is not installed", r.action, r.ID())
			}

			// This step replaces the newest version. removalSteps finds any others in r.replaces.
			from = newest
			gone[from] = true
			r.replaces = append(r.replaces, versions...)
		}
		if r.action != patchspec.Remove {
			steps = append(steps, patchspec.NewStep(r.ID(), from.Version, r.Version, pkgversion.RPM))
		}
	}
	return append(steps, removalSteps(rows, gone)...), nil
}

// removalSteps returns one step for each version that rows remove or replace. It skips the
// versions in gone, and adds the others to it.
func removalSteps(rows []tableRow, gone map[patchspec.Target]bool) (steps []patchspec.Step) {
	remove := func(t patchspec.Target, reason string) {
		if !gone[t] {
			gone[t] = true
			steps = append(steps, patchspec.Step{Action: patchspec.Remove, Name: t.ID(), From: t.Version, Reason: reason})
		}
	}

	// Replacements come first, because a removal without a reason needs the operator's consent.
	for _, r := range rows {
		for _, t := range r.replaces {
			remove(t, "replaced by "+r.Name)
		}
	}
	for _, r := range rows {
		if r.action != patchspec.Remove {
			continue
		}

		// A kernel is installed beside its older versions, of which only a limited number are kept.
		addsNewer := slices.ContainsFunc(rows, func(other tableRow) bool {
			return other.action == patchspec.Add && other.SamePackage(r.Target) && pkgversion.RPM(other.Version, r.Version) > 0
		})
		if addsNewer {
			remove(r.Target, "old version beyond installonly_limit")
		} else {
			remove(r.Target, "")
		}
	}
	return steps
}
