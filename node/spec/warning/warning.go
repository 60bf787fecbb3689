// Package warning is the catalogue of everything that "fleet status" can warn about. Metrics, events
// and the console show the same warnings, and docs/reference/warning.md is generated from the catalogue.
package warning

import (
	"fmt"
	"slices"
	"strings"

	"fleet/node/fleet"
	"fleet/node/lib/lazyregexp"
)

// Severity says how soon someone should act.
type Severity string

// The severities.
const (
	Critical Severity = "critical"
	Problem  Severity = "problem"
	Notice   Severity = "notice"
)

// A Kind is one row of the catalogue. Rows that share a code are wordings of the same warning.
type Kind struct {
	Code     string // never changes
	Severity Severity
	Title    string

	Text, Remedy string // with {placeholders}
}

var catalogue []Kind

func define(code string, severity Severity, title, text, remedy string) Kind {
	catalogue = append(catalogue, Kind{code, severity, title, text, remedy})
	return catalogue[len(catalogue)-1]
}

func (k Kind) variant(text, remedy string) Kind {
	return define(k.Code, k.Severity, k.Title, text, remedy)
}

var placeholder = lazyregexp.New(`\{[a-z]+\}`)

// With returns the warning with one value for each distinct placeholder, in the order of first use.
// TestWarningsGetTheirValues checks the number of values at each call.
func (k Kind) With(values ...any) fleet.Warning {
	var names []string
	fill := func(name string) string {
		if !slices.Contains(names, name) {
			names = append(names, name)
		}
		if i := slices.Index(names, name); i < len(values) {
			return fmt.Sprint(values[i])
		}
		return name
	}

	message := placeholder.ReplaceAllStringFunc(k.Text, fill)
	w := fleet.Warning{Code: k.Code, Message: message, Remedy: placeholder.ReplaceAllStringFunc(k.Remedy, fill)}

	if i := slices.IndexFunc(names, func(name string) bool { return slices.Contains(subjects, name) }); i >= 0 {
		w.Subject = fill(names[i])
	}
	return w
}

// subjects are the placeholders whose value is the Subject of a warning.
var subjects = []string{"{name}", "{host}", "{runbook}", "{schedule}"}

// Of returns the first row with a code, in any letter case. A code from a newer release is a Problem.
func Of(code string) (_ Kind, known bool) {
	for _, k := range catalogue {
		if strings.EqualFold(k.Code, code) {
			return k, true
		}
	}
	return Kind{Code: code, Severity: Problem, Title: code}, false
}

// Codes returns all codes, sorted.
func Codes() (codes []string) {
	for _, k := range catalogue {
		codes = append(codes, k.Code)
	}
	slices.Sort(codes)
	return slices.Compact(codes)
}

// MoreWork returns one summary warning for n further pieces of standing work that have the same warning.
func MoreWork(code string, n int) fleet.Warning {
	return fleet.Warning{
		Code:    code,
		Message: fmt.Sprintf("%d more warnings have the code %s", n, code),
		Remedy:  "list them all with: fleet coverage",
	}
}

// OnHosts builds the warning for a code that other hosts reported. An unknown code, which may
// come from a newer release, gets a generic message.
func OnHosts(code string, hosts ...string) fleet.Warning {
	w := fleet.Warning{Code: code, Message: fleet.FewOf(hosts) + ": " + code, Remedy: "run fleet status on the host for details"}
	for _, k := range []Kind{HostTooOld, RootKeyOutdated, EmergencyOnOthers} {
		if k.Code == code {
			w = k.With(fleet.FewOf(hosts))
		}
	}
	if len(hosts) == 1 {
		w.Subject = hosts[0]
	}
	return w
}

// MorePatchedHosts returns one summary warning for n further hosts that have the same patch warning.
func MorePatchedHosts(k Kind, n int) fleet.Warning {
	return fleet.Warning{
		Code:    k.Code,
		Message: fmt.Sprintf("patching %d more hosts: %s", n, k.Code),
		Remedy:  "fleet patch report --since 7d",
	}
}

// OnlyInFullCheck reports whether a code is one that clients derive themselves, in package attention.
// Voters never report it. It is in the catalogue so that it can be silenced.
func OnlyInFullCheck(code string) bool { return code == HostOffline.Code || code == RunFailed.Code }
