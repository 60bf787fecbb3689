package inventorydb

import (
	"cmp"
	"errors"
	"fmt"
	"maps"
	"reflect"
	"slices"
	"strings"

	"github.com/ncruces/go-sqlite3"

	"fleet/node/fleet"
	"fleet/node/lib/lazyregexp"
	"fleet/node/lib/pkgversion"
	"fleet/node/spec/inventoryspec"
)

// dpkg and rpm order versions differently, and a query such as Version < '3.0' must use the right
// order for each row. Version columns therefore have a custom SQLite collation, PACKAGE.
//
// With one package format in the fleet, PACKAGE is that format's order. With several, it cannot
// tell which applies, because SQLite passes it only two strings. tagVersions then rewrites the query
// to put a tag in front of each compared value, as in "rpm\x013.0.7". The tag is the row's package
// manager or, in a table without that column, the host's node ID.
//
// The collation also watches for a common mistake. An epoch, the "1:" in "1:2.4", outranks the rest
// of a version, so a query for versions below '3.0' misses 1:2.4. See versionWarnings.
//
// Only views name these collations, so the index file stays readable by older releases.

// packageColumns maps each package version column to the column that gives its format.
var packageColumns = map[string]string{
	"application.version": "manager", "application.release": "manager", "application.fullversion": "manager",
	"patch.version": "node_id", "patch_change.oldversion": "node_id", "patch_change.newversion": "node_id",
}

// collation returns the COLLATE clause of a view's column, if it needs one.
func collation(table, column string) string {
	switch name := strings.ToLower(table + "." + column); {
	case packageColumns[name] != "":
		return " COLLATE PACKAGE"
	case name == "kernel.release":
		return " COLLATE KERNEL"
	}
	return ""
}

func compareKernels(a, b string) int {
	flavourA, versionA := pkgversion.Kernel(a)
	flavourB, versionB := pkgversion.Kernel(b)
	return cmp.Or(pkgversion.RPM(versionA, versionB), strings.Compare(flavourA, flavourB))
}

func compareAs(manager, a, b string) int {
	switch manager {
	case "dpkg":
		return pkgversion.Deb(a, b)
	case "rpm":
		return pkgversion.RPM(a, b)
	}
	return compareVersions(a, b)
}

const (
	tagEnd         = "\x01" // between the tag and the version; collectors remove control characters
	maxCached      = 50_000 // comparisons per query
	maxCachedBytes = 256    // of the two versions of a cached comparison
)

// packageOrder is the PACKAGE collation of one query.
type packageOrder struct {
	managers []string          // the package managers that occur in the index
	ofHost   map[string]string // manager by node ID
	literals map[string]bool   // strings in the query that look like versions
	cache    map[[2]string]int

	ambiguous string          // a literal whose order depends on the package format, where that was unknown
	epochless map[string]bool // literals without an epoch that were compared with a version that has one

	// assume is set by epochMatters. It returns the epoch to give a literal that lacks one.
	assume func(epoch string) string
}

// epochPrefix matches an epoch other than zero, such as "1:".
var epochPrefix = lazyregexp.New(`^0*[1-9][0-9]*:`)

// compare orders two versions, which may be tagged. It also records in o.ambiguous and
// o.epochless what versionWarnings needs.
func (o *packageOrder) compare(taggedA, taggedB string) int {
	if taggedA == taggedB {
		return 0
	}
	operands := [2]string{taggedA, taggedB}
	if order, ok := o.cache[operands]; ok {
		return order
	}

	managerA, a := o.untag(taggedA)
	managerB, b := o.untag(taggedB)
	manager := o.commonManager(managerA, managerB)
	order := compareAs(manager, o.noteMissingEpoch(a, b), o.noteMissingEpoch(b, a))

	// Without a known format, the result is reliable only if all formats in the fleet agree.
	if manager == "" {
		disagrees := func(other string) bool { return compareAs(other, a, b) != order }
		for _, operand := range operands {
			if o.literals[operand] && slices.ContainsFunc(o.managers, disagrees) {
				o.ambiguous = operand
			}
		}
	}

	if len(o.cache) < maxCached && len(taggedA)+len(taggedB) < maxCachedBytes {
		o.cache[operands] = order
	}
	return order
}

// commonManager returns the package manager whose order applies to two versions, given the manager
// of each. "" means unknown.
func (o *packageOrder) commonManager(a, b string) string {
	if len(o.managers) == 1 {
		return o.managers[0]
	}
	if a != "" && b != "" && a != b {
		return ""
	}
	return cmp.Or(a, b)
}

// untag splits a value into its package manager, which is "" without a tag, and its version.
func (o *packageOrder) untag(s string) (manager, version string) {
	tag, version, ok := strings.Cut(s, tagEnd)
	if !ok {
		return "", s
	}
	if manager, ok := o.ofHost[tag]; ok {
		return manager, version
	}
	return tag, version
}

// noteMissingEpoch records v if it is a literal that lacks the other version's epoch. It returns the
// version to compare: v itself, or v with an assumed epoch while epochMatters runs.
func (o *packageOrder) noteMissingEpoch(v, other string) string {
	if !o.literals[v] || strings.Contains(v, ":") {
		return v
	}
	if epoch := epochPrefix.FindString(other); epoch != "" {
		o.epochless[v] = true
		if o.assume != nil {
			return o.assume(epoch) + v
		}
	}
	return v
}

// addCollations registers the version orders on the query's connection.
func (q *queryRun) addCollations() error {
	o := &packageOrder{
		ofHost:    map[string]string{},
		literals:  map[string]bool{},
		cache:     map[[2]string]int{},
		epochless: map[string]bool{},
	}
	q.order = o

	// A quoted string that starts with a digit, such as '3.0.7', is taken for a version.
	for _, t := range q.tokens {
		if len(t.text) > 2 && t.text[0] == '\'' && isDigit(t.text[1]) {
			unquoted := q.request.Query[t.start+1 : t.end-1]
			o.literals[unquoted] = true
		}
	}

	err := q.db.CreateFunction("kernel_flavour", 1, sqlite3.DETERMINISTIC|sqlite3.INNOCUOUS, func(ctx sqlite3.Context, args ...sqlite3.Value) {
		flavour, _ := pkgversion.Kernel(boundedText(args[0].RawText()))
		ctx.ResultText(flavour)
	})
	collations := map[string]func(a, b string) int{
		"PACKAGE": o.compare,
		"DEB":     pkgversion.Deb,
		"RPM":     pkgversion.RPM,
		"KERNEL":  compareKernels,
	}
	for name, compare := range collations {
		collate := func(x, y []byte) int { return compare(boundedText(x), boundedText(y)) }
		err = errors.Join(err, q.db.CreateCollation(name, collate))
	}
	if err := errors.Join(err, q.addCustomTypes()); err != nil {
		return err
	}
	return q.readManagers(o)
}

// boundedText truncates a value before it is parsed as a version. A query can build a huge one, the
// parsers allocate for each segment, and SQLite cannot interrupt them.
func boundedText(value []byte) string {
	return string(value[:min(len(value), inventoryspec.MaxText)])
}

// readManagers finds the package formats in the fleet, if the query can compare package versions.
func (q *queryRun) readManagers(o *packageOrder) error {
	query := strings.ToLower(q.request.Query)
	patches := strings.Contains(query, "patch")
	if !patches && !strings.Contains(query, "application") {
		return nil
	}

	// Snaps are left out, so that a fleet of Ubuntu hosts still has one format.
	err := q.db.run("SELECT DISTINCT Manager FROM row_application WHERE Manager IS NOT 'snap' LIMIT 8", func(s *sqlite3.Stmt) error {
		o.managers = append(o.managers, s.ColumnText(0))
		return nil
	})
	if err != nil {
		return err
	}
	// Only the patch tables lack a column for the format, and need that of their host.
	if !patches || len(o.managers) < 2 {
		return nil
	}

	// A host can have a few packages of a foreign format, so take the majority of a sample.
	const sampleOfHost = `
		SELECT Manager
		FROM has_application JOIN row_application USING ("row id")
		WHERE "host id" = id AND Manager IS NOT 'snap'
		LIMIT 31`
	const mostCommon = `SELECT Manager FROM (` + sampleOfHost + `) GROUP BY 1 ORDER BY count(*) DESC`
	managerByHost := `SELECT node, (` + mostCommon + `) FROM host WHERE ` + q.onlyHostsCondition()
	return q.db.run(managerByHost, func(s *sqlite3.Stmt) error {
		o.ofHost[s.ColumnText(0)] = s.ColumnText(1)
		return nil
	})
}

// versionWarnings describes the version comparisons that can silently miss hosts.
func (q *queryRun) versionWarnings(r *fleet.QueryInventoryResult) (warnings []string) {
	if n := q.tokens.unquotedVersion(); n != "" {
		warnings = append(warnings, fmt.Sprintf("the version %.40s is not quoted, so SQL reads it as a number (9.10 becomes 9.1): write '%.40[1]s'", n))
	}
	if v := q.order.ambiguous; v != "" {
		warnings = append(warnings, fmt.Sprintf("the comparison with '%.60s' depends on the package format: compare the table's column directly, or add COLLATE DEB or COLLATE RPM", v))
	}
	if literals := slices.Sorted(maps.Keys(q.order.epochless)); len(literals) > 0 && q.epochMatters(r) {
		warnings = append(warnings, fmt.Sprintf("'%.200s' has no epoch, but the package has one and always compares as newer: write EPOCH:VERSION, as FullVersion shows it",
			strings.Join(literals, "' or '")))
	}
	return warnings
}

// epochMatters reruns the query with an epoch added to the version literals that lack one, and
// reports whether the result changes. It tries a higher and an equal epoch. This avoids
// warnings about rows that SQLite compared but another condition filtered out.
func (q *queryRun) epochMatters(r *fleet.QueryInventoryResult) bool {
	higherEpoch := func(epoch string) string { return "1" + epoch } // "2:" becomes "12:"
	sameEpoch := func(epoch string) string { return epoch }

	for _, assume := range []func(string) string{higherEpoch, sameEpoch} {
		clear(q.order.cache)
		q.order.assume = assume
		if again, err := q.run(); err != nil || !reflect.DeepEqual(again.Rows, r.Rows) {
			return true
		}
	}
	return false
}
