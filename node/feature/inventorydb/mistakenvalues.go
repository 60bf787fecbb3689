package inventorydb

// This file checks one value that a query compares with a column: first against the column's type,
// and then against the values that hosts can report, or have reported.

import (
	"fmt"
	"maps"
	"path"
	"slices"
	"strings"

	"github.com/ncruces/go-sqlite3"

	"fleet/node/feature/inventory"
	"fleet/node/lib/lazyregexp"
	"fleet/node/spec/association"
	"fleet/node/spec/inventoryspec"
)

// storedTime matches a time as queries see it, or its start.
var storedTime = lazyregexp.New(`^[0-9]{4}(-[0-9]{2}(-[0-9]{2}.*)?)?$`)

// whyNoMatch returns why comparing a column with a value cannot do what the author meant, or "".
func (q *queryRun) whyNoMatch(c condition, v constant) (string, error) {
	text, isText := v.value.(string)
	switch {
	case strings.EqualFold(v.sql, "null"):
		return fmt.Sprintf("a comparison of %s with NULL is never true: use IS NULL or IS NOT NULL", c.attribute), nil
	case v.value == nil:
		return "", nil // see invalidTimes
	case c.custom && c.test == orderTest && !unquotedDate.MatchString(v.sql):
		return q.whyMisordered(c, v)
	case c.function == "coalesce", c.function == "ifnull":
		return "", nil // the value can be the default
	case c.label != "":
		return q.whyNoLabel(c, v), nil
	case c.test == likeTest:
		return q.whyNoPattern(c, text)
	case c.test == equalTest && isText && text == "":
		return fmt.Sprintf("%s is never '', because an empty value is NULL: use IS NULL", c.attribute), nil
	case isText && text == "":
		return "", nil
	case c.kind == inventoryspec.Moment:
		return whyNoTime(c, v), nil
	case c.kind == inventoryspec.Digits && isText && !decimal.MatchString(strings.TrimSpace(text)):
		return fmt.Sprintf("%s is a number, but %.60s is text: write a number without a unit, or 1 for true and 0 for false", c.attribute, v.sql), nil
	case c.key() == "file.mode" && !fileMode.MatchString(fmt.Sprint(v.value)):
		return fmt.Sprintf("Mode is text with four digits, so it cannot be compared with %.60s: write it like '0644'", v.sql), nil
	case c.custom && v.isNumber() && unquotedDate.MatchString(v.sql):
		return fmt.Sprintf("the date %s is not quoted, so SQL reads it as the number %v: write '%[1]s'", v.sql, v.value), nil
	case c.test == orderTest:
		return "", nil
	case c.function == "lower" && text != strings.ToLower(text), c.function == "upper" && text != strings.ToUpper(text):
		return fmt.Sprintf("%s(%s) is never %.60s: remove %[1]s(), because comparisons ignore case", c.function, c.attribute, v.sql), nil
	}

	isValue := func(known string) bool { return strings.EqualFold(known, fmt.Sprint(v.value)) }
	if known := columnValues[c.key()]; known != nil && !slices.ContainsFunc(known, isValue) {
		return fmt.Sprintf("%s.%s is never %.60s: use one of '%s'", c.table, c.attribute, v.sql, strings.Join(known, "', '")), nil
	}
	if !isText {
		return "", nil
	}
	return q.whyNotStored(c, text)
}

var (
	fileMode     = lazyregexp.New(`^[0-7]{4}$`)
	unquotedDate = lazyregexp.New(`^[0-9]{4}-[0-9]{2}-[0-9]{2}$`)
)

// whyNoTime checks a value that is compared with a time.
func whyNoTime(c condition, v constant) string {
	text, _ := v.value.(string)
	switch {
	case unquotedDate.MatchString(v.sql):
		return fmt.Sprintf("the date %s is not quoted, so SQL reads it as the number %v: write '%[1]s'", v.sql, v.value)
	case !storedTime.MatchString(text):
		return fmt.Sprintf("%s is a time, but %.60s is not: write '2026-12-31 23:59:59' or datetime('now', '-7 days')", c.attribute, v.sql)
	case c.test == equalTest && len(text) < len("2026-12-31 23:59:59"):
		return fmt.Sprintf("%s includes the time of day, so it is never %.60s: compare date(%[1]s)", c.attribute, v.sql)
	}
	return ""
}

// nameColumns are the columns whose values never have the wildcard *.
var nameColumns = []string{"application.name", "service.name", "user.name", "cve.package", "cve.cve"}

// pathColumns are the columns with the name or path of a file, which can contain any character.
var pathColumns = []string{"file.name", "file.path", "file.installeddir", "certificate.path", "mount.path"}

// whyNoPattern checks a pattern of LIKE.
func (q *queryRun) whyNoPattern(c condition, pattern string) (string, error) {
	isName := slices.Contains(nameColumns, c.key()) || slices.Contains(pathColumns, c.key())
	if isName && strings.Contains(pattern, "*") {
		return fmt.Sprintf("* is not a wildcard in LIKE '%.60s': use %%", pattern), nil
	}
	if pattern == "" || strings.Contains(pattern, "%") || usualEndings[c.key()] == "" {
		return "", nil
	}

	// The _ in node_exporter is a wildcard, but does not stand for a missing ending.
	if match, err := q.storedValue(c, sqlite3.QuoteIdentifier(c.attribute)+" LIKE ?", pattern); match != "" || err != nil {
		return "", err
	}
	return q.whyIncomplete(c, pattern)
}

// columnValues lists all values of the columns that have only a few. A value that a collector gains
// must be added here.
var columnValues = map[string][]string{
	"application.manager":          {"dpkg", "rpm", "apk", "snap", "windows", "app", "pkg"},
	"association.severity":         association.Severities,
	"association.status":           {"InSync", "Corrected", "Drifted", "Failed", "Unknown"},
	"component.status":             {"installed", "incomplete"},
	"cve.severity":                 {"critical", "high", "medium", "low", "negligible"},
	"cve.status":                   {"fix available", "needs subscription", "no fix yet", "still running", "unknown"},
	"instance.platformtype":        {"Linux", "Windows", "MacOS"},
	"network.state":                {"up", "down"},
	"patch.state":                  {"Installed", "Missing", "Failed", "InstalledOther", "InstalledRejected", "InstalledPendingReboot", "NotApplicable"},
	"port.protocol":                {"tcp", "udp"},
	"scap_result.severity":         {"high", "medium", "low", "info", "unknown"},
	"service.starttype":            {"Automatic", "Manual", "Disabled"},
	"service.status":               {"Running", "Exited", "Stopped", "Failed", "Starting", "Stopping", "Paused"},
	"system.cpuhyperthreadenabled": {"true", "false"},
	"user.password":                {"set", "locked", "none"},
}

// unitName matches the name of a systemd unit that the table "service" can have.
var unitName = lazyregexp.New(`(?i)\.(service|mount|automount|swap|socket|timer|path)$`)

// usualEndings has the LIKE patterns of what authors leave out of a value: Debian for Debian GNU/Linux.
var usualEndings = map[string]string{
	"instance.platformname":    " %",
	"instance.platformversion": ".%",
	"service.name":             ".service",
	"timer.name":               ".timer",
}

// whyNotStored checks text that a column must equal against what the hosts have reported.
func (q *queryRun) whyNotStored(c condition, text string) (string, error) {
	noWildcards := fmt.Sprintf("= and IN have no wildcards, so %s is never '%.60s': use LIKE with %%", c.attribute, text)
	isPath := slices.Contains(pathColumns, c.key())

	switch key := c.key(); {
	case slices.Contains(nameColumns, key) && strings.ContainsAny(text, "*%"):
		return noWildcards, nil
	case isPath && strings.ContainsAny(text, "*%?"):
		return q.unlessStored(c, text, noWildcards)
	case isPath && text != "/" && strings.HasSuffix(text, "/"):
		return q.unlessStored(c, text, fmt.Sprintf("%s never ends with a slash: write '%s'", c.attribute, path.Clean(text)))
	case c.custom:
		return q.whyOtherBoolean(c, text)
	case key == "certificate.path" && !inventory.SearchesForCertificate(text):
		return q.unlessStored(c, text, "hosts do not search for certificates in "+text)
	case key == "mount.filesystem" && strings.EqualFold(text, "tmpfs"), key == "mount.path" && text == "/dev/shm":
		return q.unlessStored(c, text, "the table mount has only persistent file systems, so it does not list "+text)
	case usualEndings[key] != "":
		return q.whyIncomplete(c, text)
	}
	return "", nil
}

// storedValue returns a column of the first row of c's table that meets an SQL condition, or "". For
// a caller who may read only some hosts, that table is a copy with only their rows.
func (q *queryRun) storedValue(c condition, where string, args ...any) (value string, _ error) {
	query := fmt.Sprintf(`SELECT %s FROM "row_%s" WHERE %s ORDER BY 1 LIMIT 1`, sqlite3.QuoteIdentifier(c.attribute), c.table, where)
	err := q.db.run(query, func(s *sqlite3.Stmt) error {
		value = s.ColumnText(0)
		return nil
	}, args...)
	return value, err
}

// unlessStored returns why, or "" if a host has reported the text after all.
func (q *queryRun) unlessStored(c condition, text, why string) (string, error) {
	same, err := q.storedValue(c, sqlite3.QuoteIdentifier(c.attribute)+" = ?", text)
	if same != "" || err != nil {
		return "", err
	}
	return fmt.Sprintf("%.300s", why), nil
}

// whyIncomplete checks whether text lacks the usual ending of its column.
func (q *queryRun) whyIncomplete(c condition, text string) (string, error) {
	complete, err := q.storedValue(c, sqlite3.QuoteIdentifier(c.attribute)+" LIKE ?", text+usualEndings[c.key()])
	if err != nil {
		return "", err
	}

	// A name that no host has yet is also wrong if all hosts use systemd, unless the query names units
	// too. Names with capitals or dots are probably meant for Windows or macOS.
	looksLikeUnit := text == strings.ToLower(text) && !strings.Contains(text, ".")
	isUnit := func(name string) bool { return unitName.MatchString(name) }
	if complete == "" && c.table == "service" && looksLikeUnit && !slices.ContainsFunc(q.testedTexts(c.key()), isUnit) {
		other, err := q.storedValue(c, "Name NOT LIKE '%.service' AND Status IS NOT 'Failed'")
		if other != "" || err != nil {
			return "", err
		}
		if unit, err := q.storedValue(c, "Name LIKE '%.service'"); unit == "" || err != nil {
			return "", err
		}
		complete = text + ".service"
	}

	isComplete := func(other string) bool { return strings.EqualFold(other, complete) }
	if complete == "" || slices.ContainsFunc(q.testedTexts(c.key()), isComplete) {
		return "", nil
	}
	return q.unlessStored(c, text, fmt.Sprintf("no host has the %s.%s '%.60s': did you mean '%.60s'?", c.table, c.attribute, text, complete))
}

// testedTexts returns the texts that the query compares with the column "table.column".
func (q *queryRun) testedTexts(key string) (texts []string) {
	for _, c := range q.conditions {
		for _, v := range c.values {
			if text, ok := v.value.(string); ok && c.key() == key {
				texts = append(texts, text)
			}
		}
	}
	return texts
}

// whyNoLabel checks a value that is compared with a label. Unlike other text, labels are case-sensitive.
func (q *queryRun) whyNoLabel(c condition, v constant) string {
	text, isText := v.value.(string)
	switch {
	case !isText:
		const why = "labels are text, so %.60s cannot be compared with the number %.60s: quote it, or use CAST(labels->>'%.60[1]s' AS INTEGER)"
		return fmt.Sprintf(why, c.label, v.sql)
	case c.asJSON && !strings.HasPrefix(text, `"`) && c.test != likeTest:
		return fmt.Sprintf("labels->'%.60s' includes the quotes of JSON: use labels->>'%.60[1]s'", c.label)
	}

	labels := q.labelsInUse()
	if key := otherCase(labels, c.label); key != "" {
		return fmt.Sprintf("no host has the label '%.60s', and labels are case-sensitive: did you mean '%.60s'?", c.label, key)
	}
	if value := otherCase(labels[c.label], text); value != "" && c.function == "" && c.test != likeTest && c.test != orderTest {
		return fmt.Sprintf("no host has the label %.60s=%.60s, and labels are case-sensitive: did you mean '%.60s'?", c.label, text, value)
	}
	return ""
}

// otherCase returns the key of m that differs from text only in case, unless m has text itself.
func otherCase[V any](m map[string]V, text string) string {
	if _, exact := m[text]; exact {
		return ""
	}
	for _, key := range slices.Sorted(maps.Keys(m)) {
		if strings.EqualFold(key, text) {
			return key
		}
	}
	return ""
}

// labelsInUse returns the values of each label on the queried hosts.
func (q *queryRun) labelsInUse() map[string]map[string]bool {
	if q.labels != nil {
		return q.labels
	}
	q.labels = map[string]map[string]bool{}
	for _, n := range q.nodes() {
		for key, value := range n.Labels {
			if q.labels[key] == nil {
				q.labels[key] = map[string]bool{}
			}
			q.labels[key][value] = true
		}
	}
	return q.labels
}
