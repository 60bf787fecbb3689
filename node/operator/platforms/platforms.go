// Package platforms warns before a Windows or macOS host is changed by an action that is
// unsupported or untested on that platform.
package platforms

import (
	"fmt"
	"slices"
	"strings"

	"fleet/node/document"
	"fleet/node/fleet"
	"fleet/node/spec/actions"
	"fleet/node/spec/definition"
	"fleet/node/spec/nodeset"
	"fleet/node/spec/warning"
)

const (
	actionScript = "fleet:runScript"

	// anyAction stands for steps that cannot be listed in advance.
	anyAction = document.ActionDocument
)

func support(platform, action string) actions.Support {
	if platform == document.PlatformWindows {
		return actions.All[action].Windows
	}
	return actions.All[action].MacOS
}

// Supports reports whether hosts of a platform implement an action.
func Supports(platform, action string) bool {
	if platform == document.PlatformLinux {
		if actions.All[action].WindowsOnly {
			return false
		}
		return actions.Implemented(action) || strings.HasPrefix(action, "fleet:")
	}
	return support(platform, action).Runs()
}

// Experimental reports whether any of the hosts is known to run Windows or macOS.
func Experimental(hosts []fleet.NodeView) bool {
	return slices.ContainsFunc(hosts, func(n fleet.NodeView) bool { return n.Platform != "" })
}

// OfVoter returns the warning for a Windows or macOS host that is about to become a voter.
func OfVoter(host string) fleet.Warning {
	return warning.VoterNotLinux.With(host)
}

// OfAction returns the warnings for one action on the hosts.
func OfAction(hosts []fleet.NodeView, action string) []string {
	return warnings(hosts, []document.Step{{Action: action}})
}

// OfDocument returns the warnings for a document with bound parameters.
func OfDocument(hosts []fleet.NodeView, d *document.Document, parameters map[string][]string) []string {
	return warnings(hosts, changingSteps(d, parameters))
}

// changingSteps leaves out patch scans and steps in check mode.
func changingSteps(d *document.Document, parameters map[string][]string) []document.Step {
	steps, _, err := document.Resolve(d, parameters, document.CarriedBy(parameters))
	if err != nil {
		return d.Steps
	}
	return slices.DeleteFunc(steps, func(s document.Step) bool {
		checkMode := fmt.Sprint(s.Inputs["check"]) == "true"
		scan := s.Action == definition.PatchAction && s.Inputs["operation"] != "Install"
		return checkMode || scan
	})
}

// warnings lists, for each platform, the actions that are untested or unsupported.
func warnings(hosts []fleet.NodeView, steps []document.Step) []string {
	windows := platformWarnings(hosts, steps, document.PlatformWindows, "Windows")
	macOS := platformWarnings(hosts, steps, document.PlatformMacOS, "macOS")
	return slices.Concat(windows, macOS)
}

func platformWarnings(hosts []fleet.NodeView, steps []document.Step, platform, displayName string) (all []string) {
	var names []string
	for _, n := range hosts {
		if n.Platform == platform {
			names = append(names, n.Name)
		}
	}
	if len(names) == 0 {
		return nil
	}

	var changes, missing []string
	for _, step := range steps {
		if met, _ := step.Precondition.Met(platform); !met {
			continue
		}

		level := support(platform, step.Action)
		change := actions.All[step.Action].Change
		untested := level == actions.NeverRun && change != ""
		if untested && !slices.Contains(changes, change) {
			changes = append(changes, change)
		} else if !level.Runs() && !slices.Contains(missing, step.Action) {
			missing = append(missing, step.Action)
		}
	}

	if len(missing) > 0 {
		all = append(all, fmt.Sprintf("%s: %s will not run on %s", nodeset.Fold(names), strings.Join(missing, " and "), displayName))
	}
	if len(changes) > 0 {
		all = append(all, fmt.Sprintf("%s: support for %s on %s is experimental and has never been tested there; try a spare host first",
			nodeset.Fold(names), strings.Join(changes, " and "), displayName))
	}
	return all
}
