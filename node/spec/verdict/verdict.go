// Package verdict decides whether a stored result, such as "compliant" or "in sync", still counts.
//
// A host computes a result from inputs that an operator can change afterward: a patch baseline, the
// snapshot behind a label, documents, parameters and software packages. The host does not notice
// such a change, so the result records what it used, and readers compare that with the present.
package verdict

import (
	"fmt"
	"slices"
	"strings"
)

// maxNamed limits how many changed inputs a reason names.
const maxNamed = 5

// An Input is something that a result was computed from.
type Input struct {
	Name    string // such as "parameter /db/password"
	Used    string // identifies what the result used, such as "version 3"; never a secret's value
	Current string // identifies what a new result would use; empty if the input no longer exists
}

// Stale returns why a result no longer counts, or "" if all of its inputs are current.
func Stale(inputs ...Input) string {
	var changes []string
	for _, in := range inputs {
		if in.Used != in.Current && !slices.Contains(changes, in.change()) {
			changes = append(changes, in.change())
		}
	}

	if omitted := len(changes) - maxNamed; omitted > 0 {
		changes = append(changes[:maxNamed], fmt.Sprintf("and %d more", omitted))
	}
	return strings.Join(changes, ", ")
}

func (in Input) change() string {
	if in.Current == "" {
		return in.Name + " no longer exists"
	}
	return in.Name + " is now " + in.Current
}
