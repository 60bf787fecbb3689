package document

// A check is a run with the parameter Check set to true. Steps that refer to that parameter are trusted
// to honor it. This file keeps all other steps from changing the host, as a dry run does.

import (
	"fmt"
	"slices"

	"fleet/node/fleet"
	"fleet/node/spec/actions"
)

// ResolveCommand returns the steps that a host runs for a command or an association. The caller must
// respect each Step.DryRun.
func ResolveCommand(d *Document, parameters map[string][]string, find Find) ([]Step, []string, error) {
	if _, dryRun := parameters[DryRunOnly]; dryRun {
		return ResolveDryRun(d, parameters, find)
	}
	return resolveToRun(d, parameters, find, RealRun)
}

// ResolveNested is ResolveCommand for the document that the resolved step s runs.
func (s *Step) ResolveNested(d *Document, parameters map[string][]string, find Find) ([]Step, []string, error) {
	if s.DryRun == DryRunSafe {
		return ResolveDryRun(d, parameters, find)
	}
	return resolveToRun(d, parameters, find, s.DryRun)
}

// resolveToRun resolves a document for a host. caller is the DryRun of the step that runs it, if any.
func resolveToRun(d *Document, parameters map[string][]string, find Find, caller DryRun) ([]Step, []string, error) {
	r := runResolver(d, parameters, find)
	steps, env, err := r.resolveWithDefaults()
	if err != nil {
		return nil, nil, err
	}

	callerUsesCheck := caller == PassesCheck
	if callerUsesCheck || r.isCheck() {
		for i := range steps {
			steps[i].limitToCheck(d.Steps[i].seesCheck(r.values, callerUsesCheck))
		}
	}
	return steps, env, nil
}

// isCheck reports whether the run is a check. A document that was written for SSM may use the name Check
// for something else, so that takes evidence from the document, or from the sender; see MarkForHosts.
func (r *resolver) isCheck() bool {
	senderMeansCheck := slices.Contains(fleet.NeededCapabilities(r.given), fleet.CanLimitChecks)
	return isTrue(asText(r.values["Check"])) && (senderMeansCheck || r.checkIsDryRun())
}

// seesCheck reports whether the request for a check reaches an unresolved step. values are the parameters
// of its document, and callerUsesCheck is set if the step that runs that document refers to Check.
func (s *Step) seesCheck(values map[string]any, callerUsesCheck bool) bool {
	if value, declared := values["Check"]; declared {
		return isTrue(asText(value)) && s.usesCheck()
	}

	// A document without Check, such as AWS-RunShellScript, can receive it in any other parameter.
	return callerUsesCheck && isTemplate(fmt.Sprint(s.Inputs))
}

// limitToCheck keeps a resolved step from changing the host.
func (s *Step) limitToCheck(seesCheck bool) {
	switch {
	case s.runsDocument() && seesCheck:
		s.DryRun = PassesCheck
	case s.runsDocument():
		s.DryRun = DryRunSafe
	case !s.canChangeHost(seesCheck), actions.CheckRules[s.Action] == actions.ChangesNothing:
	case s.hasCheckMode():
		s.Inputs["check"] = true
	default:
		s.DryRun = DryRunUnknown
	}
}
