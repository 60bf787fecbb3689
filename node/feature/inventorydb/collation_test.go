package inventorydb

import (
	"strings"
	"testing"

	"fleet/node/lib/testcheck"
	"fleet/node/spec/inventoryspec"
)

// formats starts a fleet with a host per package manager. All have the same versions.
func formats(t testing.TB, managers ...string) (*quorumHost, *DB) {
	h := newQuorumHost(t)
	f, _ := h.start(t)
	for _, m := range managers {
		h.enrol(t, m, nil)
		var apps []inventoryspec.Application
		for p := range strings.FieldsSeq("z=1.3.dfsg-1 bare=1.0 pre=1.2_rc1-r0 ssh=1:9.2p1-2+deb12u3 two=2.a two=2.1 k=9.1 k=10.1") {
			name, v, _ := strings.Cut(p, "=")
			apps = append(apps, inventoryspec.Application{Name: name, Version: v, FullVersion: v, Manager: m})
		}
		h.send(t, f, m, parts{
			"AWS:Application": inventoryspec.Rows(apps), summaryType: one(goodScan), patchType: one(inventoryspec.Patch{Version: "1.3.dfsg-1"}),
			changeType: one(inventoryspec.PatchChange{OldVersion: "1.3.dfsg-1"}),
		})
	}
	return h, f
}

func TestVersionOrderPerFormat(t *testing.T) {
	h, f := formats(t, "apk", "dpkg", "rpm")
	for from, want := range map[string]string{
		"application WHERE name = 'z' AND FullVersion < '1.3.1-1'":                                                       "apk; rpm",
		`application a WHERE name = 'z' AND '1.3.1-1'<a."fullversion"`:                                                   "dpkg",
		"application WHERE name = 'z' AND (version) /* it's */ BETWEEN '1.3.1' AND '2'":                                  "dpkg",
		"application WHERE FullVersion = '1.0-0'":                                                                        "dpkg",
		"application WHERE name = 'pre' AND FullVersion < '1.2-r0'":                                                      "apk",
		"application WHERE name = 'z' AND FullVersion < '1.3.1-1' COLLATE DEB":                                           "",
		"application WHERE name || FullVersion = 'bare1.0' AND length(version) < 4":                                      "apk; dpkg; rpm",
		"application WHERE name = 'k' AND version > 10":                                                                  "apk; dpkg; rpm",
		"application WHERE name = 'k' GROUP BY node HAVING max(version) > '9.5'":                                         "apk; dpkg; rpm",
		"node WHERE node_id IN (SELECT node_id FROM application WHERE name = 'z' AND version > '1.3.1')":                 "dpkg",
		"application a JOIN application b USING (node, name) WHERE a.version LIKE '2.a' AND a.version > b.version":       "dpkg",
		"node n WHERE (SELECT version FROM application WHERE node = n.node AND name = 'two' ORDER BY version) LIKE '%1'": "dpkg",
		"patch WHERE version > '1.3.1-1'":                                                                                "dpkg",
		"patch_change WHERE OldVersion > '1.3.1-1'":                                                                      "dpkg",
	} {
		h.want(t, f, "SELECT node FROM "+from+" ORDER BY 1", "", want)
	}
	if r, err := h.ask(f, "SELECT version < '1', 'version < 1' FROM application", ""); err != nil || r.Columns[0] != "version < '1'" || r.Rows[0][1] != "version < 1" {
		t.Errorf("the query's own text changed: %v, %v", r, err)
	}
	h.want(t, f, "SELECT node AS version FROM application WHERE name = 'z' ORDER BY version DESC", "", "rpm; dpkg; apk")
	h.want(t, f, "SELECT version FROM application WHERE name = 'z' AND version > '1.3.1' UNION SELECT '3' ORDER BY version", "", "1.3.dfsg-1; 3")

	for manager, want := range map[string]string{"dpkg": "2.a", "rpm": "2.1"} {
		h, f = formats(t, manager)
		h.want(t, f, "SELECT max(v) FROM (SELECT version v FROM application WHERE name = 'two')", "", want)
	}
}

func TestVersionWarnings(t *testing.T) {
	for _, managers := range [][]string{{"dpkg"}, {"dpkg", "rpm"}} {
		h, f := formats(t, managers...)
		for where, want := range map[string]string{
			"name = 'ssh' AND FullVersion < '9.2p1-2+deb12u9'":   "no epoch",
			"name = 'ssh' AND FullVersion < '9.2p1-2+deb12u3'":   "no epoch",
			"FullVersion = '9.2p1-2+deb12u3'":                    "no epoch",
			"name = 'ssh' AND FullVersion < '1:9.2p1-2+deb12u9'": "",
			"FullVersion < '2' AND name LIKE '%z'":               "",
			"Version < 9.10":                                     "write '9.10'",
			"9.10 > Version":                                     "write '9.10'",
			"Version NOT IN (8, 9.10)":                           "write '9.10'",
			"name = 'Version < 9.10' -- Version < 9.10":          "",
			"name = 'z' AND v < '1.3.1'":                         []string{"", "COLLATE DEB"}[len(managers)-1],
		} {
			r, err := h.ask(f, "SELECT node, version AS v FROM application WHERE "+where, "")
			testcheck.NoError(t, err)
			if got := strings.Join(r.Warnings, "\n"); !strings.Contains(got, want) || want == "" && got != "" {
				t.Errorf("%v, %s: warnings %q, want %q", managers, where, got, want)
			}
		}
	}
}

func FuzzOperands(f *testing.F) {
	f.Add(`SELECT max(a."Version") < 9.10 FROM x WHERE 'it''s' = [release] /* c */ ORDER BY version`)
	f.Add(". version . version IN (")
	f.Fuzz(func(t *testing.T, sql string) {
		all, end := tokenize(sql), 0
		all.unquotedVersion()
		for _, o := range all.operands() {
			all.isOnlyCompared(o)
			all.isOrderByTerm(o)
			if all[o.first].start < end {
				t.Errorf("operands overlap in %q", sql)
			}
			end = all[o.last].end
		}
	})
}

// No text makes the search for comparisons and clauses leave the query.
func FuzzComparisons(f *testing.F) {
	f.Add(`SELECT max(a) AS b FROM (SELECT * FROM x) WHERE labels->>'k' IN ('a', 1) AND 1 BETWEEN a AND CASE a WHEN 1 THEN 2 END LIMIT 1`)
	f.Add("a IN ( a BETWEEN")
	f.Add(") AS a coalesce(a, SELECT FROM (")
	f.Fuzz(func(t *testing.T, sql string) {
		all := tokenize(sql)
		excludeNulls(sql)
		all.computedNames()
		all.firstSubquery(all.selects(span{0, len(all) - 1}))
		for _, c := range all.comparisons(map[string]bool{"a": true, "labels": true}) {
			for _, s := range c.others {
				if s.first <= s.last && (s.first < 0 || s.last >= len(all)) {
					t.Errorf("%q: got an operand at the tokens %v, want it within %d", sql, s, len(all))
				}
			}
		}
	})
}
