package entry

import (
	"encoding/json"

	"fleet/node/fleet"
)

// ErrPersonalAccountLevel rejects a role or session that needs Level7.
var ErrPersonalAccountLevel = fleet.Errorf(fleet.Conflict, "personal accounts require release 0.5.0 on all voters").
	WithHint("upgrade them: fleet upgrade --help")

// NamesPersonalAccount reports whether a SendCommandV1 asks for a personal account, or the
// content of a role has Groups. Older voters reject that field even if its value is empty.
func NamesPersonalAccount(body []byte) bool {
	var fields struct {
		RunAs string
		Rules []struct{ Groups json.RawMessage }
	}
	if json.Unmarshal(body, &fields) != nil {
		return false
	}

	for _, rule := range fields.Rules {
		if rule.Groups != nil {
			return true
		}
	}
	return fields.RunAs == fleet.Personal
}
