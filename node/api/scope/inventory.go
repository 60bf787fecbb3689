package scope

import (
	"strings"

	"fleet/node/feature/inventorydb"
	"fleet/node/fleet"
	"fleet/node/spec/policy"
)

// Inventory returns the scope of the caller's query, or nil if it is unrestricted. A query can
// read associations, even through the index's internal tables, only if it contains the name of
// the association table.
func (s *Scope) Inventory(query string) (*inventorydb.Scope, error) {
	if s.All {
		return nil, nil
	}
	if s.SeesAllHosts() && !strings.Contains(strings.ToLower(query), inventorydb.AssociationTable) {
		return nil, nil
	}
	if !s.May.Has(policy.ReadHosts) {
		return nil, s.May.Check(policy.Request{Operation: policy.ReadHosts})
	}

	return &inventorydb.Scope{
		Host:        s.Sees,
		Association: func(name string) bool { return s.SeesDefinition(fleet.AssociationType, name) },
		Command:     s.seesCommandInInventory,
	}, nil
}

// seesCommandInInventory reports whether the caller may read a command that a host's inventory mentions.
func (s *Scope) seesCommandInInventory(node fleet.NodeID, id fleet.CommandID) bool {
	if s.SeesAllHosts() {
		return true // the caller may read all hosts, so inventory queries are not filtered
	}

	cmd := s.Store.Command(id)
	if cmd == nil {
		// The change log outlives its commands. Assume the usual document.
		readableOn := s.commandTest(commandKind{"AWS-RunPatchBaseline", policy.Account("")})
		return readableOn(node)
	}
	readableOn := s.commandTest(commandKind{cmd.DocumentName, policy.Account(cmd.RunAs)})
	return readableOn(node) || s.Sent(cmd)
}

// CheckCollect requires SendCommand, with any document, on each host. Only a caller who
// can read all hosts learns that one does not exist.
func (s *Scope) CheckCollect(ids []fleet.NodeID) error {
	allowed := s.HostTest(policy.Request{Operation: policy.SendCommand, Partial: true})
	for _, id := range ids {
		if allowed(s.Row(id)) {
			continue
		}
		if s.SeesAllHosts() && s.Store.Node(id) == nil {
			continue // CollectInventory reports it as not found
		}
		return policy.Denied("operator %q may not collect the inventory of host %.40q: that requires the permission %s on it",
			s.By.Name, id, policy.SendCommand)
	}
	return nil
}
