package document

// This file turns any document into a dry run, whether or not its author planned for one.
//
// A check (see checkrun.go) trusts the steps that refer to the parameter Check. A dry run trusts less:
// a step runs only if its actions.CheckRule makes it harmless. Any other step is reported as not
// checked, so that its silence is not mistaken for "no change".
//
// Steps are resolved with the values of the real run, so preconditions select the same steps and
// templates give the same text. Only scripts see Check switched on.

import (
	"fmt"
	"maps"
	"strings"

	"fleet/node/fleet"
	"fleet/node/lib/lazyregexp"
	"fleet/node/spec/actions"
)

// NotCheckedPrefix starts the line with which a dry run reports a step whose effect is unknown.
const NotCheckedPrefix = "not checked: "

// DryRun is what a host does with a step of a dry run or a check.
type DryRun int

// Values of DryRun.
const (
	RealRun       DryRun = iota // the step is not part of a dry run
	DryRunSafe                  // run the step, which changes nothing
	DryRunSkip                  // skip the step, which would change nothing
	DryRunUnknown               // skip the step, and report it with NotCheckedPrefix
	PassesCheck                 // run the document of the step, which receives the request for a check
)

// ResolveOnHost is Resolve with the rules that are newer than feature level 6, which must not affect
// what voters compute with Resolve. It is for inspecting the steps. To run them, use ResolveCommand.
func ResolveOnHost(d *Document, parameters map[string][]string, find Find) ([]Step, []string, error) {
	if _, dryRun := parameters[DryRunOnly]; dryRun {
		return ResolveDryRun(d, parameters, find)
	}
	return hostResolver(d, parameters, find).resolveWithDefaults()
}

// resolveWithDefaults is resolveWithLateChecks, and also applies the step fleet:defaults.
func (r *resolver) resolveWithDefaults() ([]Step, []string, error) {
	steps, env, err := r.resolveWithLateChecks()
	if err != nil {
		return nil, nil, err
	}
	return steps, env, r.doc.applyDefaults(steps)
}

// resolveWithLateChecks is resolve, and also implies the input check where that is newer than level 6.
func (r *resolver) resolveWithLateChecks() ([]Step, []string, error) {
	steps, env, err := r.resolve()
	if err != nil {
		return nil, nil, err
	}

	for i := range steps {
		s := &steps[i]
		if s.hasLateCheckMode() && s.Inputs["check"] == nil && r.checkIsDryRun() {
			s.Inputs["check"] = r.values["Check"]
		}
	}
	return steps, env, nil
}

// ResolveDryRun is like Resolve, but returns steps that only report what they would change. The
// caller must respect each Step.DryRun.
func ResolveDryRun(d *Document, parameters map[string][]string, find Find) ([]Step, []string, error) {
	steps, env, err := runResolver(d, parameters, find).resolve()
	if err != nil {
		return nil, nil, err
	}
	if err := d.applyDefaults(steps); err != nil {
		return nil, nil, err
	}
	scripts, scriptEnv, acceptsCheck := resolveWithCheck(d, parameters, find)
	if acceptsCheck {
		env = scriptEnv
	}

	for i := range steps {
		s := &steps[i]
		s.DryRun = DryRunUnknown
		if s.OnFailure == FailureSuccess {
			s.OnFailure = FailureExit // a failed check has not shown that nothing would change
		}

		switch actions.CheckRules[s.Action] {
		case actions.CheckByInput:
			s.Inputs["check"] = true
			s.DryRun = DryRunSafe
		case actions.CheckByScript:
			if acceptsCheck && d.Steps[i].implementsCheck() {
				s.Inputs = scripts[i].Inputs
				s.DryRun = DryRunSafe
			}
		case actions.CheckNested:
			s.DryRun = DryRunSafe
		case actions.CheckDownload:
			if s.readOnly() {
				s.DryRun = DryRunSafe
			}
		case actions.CheckPatch:
			if s.readOnly() {
				s.DryRun = DryRunSkip
			}
		case actions.ChangesNothing:
			s.DryRun = DryRunSkip
		case actions.CannotCheck:
		}
	}
	return steps, env, nil
}

// switchedOn maps a value of Check to its opposite in the same spelling, because scripts compare text.
var switchedOn = map[string]string{"False": "True", "false": "true", "FALSE": "TRUE", "no": "yes"}

// resolveWithCheck resolves a document with its parameter Check switched on. ok is false if the
// document has no such switch.
func resolveWithCheck(d *Document, parameters map[string][]string, find Find) (steps []Step, env []string, ok bool) {
	values, err := d.resolveValues(parameters, find)
	if err != nil {
		return nil, nil, false
	}
	check := asText(values["Check"])
	if !isTrue(check) {
		check = switchedOn[check]
	}
	if check == "" {
		return nil, nil, false
	}

	withCheck := map[string][]string{}
	maps.Copy(withCheck, parameters)
	withCheck["Check"] = []string{check}
	steps, env, err = runResolver(d, withCheck, find).resolve()
	return steps, env, err == nil // allowedValues can forbid the new value
}

// checkParameter matches {{ Check }}, and the environment variable that holds it.
var checkParameter = lazyregexp.New(`\{\{\s*Check\s*\}\}|\b` + EnvPrefix + `Check\b`)

// implementsCheck reports whether an unresolved script step has a check mode. It must both read
// Check and report changes: a script that merely exits during a check tells us nothing.
func (s *Step) implementsCheck() bool {
	inputs := fmt.Sprint(s.Inputs)
	readsCheck := checkParameter.MatchString(inputs)
	reportsChanges := strings.Contains(inputs, fleet.WouldChangePrefix)

	// Its author may rely on the precondition to keep the step out of checks.
	guarded := checkParameter.MatchString(fmt.Sprint(s.Precondition))
	return readsCheck && reportsChanges && !guarded
}
