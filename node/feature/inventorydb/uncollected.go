package inventorydb

// A host can report a table without the data that a query tests: it lists only the files that it was
// told to, and its custom file can lack an attribute. It then has no matching row, which would look
// like a pass. This file records doubts about such hosts, which makes them unknown.

import (
	"cmp"
	"fmt"
	"path"
	"slices"
	"strings"

	"github.com/ncruces/go-sqlite3"

	"fleet/node/feature/inventory"
	"fleet/node/fleet"
)

const fileType = "AWS:File"

func (q *queryRun) addDoubt(host fleet.NodeID, why string) {
	q.doubts[host] = cmp.Or(q.doubts[host], why)
}

// requireValues records a doubt about each host that has rows, but no usable value in a column that
// a rule tests.
func (q *queryRun) requireValues() error {
	// A rule that handles a missing value itself needs no help.
	optional := map[string]bool{}
	for _, c := range q.conditions {
		hasDefault := c.function == "coalesce" || c.function == "ifnull"
		withEmpty := slices.ContainsFunc(c.values, func(v constant) bool { return v.value == "" })
		optional[c.key()] = optional[c.key()] || c.test == nullTest || hasDefault || withEmpty
	}

	checked := map[string]bool{}
	for _, c := range q.conditions {
		canBeMissing := c.custom || c.key() == "user.password" // that requires access to /etc/shadow
		if !canBeMissing || optional[c.key()] || c.test == sortTest {
			continue
		}

		column := sqlite3.QuoteIdentifier(c.attribute)
		usable := column + " IS NOT NULL"
		why := fmt.Sprintf("the host reports no %s in %s", c.attribute, c.table)
		if q.requiresNumber(c) {
			usable = "typeof(typed_value(" + column + ")) IN ('integer', 'real')"
			why = fmt.Sprintf("the host reports no number, true or false for %s in %s", c.attribute, c.table)
		}

		query := fmt.Sprintf(`SELECT node_id FROM temp."%s" GROUP BY 1 HAVING NOT max(%s)`, c.table, usable)
		if checked[query] {
			continue
		}
		checked[query] = true
		err := q.db.run(query, func(s *sqlite3.Stmt) error {
			q.addDoubt(fleet.NodeID(s.ColumnText(0)), why)
			return nil
		})
		if err != nil {
			return err
		}
	}
	return nil
}

// requiresNumber reports whether a condition cannot judge text. "Room = 12" is simply false for B12,
// but "Encrypted = false" proves nothing about "no".
func (q *queryRun) requiresNumber(c condition) bool {
	isBoolean := func(v constant) bool { return strings.EqualFold(v.sql, "true") || strings.EqualFold(v.sql, "false") }
	isEquality := c.test == equalTest || c.test == unequalTest
	return c.custom && q.treatsAsNumber(c) && (!isEquality || slices.ContainsFunc(c.values, isBoolean))
}

// A wantedFile is what a query looks for in the table "file". dir or name is "" if any will do.
type wantedFile struct {
	dir, name string
	anyDepth  bool   // the file can be in a subdirectory of dir
	text      string // for messages
}

// wantedFiles returns the files that the conditions of the query select.
func (q *queryRun) wantedFiles() (all []wantedFile) {
	for _, c := range q.conditions {
		if c.table != "file" || (c.test != equalTest && c.test != likeTest) || q.tokens.is(c.before, "not") {
			continue
		}
		for _, v := range c.values {
			text, _ := v.value.(string)
			if w, ok := wantedFileOf(c, text); ok {
				all = append(all, w)
			}
		}
	}
	return all
}

// wantedFileOf converts one value of a condition. ok is false if it selects no particular file.
func wantedFileOf(c condition, text string) (_ wantedFile, ok bool) {
	start, _, hasWildcard := strings.Cut(text, "%")
	hasWildcard = hasWildcard && c.test == likeTest

	w := wantedFile{text: text}
	switch key := c.key(); {
	case hasWildcard && (key == "file.path" || key == "file.installeddir"):
		w.dir, w.anyDepth = path.Dir(start), true
		return w, strings.Contains(start, "/")
	case hasWildcard:
		return w, false
	case key == "file.path":
		w.dir, w.name = path.Dir(text), path.Base(text)
	case key == "file.installeddir":
		w.dir, w.text = text, "the files in "+text
	case key == "file.name":
		w.name = text
	}
	return w, text != "" && (w.dir != "" || w.name != "")
}

// requireFiles records a doubt about each host that does not look for the files that the query does.
// A host that looks for a file and does not have it is known.
func (q *queryRun) requireFiles(nodes []*fleet.Node) error {
	wanted := q.wantedFiles()
	if len(wanted) == 0 && q.request.ListNodes {
		wanted = []wantedFile{{text: "any files"}}
	}
	if !q.asked[fileType] || len(wanted) == 0 {
		return nil
	}

	// Older agents do not report their patterns, but the files that they have found count too.
	unlisted := map[fleet.NodeID][]wantedFile{}
	for _, n := range nodes {
		unlisted[n.ID] = wanted
	}
	for _, source := range [][2]string{{"file_pattern", "Pattern"}, {"file", "Path"}} {
		err := q.eachValue(source[0], source[1], func(host fleet.NodeID, pattern string) {
			isListed := func(w wantedFile) bool { return inventory.PatternCovers(pattern, w.dir, w.name, w.anyDepth) }
			if slices.ContainsFunc(unlisted[host], isListed) {
				unlisted[host] = slices.DeleteFunc(slices.Clone(unlisted[host]), isListed)
			}
		})
		if err != nil {
			return err
		}
	}

	for host, files := range unlisted {
		if len(files) > 0 {
			const why = `the host does not list %.200s: add a pattern to "files" in its inventory directory, or upgrade its agent`
			q.addDoubt(host, fmt.Sprintf(why, files[0].text))
		}
	}
	return q.requireChecksums(wanted)
}

// requireChecksums records a doubt about each host on which a wanted file is too large to have the
// checksum that the query tests.
func (q *queryRun) requireChecksums(wanted []wantedFile) error {
	var tests []test
	for _, c := range q.conditions {
		if c.key() == "file.sha256" {
			tests = append(tests, c.test)
		}
	}
	if len(tests) == 0 || slices.Contains(tests, nullTest) {
		return nil
	}

	return q.db.run("SELECT node_id, Path FROM temp.file WHERE SHA256 IS NULL ORDER BY 2", func(s *sqlite3.Stmt) error {
		name := s.ColumnText(1)
		if slices.ContainsFunc(wanted, func(w wantedFile) bool { return inventory.PatternCovers(name, w.dir, w.name, w.anyDepth) }) {
			q.addDoubt(fleet.NodeID(s.ColumnText(0)), fmt.Sprintf("%.200s is too large to have a checksum in the inventory", name))
		}
		return nil
	})
}

// eachValue passes one column of each row of an inventory table to take, with its host.
func (q *queryRun) eachValue(table, column string, take func(fleet.NodeID, string)) error {
	query := `
		SELECT node_id, ` + column + `
		FROM "all hosts" n
		CROSS JOIN main.has_` + table + ` h ON h."host id" = n.host
		JOIN main.row_` + table + ` USING ("row id")
		WHERE ` + q.dayCondition()
	return q.db.run(query, func(s *sqlite3.Stmt) error {
		take(fleet.NodeID(s.ColumnText(0)), s.ColumnText(1))
		return nil
	})
}
