package engine

import (
	"encoding/json"

	"fleet/node/fleet"
	"fleet/node/spec/notification"
	"fleet/node/spec/runbook"
)

// maxStepDestinations is below the limit for a command, and above what SSM's limits add up to.
const maxStepDestinations = 2048 // bytes

// stepDestinations returns the bucket and topic of a runbook's step as a command stores them, or "".
func (r *runbookRun) stepDestinations(s *runbook.Step) (string, error) {
	fields, err := r.book.Destinations(s, r.scope)
	if err != nil {
		return "", err
	}
	if len(fields) == 0 {
		return "", nil
	}

	encoded, err := json.Marshal(fields)
	if err != nil {
		return "", err
	}
	if len(encoded) > maxStepDestinations {
		return "", fleet.Errorf(fleet.TooLarge, "they exceed the limit of %d bytes", maxStepDestinations)
	}

	// The decoder's own message could differ between releases, and would become part of the record.
	if json.Unmarshal(encoded, new(notification.Destinations)) != nil {
		return "", fleet.Errorf(fleet.Invalid, "one of their inputs has the wrong type")
	}
	return string(encoded), nil
}
