package inventorydb

// A name that no host has can be a typing error. But the rule can also be older than the first host
// with that label, or be about a package that nobody has installed. The data cannot tell these apart,
// so this file gives only advice: unknown hosts would fail a healthy fleet for as long as it stays so.

import (
	"fmt"
	"maps"
	"slices"
	"strings"

	"fleet/node/document"
	"fleet/node/fleet"
)

// hostName is the column "node", which every table has.
var hostName = viewColumn{table: "node", attribute: "node"}

// adviceOnName returns a warning if no host has the package, label or name that c looks for, or "".
func (q *queryRun) adviceOnName(c condition, v constant) (string, error) {
	text, isText := v.value.(string)
	switch {
	case !isText || c.function == "coalesce" || c.function == "ifnull":
		return "", nil
	case c.key() == "application.name" && (c.test == equalTest || c.test == unequalTest):
		return q.whySourceName(c, text)
	case !q.judgesWholeFleet():
		return "", nil
	case c.label != "":
		return q.absentLabel(c, text), nil
	case c.viewColumn == hostName && c.test == equalTest:
		return q.absentHost(text), nil
	}
	return "", nil
}

// judgesWholeFleet reports whether the query is a rule that sees all present hosts. Otherwise, the host
// that it means can be one that the caller may not read, or that joined after the queried day.
func (q *queryRun) judgesWholeFleet() bool {
	r := q.request
	return r.ListNodes && r.Scope == nil && len(r.Only) == 0 && len(r.Exclude) == 0 && q.at == nil
}

// absentLabel checks the key of a label, and the value that it must equal.
func (q *queryRun) absentLabel(c condition, value string) string {
	labels := q.labelsInUse()
	values := labels[c.label]

	// A rule that exempts hosts, as with IS NOT 'yes', expects the label to be missing.
	testsForNull := func(other condition) bool { return other.label == c.label && other.test == nullTest }
	acceptsMissing := (q.tokens.is(c.after, "is") && c.test == unequalTest) || slices.ContainsFunc(q.conditions, testsForNull)

	switch {
	case values == nil && !acceptsMissing:
		return q.absent(fmt.Sprintf("no host has the label '%.60s'", c.label), c.label, slices.Sorted(maps.Keys(labels)))
	case values != nil && !values[value] && c.test == equalTest && c.function == "":
		return q.absent(fmt.Sprintf("no host has the label %.60s=%.60s", c.label, value), value, slices.Sorted(maps.Keys(values)))
	}
	return ""
}

// absentHost checks the name of a host.
func (q *queryRun) absentHost(name string) string {
	nodes := q.nodes()
	if slices.ContainsFunc(nodes, func(n *fleet.Node) bool { return strings.EqualFold(n.Name, name) }) {
		return ""
	}
	// Host names often differ by one digit, so a similar one is no evidence of a typing error.
	return q.absent(fmt.Sprintf("no host is named '%.60s'", name), name, nil)
}

// absent completes the warning that word is none of the known ones. It returns "" for a rule such as
// "node WHERE labels->>'quarantine' = 'yes'", which forbids the label, and so is right to find none.
func (q *queryRun) absent(warning, word string, known []string) string {
	if meant := document.Meant(word, known); meant != "" {
		return fmt.Sprintf("%s: did you mean '%.60s'?", warning, meant)
	}
	if len(q.asked) == 0 && !q.tokens.has(span{0, len(q.tokens) - 1}, "and") {
		return ""
	}
	return warning + ", so that condition selects no host"
}

// whySourceName checks whether a query for old versions names a source package, as advisories do.
// openssh is only that, but cups is also a package, which a host with libcups2 need not have.
func (q *queryRun) whySourceName(c condition, name string) (string, error) {
	comparesVersion := func(other condition) bool { return packageColumns[other.key()] != "" && other.test == orderTest }
	if !slices.ContainsFunc(q.conditions, comparesVersion) {
		return "", nil
	}
	if same, err := q.storedValue(c, "Name = ?", name); same != "" || err != nil {
		return "", err
	}

	binary, err := q.storedValue(c, "Source = ?", name)
	if binary == "" || err != nil {
		return "", err
	}
	return fmt.Sprintf("no host has a package named '%.60s', but %.60s is built from that source: to include it, use Source = '%.60[1]s'", name, binary), nil
}
