package document

// This file predicts what a command does to a host, and whether a check leaves the host unchanged.
//
// A check is a dry run, which a caller requests with the parameter Check. Each step must honor it:
//   - A resource step, such as fleet:file, has the input check. If the author omits it, hosts take
//     it from Check (see resolver.impliesCheck).
//   - A script is assumed to honor Check if it refers to it.
//   - A step that runs another document must pass Check on.
//
// Release 0.4.0 added the resources and inputs that are called recent below, and 0.5.0 the late ones.
// The distinction decides how stored documents resolve, and which markers voters add to a command.

import (
	"fmt"
	"maps"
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

	// ChecksPackage is set if the command needs the marker PackageCheckNeedsUpgrade.
	ChecksPackage bool

	// These are set only if the caller sets the parameter Check to true.
	Unchecked []Finding // steps that ignore it
	Implied   []Finding // steps that take the input check from Check, which needs the marker CheckNeedsUpgrade
}

// Inspect examines the steps of a command whose parameters Bind has returned.
func Inspect(d *Document, parameters map[string][]string) (x Inspection) {
	x.walk(invocation{doc: d, parameters: parameters, platforms: platforms}, CarriedBy(parameters))
	if !AsksForCheck(parameters) {
		x.Unchecked, x.Implied = nil, nil
	}
	return x
}

// MarkPackageCheck returns a command's bound parameters, with PackageCheckNeedsUpgrade if it needs that.
func MarkPackageCheck(d *Document, parameters map[string][]string) map[string][]string {
	if !d.MayRun(ActionConfigurePackage) || !Inspect(d, parameters).ChecksPackage {
		return parameters
	}
	marked := map[string][]string{PackageCheckNeedsUpgrade: {"true"}}
	maps.Copy(marked, parameters)
	return marked
}

// AsksForCheck reports whether parameters set Check to true.
func AsksForCheck(parameters map[string][]string) bool {
	return isTrue(strings.Join(parameters["Check"], ""))
}

func isTrue(text string) bool {
	return slices.Contains([]string{"true", "yes"}, strings.ToLower(strings.TrimSpace(text)))
}

// An invocation is one use of a document, by the command itself or by a step of another document.
type invocation struct {
	doc             *Document
	name            string // "" for the command's own document
	parameters      map[string][]string
	platforms       []string // those that the preconditions of the calling steps allow
	callerUsesCheck bool     // the calling step refers to Check
}

// walk inspects the steps of a document, and those of the documents that it runs.
func (x *Inspection) walk(call invocation, find Find) {
	// The errors are ignored, because Bind has already resolved the command and reported them. Only
	// hosts reject some values in commands, and voters must inspect such steps as earlier releases do.
	steps, _, err := ResolveOnHost(call.doc, call.parameters, find)
	if err != nil {
		steps, _, _ = voterResolver(call.doc, call.parameters, find).resolveWithLateChecks()
	}
	values, _ := call.doc.resolveValues(call.parameters, find)
	checkValue, declaresCheck := values["Check"]
	receivesCheck := declaresCheck && isTrue(asText(checkValue))

	for i := range steps {
		s := &steps[i]
		unresolved := &call.doc.Steps[i] // the same step, with its references still in place
		stepPlatforms := slices.DeleteFunc(slices.Clone(call.platforms), func(p string) bool { return !s.appliesTo(p) })
		if len(stepPlatforms) == 0 {
			continue
		}

		x.inspectInputs(s, call.name)

		seesCheck := unresolved.seesCheck(values, call.callerUsesCheck)
		if doc, inner := s.carriedDocument(find); doc != nil {
			x.walk(invocation{
				doc:             doc,
				name:            inner.Path,
				parameters:      inner.Parameters,
				platforms:       stepPlatforms,
				callerUsesCheck: seesCheck,
			}, find)
			continue
		}

		if s.Action == ActionConfigurePackage && s.readOnly() {
			x.ChecksPackage = true
		}

		// Resolve has added an input that the author omitted.
		checkImplied := unresolved.Inputs["check"] == nil && s.Inputs["check"] != nil && !s.hasLateCheckMode()
		switch {
		case checkImplied:
			x.Implied = append(x.Implied, Finding{s.spot.warning("step %s takes the input check from Check", s.Name), call.name})
		case s.canChangeHost(seesCheck):
			x.Unchecked = append(x.Unchecked, Finding{s.ignoredCheckWarning(receivesCheck), call.name})
			x.Claims = append(x.Claims, s.itemClaims(stepPlatforms)...)
		}
	}
}

// canChangeHost reports whether a resolved step can change the host. seesCheck is set if the caller
// asks for a check, and the step refers to that parameter.
func (s *Step) canChangeHost(seesCheck bool) bool {
	switch {
	case s.readOnly():
		return false
	case s.hasCheckMode(), s.downloads():
		return true // only their inputs can make them read-only
	case s.runsDocument():
		return true // walk could not inspect the document
	}
	return !seesCheck
}

// inspectInputs adds the Mistakes of a resolved step.
func (x *Inspection) inspectInputs(s *Step, document string) {
	warn := func(at spot, format string, args ...any) {
		x.Mistakes = append(x.Mistakes, Finding{at.warning(format, args...), document})
	}
	s.lintInputs(warn)
	if actions.All[s.Action].ChangesFiles() {
		for _, item := range s.knownItems() {
			item.lintCronFiles(item.Sources, warn) // the path and content may come from parameters
		}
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

// checkReference matches {{ Check }}, the environment variable that holds it, and the prefix with
// which a script reports what it would change.
var checkReference = lazyregexp.New(`\{\{\s*Check\s*\}\}|\b` + EnvPrefix + `Check\b|` + fleet.WouldChangePrefix)

// usesCheck reports whether an unresolved step refers to the parameter Check, or reports drift.
func (s *Step) usesCheck() bool {
	return checkReference.MatchString(fmt.Sprint(s.Inputs, s.Precondition))
}

func (s *Step) hasCheckMode() bool {
	return actions.CheckRules[s.Action] == actions.CheckByInput
}

// hasLateCheckMode reports whether the action got the input check after release 0.4.0 (feature level 6).
func (s *Step) hasLateCheckMode() bool {
	return actions.All[s.Action].Late || s.Action == ActionConfigurePackage
}

// readOnly reports whether a step is known to change nothing outside the command's directory.
func (s *Step) readOnly() bool {
	switch {
	case s.hasCheckMode() && isTrue(s.inputLine("check")):
		return true
	case s.Action == ActionInventory, s.Action == ActionDefaults:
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

// recentInputs maps each resource of release 0.3.0 to inputs that were added later.
var recentInputs = map[string][]string{
	ActionFile:    {"source", "template", "verify", "health", "diff"},
	ActionUser:    {"removeGroups"},
	ActionPackage: nil,
	ActionService: nil,
	ActionPort:    nil,
}

// isRecent reports whether a step uses a resource or input that release 0.4.0 added.
func (s *Step) isRecent() bool {
	inputs, released := recentInputs[s.Action]
	if !released {
		return actions.All[s.Action].Resource && !actions.All[s.Action].Late
	}
	return slices.ContainsFunc(inputs, func(name string) bool { return s.Inputs[name] != nil })
}
