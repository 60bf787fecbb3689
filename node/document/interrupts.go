package document

import (
	"slices"

	"fleet/node/spec/actions"
)

// MayInterrupt reports whether a resolved step can stop or restart a service, if it changes anything.
// Patch steps are excluded, because they ask for their own turn in the cluster.
func (s *Step) MayInterrupt() bool {
	if s.DryRun != RealRun || s.readOnly() {
		return false
	}

	action := actions.All[s.Action]
	switch {
	case s.Action == ActionService:
		items, _ := s.Items() //nolint:errcheck // the step then fails without a change
		return slices.ContainsFunc(items, func(item *Step) bool { return item.inputWord("state") == "stopped" })
	case action.ChangesFiles():
		return s.RestartedService() != ""
	case action.Resource:
		return s.Action == ActionPackage
	}

	harmless := []actions.CheckRule{actions.ChangesNothing, actions.CheckDownload, actions.CheckPatch}
	return s.Action != ActionCustomInventory && !slices.Contains(harmless, actions.CheckRules[s.Action])
}

// RestartedService returns the service that a resolved step restarts if its files change, or "".
func (s *Step) RestartedService() string { return s.inputLine("restart") }
