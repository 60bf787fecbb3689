package definitions

import (
	"fmt"
	"time"

	"fleet/node/fleet"
	"fleet/node/spec/parampolicy"
)

// ExpiryText returns the time at which an Expiration policy deletes a parameter, or "" if none does.
func ExpiryText(v *fleet.DefinitionView) string {
	at, expires := parampolicy.Enforced(v.Annotations[fleet.PoliciesAnnotation]).Expiry()
	if !expires {
		return ""
	}
	return at.UTC().Format(time.RFC3339)
}

// expiryWarnings tells someone who has stored a new value that the parameter still expires.
func expiryWarnings(v *fleet.DefinitionView) []fleet.Warning {
	when := ExpiryText(v)
	if when == "" {
		return nil
	}
	return []fleet.Warning{{
		Message: fmt.Sprintf("the Expiration policy of %s deletes it at %s, including this version", v.Name, when),
		Remedy:  "to keep it, store it through the AWS API with --policies '[]' (docs/configure/parameters.md)",
	}}
}
