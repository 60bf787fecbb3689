package document

// This file finds mistakes in steps that change files.

import (
	"path"
	"slices"
	"strings"

	"fleet/node/lib/hosttemplate"
	"fleet/node/lib/lazyregexp"
	"fleet/node/spec/actions"
)

var (
	templateUse = lazyregexp.New(`\{\{-?\s*(\.(Name|Address|Facts|Parameters)|ssm[:-])`)
	jinjaTag    = lazyregexp.New(`\{%-?\s*(if|for|set|include) `)
)

func (d *Document) lintFileStep(i int, warn, advise warnFunc) {
	s := &d.Steps[i]
	inputs, own := s.spot.key("inputs"), actions.All[s.Action].Secret
	fails := func(input string, problem any) { warn(inputs.key(input), "the step will fail: %v", problem) }
	sources := d.sourcesOf(s)
	switch source := s.SourcePath(); {
	case s.inputWord("state") == "absent" && s.Action == ActionFile, source == "" && s.Action != ActionTree:
	case source == "":
		fails("source", "fleet:tree requires the input source")
	case sources == nil:
		fails("source", shorten(source, maxText)+" was not found; use a fixed path relative to the document's directory")
	case (sources[0].Type == SourceDirectory) != (s.Action == ActionTree):
		fails("source", "use fleet:tree for a directory, and fleet:file for a file")
	case s.Inputs[own] != nil:
		fails("source", "set only one of source and "+own)
	}
	if s.Action == ActionLine || s.Action == ActionBlock {
		if _, err := s.Edit(); err != nil && !isTemplate(s.inputLine("state")+s.inputLine("marker")) {
			warn(inputs, "the step will fail: %v", err)
		}
	}
	lintText := func(input, name, text string) {
		at := inputs.key(input)
		if strings.Contains(text, "PRIVATE KEY-----") {
			warn(at, "%s has a private key, which is stored unencrypted; put it in a secret parameter instead", name)
		}
		switch use := templateUse.FindString(text); {
		case s.Inputs["template"] == nil && use != "" && (input == "source" || !strings.Contains(use, "ssm")):
			warn(at, "%s looks like a template, but is written as it is; set template to true or false", name)
		case !isTrue(s.inputLine("template")):
		case jinjaTag.MatchString(text):
			warn(at, "%s has Jinja tags, which are written as they are; use Go's syntax, such as {{ if ... }}", name)
		default:
			if err := hosttemplate.Check(name, d.withoutReferences(text)); err != nil {
				fails(input, err)
			}
		}
	}
	if text, ok := s.Inputs[own].(string); ok {
		lintText(own, own, text)
	}
	for _, f := range sources {
		if f.IsText() {
			lintText("source", path.Join(s.SourcePath(), f.Path), f.Content)
		}
	}
	if file := s.inputLine("path"); strings.Contains(file, "/systemd/system/") && strings.Contains(file, ".service.d/") && s.inputLine("restart") == "" {
		advise(inputs.key("path"), "a running service gets most settings of a drop-in only when it restarts; set the input restart")
	}
	d.lintOverwrite(i, warn)
}

// withoutReferences makes a template valid on its own, and keeps its positions.
func (d *Document) withoutReferences(text string) string {
	return reference.ReplaceAllStringFunc(text, func(ref string) string {
		name := reference.FindStringSubmatch(ref)[1]
		_, stored := cutStored(name)
		if _, declared := d.Parameters[name]; !declared && !stored {
			return ref
		}
		return strings.Replace(ref, name, "0"+strings.Repeat(" ", len(name)-1), 1)
	})
}

// lintOverwrite warns if step i undoes an earlier one, so that every run changes the file.
func (d *Document) lintOverwrite(i int, warn warnFunc) {
	claims := func(s Step) []Claim {
		if s.Sources = d.sourcesOf(&s); s.Precondition != nil || slices.Contains([]string{"absent", "directory"}, s.inputWord("state")) {
			return nil
		}
		return slices.DeleteFunc(s.claims(platforms), func(c Claim) bool { return c.metadata || c.below })
	}
	own := claims(d.Steps[i])
	for _, earlier := range d.Steps[:i] {
		for _, c := range claims(earlier) {
			if slices.ContainsFunc(own, c.Conflicts) {
				warn(d.Steps[i].spot, "this step and step %s overwrite each other in %s; use one step, or give each block its own marker", earlier.Name, c.Resource)
				return
			}
		}
	}
}
