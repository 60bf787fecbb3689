package ssmimport

// The steps of documents and runbooks can select versions of others. This file adopts those references
// (versions.go). It changes only their own characters, so that the text keeps its comments and layout.

import (
	"bytes"
	"cmp"
	"errors"
	"fmt"
	"slices"
	"strconv"
	"strings"

	"fleet/node/document"
	"fleet/node/fleet"
	"fleet/node/lib/datafile"
	"fleet/node/spec/definition"
	"fleet/node/spec/runbook"
)

// A stepReference has the inputs with which a step names a document. version is nil if there is none.
type stepReference struct{ name, version *datafile.Node }

// String returns NAME, or NAME:SELECTOR for any version but the default.
func (r stepReference) String() string {
	name := document.NameOf(r.name.Text)
	if r.version == nil || r.version.Text == "" || r.version.Text == fleet.SelectDefault {
		return name
	}
	return name + ":" + r.version.Text
}

// stepReferences returns those of a document or runbook, in order. An invalid one has none.
func stepReferences(content []byte) []stepReference {
	tree, err := datafile.Parse(content, datafile.Options{MaxSize: document.MaxContent, Frozen: true})
	if err != nil {
		return nil // validation reports it
	}
	return referencesOfSteps(member(tree, "mainSteps"))
}

func referencesOfSteps(steps *datafile.Node) (all []stepReference) {
	if steps == nil {
		return nil
	}

	for _, step := range steps.Items {
		inputs := member(step, "inputs")
		var r stepReference
		switch textOf(member(step, "action")) {
		case runbook.ActionCommand, runbook.ActionRunbook:
			r = stepReference{member(inputs, "DocumentName"), member(inputs, "DocumentVersion")}
		case document.ActionDocument:
			if strings.EqualFold(textOf(member(inputs, "documentType")), "SSMDocument") {
				r.name = member(inputs, "documentPath")
			}
		}
		if r.name != nil {
			all = append(all, r)
		}
		all = append(all, referencesOfSteps(member(inputs, "Steps"))...) // those of a loop
	}
	return all
}

// member returns the value under a key, or nil. n may be nil.
func member(n *datafile.Node, key string) *datafile.Node {
	if n == nil {
		return nil
	}
	if i := slices.IndexFunc(n.Pairs, func(p datafile.Pair) bool { return strings.EqualFold(p.Key, key) }); i >= 0 {
		return n.Pairs[i].Value
	}
	return nil
}

func textOf(n *datafile.Node) string {
	if n == nil {
		return ""
	}
	return n.Text
}

// A replacement gives a scalar another text.
type replacement struct {
	of   *datafile.Node
	text string
}

// adoptSteps returns content with references that select the same versions in the fleet.
func (a *Account) adoptSteps(content []byte) ([]byte, error) {
	var replacements []replacement
	var wanted []string
	for _, r := range stepReferences(content) {
		adopted, err := a.adoptStep(r.String())
		if err != nil {
			return nil, err
		}
		wanted = append(wanted, adopted)
		if adopted == r.String() {
			continue
		}

		replacements = append(replacements, replacement{r.name, adopted})
		if r.version != nil {
			replacements = append(replacements, replacement{r.version, fleet.SelectDefault})
		}
	}

	// Work backward, so that the other positions stay valid.
	slices.SortFunc(replacements, func(x, y replacement) int {
		return cmp.Or(cmp.Compare(y.of.Line, x.of.Line), cmp.Compare(y.of.Column, x.of.Column))
	})
	for _, r := range replacements {
		content = r.apply(content)
	}

	// A value that is an alias, has escapes or spans lines is not replaced correctly.
	matches := func(r stepReference, want string) bool { return r.String() == want }
	if !slices.EqualFunc(stepReferences(content), wanted, matches) {
		return nil, errors.New("a step selects a version in a form that cannot be rewritten: write its name and version as plain text")
	}
	return content, nil
}

// adoptStep is adopt for a step. A reference without a version is checked later, against the whole folder.
func (a *Account) adoptStep(reference string) (string, error) {
	name, selector := fleet.CutSelector(reference)
	isVariable := strings.Contains(reference, "{{")
	switch {
	case strings.HasPrefix(reference, "{{") && strings.HasSuffix(reference, "}}") && strings.Count(reference, "{{") == 1:
		return reference, nil // a colon in it, as in {{ssm:NAME}}, starts no version
	case selector == "" || definition.BuiltIn(name):
		return reference, nil
	case isVariable:
		return "", fmt.Errorf("a step runs %.140s, but versions have other numbers in fleet", reference)
	}
	return a.adopt(reference)
}

// apply returns content unchanged if the scalar is not spelled out at its position.
func (r replacement) apply(content []byte) []byte {
	lines := bytes.SplitAfter(content, []byte("\n"))
	i, column := int(r.of.Line)-1, int(r.of.Column)-1
	if i < 0 || i >= len(lines) {
		return content
	}
	line := bytes.Runes(lines[i])
	if column < 0 || column > len(line) {
		return content
	}

	before, rest := string(line[:column]), string(line[column:])
	for _, quote := range []string{`"`, `'`, ""} {
		if after, found := strings.CutPrefix(rest, quote+r.of.Text+quote); found {
			lines[i] = []byte(before + strconv.Quote(r.text) + after)
			break
		}
	}
	return bytes.Join(lines, nil)
}
