package pkgmanager

import (
	"encoding/xml"
	"fmt"
	"strings"
	"testing"

	"fleet/node/system/pkgmanager/pkgtest"
)

func TestDnfDamagedTable(t *testing.T) {
	installed, _, err := parseRPM(pkgtest.SampleDatabase)
	same(t, "error", err, nil)
	for _, table := range []string{pkgtest.Dnf5Table, pkgtest.YumTable} {
		for _, edit := range [][2]string{
			{table, ""}, {"Transaction Summary", ""}, {"Installing:", "Reinstalling:"}, {"1:2-1", "1:2"}, {" dep ", "   dep "}, {"\n app", "\n other"},
			{"replacing old", "displacing old"}, {"replacing  old", "displacing  old"},
		} {
			if steps, err := parseTransaction(strings.Replace(table, edit[0], edit[1], 1), installed); err == nil && strings.Contains(table, edit[0]) {
				t.Errorf("%q: got %v, want an error", edit, steps)
			}
		}
	}
}

func FuzzRPMOutput(f *testing.F) {
	for _, seed := range []string{
		pkgtest.Dnf5Table, pkgtest.YumTable, pkgtest.SampleDatabase, pkgtest.SampleQuery, pkgtest.SampleListing, pkgtest.SampleObsoletes, "repo id x\na b\n", "--\nil | a | package | 1-1 | noarch | r\n",
		`<stream><install-summary><to-upgrade><solvable type="package" name="app" arch="x86_64" edition="2-1"/></to-upgrade></install-summary></stream>`,
	} {
		f.Add(seed)
	}
	installed, _, _ := parseRPM(pkgtest.SampleDatabase)
	f.Fuzz(func(t *testing.T, out string) {
		_, _, _ = parseRPM(out)
		_, _ = parseRepolist(out)
		_, _ = parseListing(out)
		_, _ = parseZypperLocks(out)
		satisfies(installed[0].Target, "app "+out)
		if builds, err := parseRepoquery(out); err == nil && len(builds) == 0 && strings.TrimSpace(out) != "" {
			t.Error("text was read as an empty list")
		}
		steps, _ := parseTransaction(out, installed)
		if o := new(zypperOutput); xml.Unmarshal([]byte(out), o) == nil {
			rows, _ := o.transaction()
			steps, _ = tableSteps(rows, installed)
		}
		for _, s := range steps {
			same(t, fmt.Sprint(s, " has a version"), s.From+s.To != "", true)
		}
	})
}
