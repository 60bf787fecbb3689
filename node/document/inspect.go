package document

// This file predicts what a bound command does to a host, and whether a check only checks.

import (
	"fmt"
	"path/filepath"
	"slices"
	"strings"

	"fleet/node/fleet"
	"fleet/node/lib/lazyregexp"
	"fleet/node/spec/actions"
)

// A Finding is a problem in a command's document, or in one that it runs.
type Finding struct {
	Problem
	Document string // the name of a nested document, or ""
}

// Inspection is the result of Inspect.
type Inspection struct {
	Mistakes []Finding // in the inputs of resources
	Claims   []Claim
	Recent   []string // names of the steps that need release 0.4.0

	// These are set only if the caller sets the parameter Check to true.
	Unchecked []Finding // steps that can change any host
	Implied   []Finding // steps that can change hosts older than 0.4.0, because they have no check input
}

// Inspect examines the steps of a command whose parameters Bind has returned.
func Inspect(d *Document, parameters map[string][]string) (x Inspection) {
	x.walk(d, "", parameters, CarriedBy(parameters), platforms, false)
	if !AsksForCheck(parameters) {
		x.Unchecked, x.Implied = nil, nil
	}
	return x
}

// AsksForCheck reports whether parameters set Check to true.
func AsksForCheck(parameters map[string][]string) bool {
	return isTrue(strings.Join(parameters["Check"], ""))
}

func isTrue(text string) bool {
	return slices.Contains([]string{"true", "yes"}, strings.ToLower(strings.TrimSpace(text)))
}

// walk inspects one document on some platforms. passed is set if the step that runs it uses Check.
func (x *Inspection) walk(d *Document, name string, parameters map[string][]string, find Find, on []string, passed bool) {
	steps, _, _ := Resolve(d, parameters, find) // Bind has reported any error
	values, _ := d.values(parameters, find)     // the same
	value, declared := values["Check"]
	checks := declared && isTrue(asText(value))

	for i := range steps {
		s := &steps[i]
		written := &d.Steps[i]
		stepPlatforms := slices.DeleteFunc(slices.Clone(on), func(p string) bool { return !s.appliesTo(p) })
		if len(stepPlatforms) == 0 {
			continue
		}

		x.inspectInputs(s, name)

		// A document without Check, such as AWS-RunShellScript, can receive it in another parameter.
		indirect := !declared && passed && isTemplate(fmt.Sprint(written.Inputs))
		direct := checks && written.usesCheck()
		aware := direct || indirect
		if inner, in := s.carriedDocument(find); inner != nil {
			x.walk(inner, in.Path, in.Parameters, find, stepPlatforms, aware)
			continue
		}

		checkImplied := written.Inputs["check"] == nil && s.Inputs["check"] != nil // see resolver.impliesCheck
		handlesCheck := aware && !s.hasCheckMode() && !s.runsDocument() && !s.downloads()
		switch {
		case checkImplied:
			x.Implied = append(x.Implied, Finding{s.lacksCheck(), name})
		case !s.readOnly() && !handlesCheck:
			x.Unchecked = append(x.Unchecked, Finding{s.ignoresCheck(checks), name})
			x.Claims = append(x.Claims, s.claims(stepPlatforms)...)
		}
	}
}

// inspectInputs adds the Mistakes of a resolved step, and lists it in Recent if it needs release 0.4.0.
func (x *Inspection) inspectInputs(s *Step, document string) {
	s.lintInputs(func(at spot, format string, args ...any) {
		x.Mistakes = append(x.Mistakes, Finding{at.problem(true, format, args...), document})
	})

	// These two are not part of isRecent, which also decides how a document resolves.
	installsSoftware := s.Action == ActionConfigurePackage
	usesSnapshot := s.Action == ActionPackage && s.Inputs["snapshot"] != nil && s.Inputs["snapshot"] != ""
	if s.isRecent() || installsSoftware || usesSnapshot {
		x.Recent = append(x.Recent, s.Name)
	}
}

// carriedDocument returns the document that a resolved step runs, and how it runs it. The
// document is nil unless it is embedded in the command and valid.
func (s *Step) carriedDocument(find Find) (*Document, Inner) {
	if !s.runsDocument() {
		return nil, Inner{}
	}
	in, err := s.Document(find)
	if err != nil || in.Local {
		return nil, Inner{}
	}

	content, _ := find(Documents, in.Path) // missing content fails to parse
	inner, err := Parse(content)
	if err != nil {
		return nil, Inner{}
	}
	return inner, in
}

var checkReference = lazyregexp.New(`\{\{\s*Check\s*\}\}|\b` + EnvPrefix + `Check\b|` + fleet.WouldChangePrefix)

// usesCheck reports whether an unresolved step refers to the parameter Check, or reports drift.
func (s *Step) usesCheck() bool {
	return checkReference.MatchString(fmt.Sprint(s.Inputs, s.Precondition))
}

func (s *Step) hasCheckMode() bool {
	return actions.All[s.Action].Resource || s.Action == ActionDomainJoin
}

// readOnly reports whether a step is known to change nothing outside the command's directory.
func (s *Step) readOnly() bool {
	switch {
	case s.hasCheckMode() && isTrue(s.inputLine("check")):
		return true
	case s.Action == ActionInventory:
		return true
	case strings.HasPrefix(s.Action, "fleet:patch"):
		return s.inputWord("operation") == "scan"
	case s.downloads():
		to := s.inputLine("destinationPath")
		local := filepath.IsLocal(to) && !strings.ContainsAny(to, `\:`) // also on a Windows host
		return to == "" || local
	}
	return false
}

// ignoresCheck describes a step that can change a host during a check. received is false if its
// document is not told about the check.
func (s *Step) ignoresCheck(received bool) Problem {
	advice := `skip it with precondition: {StringEquals: ["{{ Check }}", "False"]}`
	switch {
	case !received:
		advice = `pass Check: "{{ Check }}" in documentParameters, or ` + advice + " on the step that runs this document"
	case s.hasCheckMode():
		advice = `set the input check: "{{ Check }}"`
	case actions.All[s.Action].Shell != "":
		advice = "test {{ Check }} in the script, or " + advice
	}
	return s.spot.problem(true, "step %s can change the host during a check; %s", s.Name, advice)
}

func (s *Step) lacksCheck() Problem {
	return s.spot.problem(true, `step %s ignores Check on hosts older than 0.4.0; add the input check: "{{ Check }}"`, s.Name)
}

// lintCheck finds the steps that ignore the parameter Check whatever the other parameters are.
func (d *Document) lintCheck() (all []Problem) {
	if _, declared := d.Parameters["Check"]; !declared {
		return nil
	}
	checking := &resolver{doc: d, values: map[string]any{"Check": true}}
	explicit := slices.ContainsFunc(d.Steps, func(s Step) bool { return isTemplate(s.Inputs["check"]) })

	for _, s := range d.Steps {
		if s.usesCheck() {
			continue
		}

		lacksInput := s.hasCheckMode() && s.Inputs["check"] == nil && !s.isRecent()
		// If no step has the input, the author relies on current hosts, and one note is enough.
		if lacksInput && (explicit || len(all) == 0) {
			p := s.ignoresCheck(true)
			if checking.impliesCheck(&s) {
				p = s.lacksCheck()
				p.Advice = !explicit
			}
			all = append(all, p)
		}

		overrides := s.hasCheckMode() && s.Inputs["check"] != nil && !isTemplate(s.Inputs["check"])
		mayChangeAnything := actions.All[s.Action].Shell != "" || s.runsDocument() || s.downloads()
		if !s.readOnly() && (overrides || mayChangeAnything) {
			all = append(all, s.ignoresCheck(!s.runsDocument()))
		}
	}
	return all
}

// recentInputs maps each resource of release 0.3.0 to inputs that were added later.
var recentInputs = map[string][]string{
	ActionFile:    {"source", "template", "verify", "health", "diff"},
	ActionUser:    {"removeGroups"},
	ActionPackage: nil,
	ActionService: nil,
	ActionPort:    nil,
}

// isRecent reports whether a step uses a resource or input that release 0.3.0 lacks.
func (s *Step) isRecent() bool {
	inputs, released := recentInputs[s.Action]
	if !released {
		return actions.All[s.Action].Resource
	}
	return slices.ContainsFunc(inputs, func(name string) bool { return s.Inputs[name] != nil })
}
