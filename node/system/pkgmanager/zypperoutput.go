package pkgmanager

import (
	"encoding/xml"
	"errors"
	"fmt"
	"strings"

	"fleet/node/spec/patchspec"
)

// zypperOutput is what zypper prints with --xmlout.
type zypperOutput struct {
	XMLName  xml.Name `xml:"stream"`
	Messages []struct {
		Type string `xml:"type,attr"`
		Text string `xml:",chardata"`
	} `xml:"message"`
	Problems []string `xml:"prompt>description"`
	Repos    []struct {
		Alias    string `xml:"alias,attr"`
		Name     string `xml:"name,attr"`
		Enabled  bool   `xml:"enabled,attr"`
		Priority int    `xml:"priority,attr"`
	} `xml:"repo-list>repo"`
	Updates []solvable `xml:"update-status>update-list>update"`
	Summary *struct {
		Count  *int `xml:"packages-to-change,attr"` // absent from old releases
		Groups []struct {
			XMLName   xml.Name
			Solvables []solvable `xml:"solvable"`
		} `xml:",any"`
	} `xml:"install-summary"`
}

// A solvable is anything that zypper can install, such as a package, a patch or a pattern.
type solvable struct {
	Type    string `xml:"type,attr"`
	Kind    string `xml:"kind,attr"`
	Name    string `xml:"name,attr"`
	Arch    string `xml:"arch,attr"`
	Edition string `xml:"edition,attr"` // the version
}

func (s solvable) target() patchspec.Target { return rpmTarget(s.Name, s.Arch, s.Edition) }

// isPackage reports whether s is a package. Type, Kind or both can name the kind of a solvable, and
// one with neither counts as a package.
func (s solvable) isPackage() bool {
	kind := s.Type + s.Kind
	return kind == "" || strings.HasPrefix(kind, "package")
}

// errors returns the dependency problems and error messages. It omits the numbered solutions that
// zypper offers after each problem.
func (o *zypperOutput) errors() string {
	var lines []string
	for _, text := range o.Problems {
		problem, _, _ := strings.Cut(text, " Solution 1")
		lines = append(lines, problem)
	}
	for _, m := range o.Messages {
		if m.Type == "error" {
			lines = append(lines, m.Text)
		}
	}
	return strings.Join(lines, "\n")
}

// transaction returns the packages of the install summary, and checks them against its count.
// The summary has one element for each action, such as:
//
//	<to-upgrade><solvable type="package" name="app" arch="x86_64" edition="2-1"/></to-upgrade>
func (o *zypperOutput) transaction() (rows []tableRow, err error) {
	if o.Summary == nil {
		return nil, errors.New("zypper printed no transaction")
	}

	seen := map[patchspec.Target]bool{} // changes of architecture or vendor are listed a second time
	actions := map[string]string{
		"to-install":   patchspec.Add,
		"to-upgrade":   patchspec.Upgrade,
		"to-downgrade": patchspec.Downgrade,
		"to-remove":    patchspec.Remove,
	}
	for _, group := range o.Summary.Groups {
		action := actions[strings.TrimSuffix(group.XMLName.Local, "-change-arch")]
		for _, s := range group.Solvables {
			if !s.isPackage() || seen[s.target()] {
				continue
			}
			if action == "" || !rpmVersion.MatchString(s.Edition) {
				return nil, errUnparsableOutput("zypper's transaction", group.XMLName.Local+" "+s.Name+" "+s.Edition)
			}
			seen[s.target()] = true
			rows = append(rows, tableRow{Target: s.target(), action: action})
		}
	}

	if n := o.Summary.Count; n != nil && *n > len(rows) {
		return nil, fmt.Errorf("zypper would change %d packages, but lists %d", *n, len(rows))
	}
	return rows, nil
}

// parseZypperLocks finds the locked versions in the table of "zypper search --details". They have
// an "l" in the status column:
//
//	S  | Name | Type    | Version | Arch   | Repository
//	---+------+---------+---------+--------+-----------
//	il | app  | package | 1-1     | x86_64 | updates
func parseZypperLocks(out string) (map[patchspec.Target]bool, error) {
	const statusColumn, nameColumn, versionColumn, archColumn = 0, 1, 3, 4
	const columnCount = 6

	_, table, ok := strings.Cut(out, "--\n") // the end of the line below the heading
	if !ok {
		return nil, errUnparsableOutput("zypper's package list", out)
	}

	locks := map[patchspec.Target]bool{}
	for line := range strings.Lines(strings.TrimRight(table, "\n")) {
		columns := strings.Split(strings.ReplaceAll(line, " ", ""), "|")
		if len(columns) < columnCount || !rpmVersion.MatchString(columns[versionColumn]) {
			return nil, errUnparsableOutput("zypper's package list", line)
		}
		if strings.Contains(columns[statusColumn], "l") {
			locks[rpmTarget(columns[nameColumn], columns[archColumn], columns[versionColumn])] = true
		}
	}
	return locks, nil
}

// primaryPackage is an entry of primary.xml.
type primaryPackage struct {
	Name      string         `xml:"name"`
	Arch      string         `xml:"arch"`
	Version   primaryEntry   `xml:"version"`
	Vendor    string         `xml:"format>vendor"`
	Obsoletes []primaryEntry `xml:"format>obsoletes>entry"`
}

type primaryEntry struct {
	Name    string `xml:"name,attr"`
	Flags   string `xml:"flags,attr"`
	Epoch   string `xml:"epoch,attr"`
	Version string `xml:"ver,attr"`
	Release string `xml:"rel,attr"`
}

var primaryOperators = map[string]string{"LT": " < ", "LE": " <= ", "EQ": " = ", "GE": " >= ", "GT": " > "}

// build converts the entry. Each package that it obsoletes becomes "name" or a text like "name < 2-1".
func (p *primaryPackage) build(repo string) build {
	version := joinEVR(p.Version.Epoch, p.Version.Version, p.Version.Release)
	b := build{Target: patchspec.Target{Name: p.Name, Arch: p.Arch, Version: version}, repo: repo, vendor: p.Vendor}
	for _, e := range p.Obsoletes {
		b.obsoletes = append(b.obsoletes, e.Name+primaryOperators[e.Flags]+joinEVR(e.Epoch, e.Version, e.Release))
	}
	return b
}
