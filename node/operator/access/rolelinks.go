package access

import (
	"slices"

	"fleet/node/fleet"
)

// CheckLinkTargets rejects a pinned role whose limit on the path of Fleet-File does not hold. Hosts write
// through a link at that path, so a rule must not allow both creating any link there and writing a file.
func CheckLinkTargets(role *fleet.AccessRole) error {
	for _, rule := range role.Rules {
		if slices.ContainsFunc(rule.Documents, escapesThroughLink) {
			return fleet.Errorf(fleet.Invalid, "the role limits the Path of Fleet-File but allows any Target, so it could write to any file through a link").
				WithHint("list the values of Target, or allow only one State")
		}
	}
	return nil
}

func escapesThroughLink(d fleet.DocumentRule) bool {
	// Validate is a command, so a rule that allows any is not confined to its path in the first place.
	confined := d.Name == "Fleet-File" && len(d.Parameters["Path"]) > 0 && !allowsAny(&d, "Validate")
	states := d.Parameters["State"]
	linksAndWrites := allowsAny(&d, "State") || (slices.Contains(states, "link") && slices.Contains(states, "present"))
	return confined && allowsAny(&d, "Target") && linksAndWrites
}
