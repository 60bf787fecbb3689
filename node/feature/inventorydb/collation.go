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

// Package versions have the collation PACKAGE. With one package format in the fleet,
// that is the format's order. With several, a collation cannot tell which applies, so
// tagVersions prefixes compared values with their row's format. Only views name these
// collations: the index file stays readable by older releases.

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
	tagEnd    = "\x01" // between the tag and the version; collectors remove control characters
	maxCached = 50_000 // comparisons per query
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
func (o *packageOrder) compare(a, b string) int {
	if a == b {
		return 0
	}
	key := [2]string{a, b}
	if c, ok := o.cache[key]; ok {
		return c
	}

	managerA, a := o.untag(a)
	managerB, b := o.untag(b)
	manager := cmp.Or(managerA, managerB)
	if len(o.managers) == 1 {
		manager = o.managers[0]
	} else if managerB != "" && managerB != manager {
		manager = ""
	}
	c := compareAs(manager, o.checkEpoch(a, b), o.checkEpoch(b, a))

	// Without a known format, the result is reliable only if all formats in the fleet agree.
	disagrees := func(m string) bool { return compareAs(m, a, b) != c }
	for _, v := range key {
		if manager == "" && o.literals[v] && slices.ContainsFunc(o.managers, disagrees) {
			o.ambiguous = v
		}
	}

	if len(o.cache) < maxCached && len(key[0])+len(key[1]) < 256 {
		o.cache[key] = c
	}
	return c
}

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

// checkEpoch notes if v is a literal that lacks the other version's epoch. It returns v,
// with an assumed epoch while epochMatters runs.
func (o *packageOrder) checkEpoch(v, other string) string {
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
func (a *queryRun) addCollations() error {
	o := &packageOrder{
		ofHost:    map[string]string{},
		literals:  map[string]bool{},
		cache:     map[[2]string]int{},
		epochless: map[string]bool{},
	}
	a.order = o
	for _, t := range a.tokens {
		if len(t.text) > 2 && t.text[0] == '\'' && isDigit(t.text[1]) {
			o.literals[a.q.Query[t.start+1:t.end-1]] = true
		}
	}

	err := a.db.CreateFunction("kernel_flavour", 1, sqlite3.DETERMINISTIC|sqlite3.INNOCUOUS, func(ctx sqlite3.Context, args ...sqlite3.Value) {
		release := args[0].RawText()
		flavour, _ := pkgversion.Kernel(string(release[:min(len(release), inventoryspec.MaxText)]))
		ctx.ResultText(flavour)
	})
	collations := map[string]func(a, b string) int{
		"PACKAGE": o.compare,
		"DEB":     pkgversion.Deb,
		"RPM":     pkgversion.RPM,
		"KERNEL":  compareKernels,
	}
	for name, compare := range collations {
		err = errors.Join(err, a.db.CreateCollation(name, func(a, b []byte) int {
			// A collation cannot be interrupted, and the libraries allocate per segment.
			return compare(string(a[:min(len(a), inventoryspec.MaxText)]), string(b[:min(len(b), inventoryspec.MaxText)]))
		}))
	}
	if err != nil {
		return err
	}
	return a.readManagers(o)
}

// readManagers finds the package formats in the fleet, if the query can compare package versions.
func (a *queryRun) readManagers(o *packageOrder) error {
	query := strings.ToLower(a.q.Query)
	patches := strings.Contains(query, "patch")
	if !patches && !strings.Contains(query, "application") {
		return nil
	}

	err := a.db.run("SELECT DISTINCT Manager FROM row_application LIMIT 8", func(s *sqlite3.Stmt) error {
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
	return a.db.run(`SELECT node, (SELECT Manager FROM
	(SELECT Manager FROM has_application JOIN row_application USING ("row id") WHERE "host id" = id LIMIT 31)
GROUP BY 1 ORDER BY count(*) DESC) FROM host WHERE `+a.requested(), func(s *sqlite3.Stmt) error {
		o.ofHost[s.ColumnText(0)] = s.ColumnText(1)
		return nil
	})
}

// versionWarnings describes the version comparisons that can silently miss hosts.
func (a *queryRun) versionWarnings(r *fleet.QueryInventoryResult) (warnings []string) {
	if n := a.tokens.unquotedVersion(); n != "" {
		warnings = append(warnings, fmt.Sprintf("the version %.40s is not quoted, so SQL reads it as a number (9.10 becomes 9.1): write '%.40[1]s'", n))
	}
	if v := a.order.ambiguous; v != "" {
		warnings = append(warnings, fmt.Sprintf("the comparison with '%.60s' depends on the package format: compare the table's column directly, or add COLLATE DEB or COLLATE RPM", v))
	}
	if literals := slices.Sorted(maps.Keys(a.order.epochless)); len(literals) > 0 && a.epochMatters(r) {
		warnings = append(warnings, fmt.Sprintf("'%.200s' has no epoch, but the package has one and always compares as newer: write EPOCH:VERSION, as FullVersion shows it",
			strings.Join(literals, "' or '")))
	}
	return warnings
}

// epochMatters reruns the query with an epoch added to the version literals that lack one, and
// reports whether the result changes. It tries a higher and an equal epoch. This avoids
// warnings about rows that SQLite compared but another condition filtered out.
func (a *queryRun) epochMatters(r *fleet.QueryInventoryResult) bool {
	for _, prefix := range []string{"1", ""} { // the epoch "2:" becomes "12:", and then stays "2:"
		clear(a.order.cache)
		a.order.assume = func(epoch string) string { return prefix + epoch }
		if again, err := a.run(); err != nil || !reflect.DeepEqual(again.Rows, r.Rows) {
			return true
		}
	}
	return false
}
