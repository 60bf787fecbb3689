package patch

import (
	"fmt"
	"maps"
	"regexp"
	"slices"
	"strconv"
	"strings"

	"fleet/node/lib/lazyregexp"
	"fleet/node/lib/pkgversion"
)

// This file parses the output of dnf 4, dnf5 and yum 3.

var rpmVersion = lazyregexp.New(`^([0-9]+:)?[^-:\s]+-[^-:\s]+$`)

// parseRepolist returns the repository IDs. yum decorates them: "!base/7/x86_64".
func parseRepolist(out string) (ids []string, err error) {
	_, table, ok := strings.Cut("\n"+out, "\nrepo id ")
	if !ok && strings.TrimSpace(out) != "" {
		return nil, unparsed("the repository list", out)
	}
	for _, line := range strings.Split(table, "\n")[1:] {
		if w := strings.Fields(line); len(w) > 0 && w[0] != "repolist:" {
			id, _, _ := strings.Cut(strings.TrimLeft(w[0], "!*"), "/")
			ids = append(ids, id)
		}
	}
	return ids, nil
}

// parseRepoquery reads dnfFormat.
func parseRepoquery(out string) (all []build, err error) {
	for line := range strings.Lines(out) {
		rest, first := strings.CutPrefix(line, "|")
		switch w := strings.Fields(rest); {
		case first && len(w) == 4 && rpmVersion.MatchString(w[2]):
			all = append(all, build{target: rpmTarget(w[0], w[1], w[2]), repo: w[3]})
		case !first && len(w) == 0:
		case !first && len(all) > 0 && (len(w) == 1 || len(w) == 3 && strings.Trim(w[1], "<=>") == ""):
			b := &all[len(all)-1]
			b.obsoletes = append(b.obsoletes, strings.Join(w, " "))
		default:
			return nil, unparsed("the output of repoquery", line)
		}
	}
	return all, nil
}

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
		w := strings.Fields(row)
		if len(w) < 3 {
			continue
		}
		name, arch := splitID(w[0])
		switch {
		case len(w) > 3 || arch == "" || !rpmVersion.MatchString(w[1]) || row[0] == ' ' && len(all) == 0:
			return nil, unparsed("the package list", row)
		case row[0] == ' ':
			b := &all[len(all)-1]
			b.obsoletes = append(b.obsoletes, name+" = "+w[1])
		default:
			all = append(all, build{target: rpmTarget(name, arch, w[1]), repo: w[2]})
		}
		row = ""
	}
	if row != "" {
		return nil, unparsed("the package list", row)
	}
	return all, nil
}

var (
	tableHeader  = regexp.MustCompile(`(?m)^ ?Package\s+Arch(itecture)?\s+Version\s+Repo(sitory)?\s+Size *\n(=+\n)?`)
	emptyTable   = lazyregexp.New(`(?m)^(Nothing to do\.|No packages marked for update)$`)
	summaryLine  = lazyregexp.New(`(?m)^ ?([A-Z][a-z]+):? +(?:([0-9]+) [Pp]ackages? *)?(?:\([+ ] *([0-9]+) Dependent packages?\))?$`)
	tableActions = map[string]string{
		"Install": Add, "Installing": Add, "Upgrade": Upgrade, "Upgrading": Upgrade, "Updating": Upgrade,
		"Remove": Remove, "Removing": Remove, "Downgrade": Downgrade, "Downgrading": Downgrade,
	}
)

// tableRow is a package in a transaction table.
type tableRow struct {
	target
	action   string
	replaces []target
}

// parseTransaction reads a transaction table and checks it against its summary.
func parseTransaction(out string, installed []pkg) ([]Step, error) {
	table, summary, ok := strings.Cut(out, "\nTransaction Summary")
	header := tableHeader.FindStringIndex(table)
	if !ok && emptyTable.MatchString(out) {
		return nil, nil
	} else if !ok || header == nil {
		return nil, unparsed("the transaction", out)
	}
	rows, err := parseTable(table[header[1]:])
	if err != nil {
		return nil, err
	}
	listed, counted := map[string]int{}, map[string]int{}
	for _, r := range rows {
		listed[r.action]++
	}
	for _, m := range summaryLine.FindAllStringSubmatch(summary, -1) {
		for _, number := range m[2:] {
			if n, err := strconv.Atoi(number); err == nil && tableActions[m[1]] != "" {
				counted[tableActions[m[1]]] += n
			}
		}
	}
	if !maps.Equal(listed, counted) {
		return nil, unparsed("the transaction, whose table differs from its summary", summary)
	}
	return tableSteps(rows, installed)
}

func parseTable(table string) (rows []tableRow, err error) {
	var lines [][]string // a heading is one word; wrapped rows are joined
	for line := range strings.Lines(table) {
		switch w := strings.Fields(line); {
		case len(w) == 0:
		case line[0] != ' ':
			lines = append(lines, []string{strings.TrimSuffix(w[0], ":")})
		case line[1] == ' ' && w[0] == "replacing":
			lines = append(lines, w)
		case line[1] == ' ' && len(lines) > 0:
			lines[len(lines)-1] = append(lines[len(lines)-1], w...)
		default:
			lines = append(lines, append([]string{""}, w...))
		}
	}
	heading := ""
	for _, w := range lines {
		if len(w) == 3 && w[0] == "replacing" { // only dnf5 has a column for the architecture
			name, arch := splitID(w[1])
			w = []string{w[0], name, arch, w[2]}
		}
		switch {
		case len(w) == 1:
			heading = w[0]
		case slices.Contains([]string{"Enabling", "Skipping", "Skipped", "(add"}, heading): // no package changes
		case tableActions[heading] == "" || len(w) < 4 || len(w) > 7 || !rpmVersion.MatchString(w[3]) || w[0] != "" && (w[0] != "replacing" || len(rows) == 0):
			return nil, unparsed("the transaction", heading+":"+strings.Join(w, " "))
		case w[0] == "":
			rows = append(rows, tableRow{target: rpmTarget(w[1], w[2], w[3]), action: tableActions[heading]})
		default:
			r := &rows[len(rows)-1]
			r.replaces = append(r.replaces, rpmTarget(w[1], w[2], w[3]))
		}
	}
	return rows, nil
}

// tableSteps adds the old versions, and a step for every package that is replaced.
func tableSteps(rows []tableRow, installed []pkg) (steps []Step, err error) {
	gone := map[target]bool{}
	for i := range rows {
		r := &rows[i]
		var from target
		for _, p := range installed {
			if p.samePackage(r.target) && (r.action == Upgrade || r.action == Downgrade) {
				if r.replaces = append(r.replaces, p.target); from.name == "" || pkgversion.RPM(p.version, from.version) > 0 {
					from = p.target
				}
			}
		}
		if from.name == "" && (r.action == Upgrade || r.action == Downgrade) {
			return nil, fmt.Errorf("the transaction would %s %s, which is not installed", r.action, r.id())
		}
		if gone[from] = true; r.action != Remove {
			steps = append(steps, newStep(r.id(), from.version, r.version, pkgversion.RPM))
		}
	}
	remove := func(t target, reason string) {
		if !gone[t] {
			gone[t], steps = true, append(steps, Step{Action: Remove, Name: t.id(), From: t.version, Reason: reason})
		}
	}
	for _, r := range rows {
		for _, t := range r.replaces {
			remove(t, "replaced by "+r.name)
		}
	}
	for _, r := range rows {
		switch {
		case r.action != Remove:
		case slices.ContainsFunc(rows, func(n tableRow) bool {
			return n.action == Add && n.samePackage(r.target) && pkgversion.RPM(n.version, r.version) > 0
		}):
			remove(r.target, "old version beyond installonly_limit")
		default:
			remove(r.target, "")
		}
	}
	return steps, nil
}
