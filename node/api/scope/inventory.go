package scope

import (
	"strings"

	"fleet/node/feature/inventorydb"
	"fleet/node/fleet"
	"fleet/node/spec/policy"
)

// Inventory returns the filters that hide from an SQL query what the caller may not read. It returns
// nil if the query needs no filters.
func (s *Scope) Inventory(query string) (*inventorydb.Scope, error) {
	if s.All && s.allOutput {
		return nil, nil
	}

	// A caller who may read all hosts can still be barred from some associations, or from their output.
	// Searching the text is enough: a query cannot read associations, even through the index's internal
	// tables, unless it contains the name of their table.
	if s.SeesAllHosts() && !strings.Contains(strings.ToLower(query), inventorydb.AssociationTable) {
		return nil, nil
	}

	// The caller must be able to read at least some hosts. Check only provides the error.
	if !s.May.Has(policy.ReadHosts) {
		return nil, s.May.Check(policy.Request{Operation: policy.ReadHosts})
	}

	return &inventorydb.Scope{
		Host:        s.Sees,
		Association: func(name string) bool { return s.SeesDefinition(fleet.AssociationType, name) },
		Command:     s.seesCommandInInventory,
		RunTexts:    s.RunTexts,
		Parameters:  s.All,
	}, nil
}

// seesCommandInInventory reports whether the caller may read a command that a host's inventory mentions.
func (s *Scope) seesCommandInInventory(node fleet.NodeID, id fleet.CommandID) bool {
	if s.SeesAllHosts() {
		return true // the caller may read all hosts, so inventory queries are not filtered
	}

	// The permission to read a command depends on its document, its account and the host.
	cmd := s.Store.Command(id)
	if cmd == nil {
		// The inventory's change log still mentions commands that have been deleted. Treat them as
		// the usual cause of a change, which is a patch run under the default account.
		readableOn := s.commandTest(commandKind{document: "AWS-RunPatchBaseline", account: policy.Account("")})
		return readableOn(node)
	}
	readableOn := s.commandTest(commandKind{document: cmd.DocumentName, account: policy.Account(cmd.RunAs)})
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
