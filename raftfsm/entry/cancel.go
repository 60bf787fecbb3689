package entry

import (
	"fleet/node/fleet"
)

// CancelCommand cancels a command, or some targets of it. Its request is a
// CancelCommandV1; it creates nothing and has no ID.
type CancelCommand struct {
	Authority
}

// Kind returns KindCancelCommand.
func (*CancelCommand) Kind() Kind { return KindCancelCommand }

// Check validates the fields.
func (c *CancelCommand) Check() error { return c.check(withoutID) }

// CancelCommandV1 is the signed request to cancel a command.
type CancelCommandV1 struct {
	CommandId string `json:"CommandId"`
	// InstanceIds lists up to 50 targets to cancel. If it is empty, all targets are canceled.
	InstanceIds []string `json:"InstanceIds,omitempty"`
}

// ParseCancelCommand parses the request of a CancelCommand. It does not check that the command
// or its targets exist.
func ParseCancelCommand(b []byte) (*CancelCommandV1, error) { return parse[CancelCommandV1](b) }

func (r *CancelCommandV1) check() error {
	if _, err := fleet.ParseCommandID(r.CommandId); err != nil {
		return invalidf("InvalidCommandId", "%v", err)
	}
	return checkInstanceIDs(r.InstanceIds)
}

// checkInstanceIDs validates a list of node IDs and rejects duplicates.
func checkInstanceIDs(ids []string) error {
	if len(ids) > MaxInstanceIDs {
		return invalidf(validation, "%d InstanceIds exceed the limit of %d", len(ids), MaxInstanceIDs)
	}

	seen := make(map[string]bool, len(ids))
	for _, id := range ids {
		if _, err := fleet.ParseNodeID(id); err != nil {
			return invalidf("InvalidInstanceId", "%v", err)
		}
		if seen[id] {
			return invalidf("DuplicateInstanceId", "host %s is specified twice", id)
		}
		seen[id] = true
	}
	return nil
}
