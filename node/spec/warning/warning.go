// Package warning is the catalogue of everything that "fleet status" can warn about. Metrics, events
// and the console show the same warnings, and docs/reference/warnings.md is generated from the catalogue.
package warning

import (
	"fmt"
	"slices"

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
	return fleet.Warning{Code: k.Code, Message: message, Remedy: placeholder.ReplaceAllStringFunc(k.Remedy, fill)}
}

// OnHosts builds the warning for a code that other hosts reported. An unknown code, which may
// come from a newer release, gets a generic message.
func OnHosts(code, hosts string) fleet.Warning {
	for _, k := range []Kind{RootKeyOutdated, EmergencyOnOthers} {
		if k.Code == code {
			return k.With(hosts)
		}
	}
	return fleet.Warning{Code: code, Message: hosts + ": " + code, Remedy: "run fleet status on the host for details"}
}

// MorePatchedHosts returns one summary warning for n further hosts that have the same patch warning.
func MorePatchedHosts(k Kind, n int) fleet.Warning {
	return fleet.Warning{Code: k.Code, Message: fmt.Sprintf("patching %d more hosts: %s", n, k.Code), Remedy: "fleet patch report --since 7d"}
}
