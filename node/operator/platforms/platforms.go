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
	return fleet.Warning{Message: host + " does not run Linux, the only system on which voters have been tested", Remedy: "use Linux hosts as voters"}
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
		return fmt.Sprint(s.Inputs["check"]) == "true" || s.Action == definition.PatchAction && s.Inputs["operation"] != "Install"
	})
}

// warnings lists, for each platform, the actions that are untested or unsupported.
func warnings(hosts []fleet.NodeView, steps []document.Step) (all []string) {
	for _, p := range []struct{ platform, name string }{{document.PlatformWindows, "Windows"}, {document.PlatformMacOS, "macOS"}} {
		var names, changes, missing []string
		for _, n := range hosts {
			if n.Platform == p.platform {
				names = append(names, n.Name)
			}
		}
		for _, step := range steps {
			met, _ := step.Precondition.Met(p.platform)
			s, change := support(p.platform, step.Action), actions.All[step.Action].Change
			if met && s == actions.NeverRun && change != "" && !slices.Contains(changes, change) {
				changes = append(changes, change)
			} else if met && !s.Runs() && !slices.Contains(missing, step.Action) {
				missing = append(missing, step.Action)
			}
		}
		if len(names) > 0 && len(missing) > 0 {
			all = append(all, fmt.Sprintf("%s: %s will not run on %s", nodeset.Fold(names), strings.Join(missing, " and "), p.name))
		}
		if len(names) > 0 && len(changes) > 0 {
			all = append(all, fmt.Sprintf("%s: support for %s on %s is experimental and has never been tested there; try a spare host first",
				nodeset.Fold(names), strings.Join(changes, " and "), p.name))
		}
	}
	return all
}
