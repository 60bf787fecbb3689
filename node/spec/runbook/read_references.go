package runbook

import (
	"slices"

	"fleet/node/fleet"
)

// Reference names a stored or built-in document or runbook.
type Reference struct {
	Type string // "Document" or fleet.RunbookType
	Name string // NAME or NAME:VERSION
	Line int
}

// Pins fixes the versions of references. A key is "TYPE/NAME", with the Name of the Reference.
type Pins map[string]fleet.DocumentPin

// References returns the documents and runbooks that steps name, or that they take from a
// parameter's default. Each occurs once.
func (rb *Runbook) References() (all []Reference) {
	for _, s := range rb.Steps {
		ref := s.Reference(rb.defaults)
		if ref.Name != "" && !slices.ContainsFunc(all, func(o Reference) bool { return o.Type == ref.Type && o.Name == ref.Name }) {
			all = append(all, ref)
		}
	}
	return all
}

// defaults is the Scope in which all parameters have their defaults.
func (rb *Runbook) defaults(name string) (Value, error) {
	if p := rb.Parameters[name]; p.Default != nil {
		return initialValue(p, nil, nil)
	}
	return Value{}, errNotYetKnown
}

// Reference returns the document or runbook that a step runs. It is zero if there is none, or
// if scope cannot resolve the name.
func (s *Step) Reference(scope Scope) Reference {
	var typ string
	switch s.Action {
	case ActionCommand:
		typ = "Document"
	case ActionRunbook:
		typ = fleet.RunbookType
	}

	e := &evaluator{scope: scope}
	name := e.documentName(s)
	if typ != "" && e.err == nil {
		return Reference{Type: typ, Name: name, Line: s.Line}
	}
	return Reference{}
}
