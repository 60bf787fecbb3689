package pkgmanager

// This file parses the transaction table that dnf 4, dnf5 and yum 3 print in a dry run. The table is
// meant for people, and its layout varies. A row that is not understood is therefore an error, and
// the number of rows must match the summary below the table.

import (
	"maps"
	"regexp"
	"strconv"
	"strings"

	"fleet/node/lib/lazyregexp"
	"fleet/node/spec/patchspec"
)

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
		verb, numbers := m[1], m[2:] // yum counts dependencies in a second number
		action := tableActions[verb]
		if action == "" {
			continue
		}
		for _, number := range numbers {
			if n, err := strconv.Atoi(number); err == nil { // either number can be absent
				counted[action] += n
			}
		}
	}
	return counted
}

// A tableLine is a heading or a row of a transaction table:
//
//	text                                label           columns
//	"Installing dependencies:"          "Installing"    none
//	" app x86_64 2.0-1"                 packageLabel    app, x86_64, 2.0-1
//	"   replacing oldapp.x86_64 1.0-1"  replacingLabel  oldapp.x86_64, 1.0-1
type tableLine struct {
	label   string
	columns []string
}

const (
	packageLabel   = ""          // a package to which the heading applies
	replacingLabel = "replacing" // an installed package that the row above replaces
)

func (l tableLine) isHeading() bool { return len(l.columns) == 0 }

// tableLines splits a transaction table into lines, and joins wrapped rows.
func tableLines(table string) (lines []tableLine) {
	for line := range strings.Lines(table) {
		words := strings.Fields(line)
		if len(words) == 0 {
			continue
		}

		nested := strings.HasPrefix(line, "  ") // rows are indented by one space
		switch {
		case line[0] != ' ': // a heading
			lines = append(lines, tableLine{label: strings.TrimSuffix(words[0], ":")})
		case nested && words[0] == replacingLabel:
			lines = append(lines, tableLine{label: replacingLabel, columns: words[1:]})
		case nested && len(lines) > 0: // the rest of a wrapped row
			above := &lines[len(lines)-1]
			above.columns = append(above.columns, words...)
		default:
			lines = append(lines, tableLine{label: packageLabel, columns: words})
		}
	}
	return lines
}

// parseTable reads the part of a transaction table below its header. Each row takes its action
// from the heading above it.
func parseTable(table string) (rows []tableRow, err error) {
	heading := ""
	for _, line := range tableLines(table) {
		if line.isHeading() {
			heading = line.label
			continue
		}
		switch heading {
		case "Enabling", "Skipping", "Skipped", "(add":
			// These list module streams and skipped packages. "(add" starts dnf's hint between the
			// heading of skipped packages and their rows: "(add '--best --allowerasing' to ...".
			continue
		}

		// Only dnf5 has a column for the architecture here. The others print "replacing NAME.ARCH VERSION".
		columns := line.columns
		if line.label == replacingLabel && len(columns) == 2 {
			name, arch := patchspec.SplitID(columns[0])
			columns = []string{name, arch, columns[1]}
		}

		target, ok := parseColumns(columns)
		action := tableActions[heading]
		valid := ok && action != ""
		switch {
		case valid && line.label == packageLabel:
			rows = append(rows, tableRow{Target: target, action: action})
		case valid && line.label == replacingLabel && len(rows) > 0:
			above := &rows[len(rows)-1]
			above.replaces = append(above.replaces, target)
		default:
			text := heading + ":" + line.label + " " + strings.Join(columns, " ")
			return nil, errUnparsableOutput("the transaction", text)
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
