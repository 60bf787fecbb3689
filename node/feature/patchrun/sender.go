package patchrun

// The permissions of a command's sender, after the command was committed.

import (
	"fleet/node/document"
	"fleet/node/fleet"
	"fleet/node/identity"
	"fleet/node/lib/wire"
	"fleet/node/spec/policy"
	"fleet/raftfsm/entry"
	"fleet/raftfsm/state"
)

// StillPermitted reports whether the sender of a command could send it to a host again now.
func StillPermitted(v state.View, c *fleet.Command, host fleet.NodeID, now int64) bool {
	sender, err := CurrentSender(v, c, now)
	if err != nil || sender.Over(now) {
		return false
	}
	return permittedHosts(v, sender, c)(host)
}

// CurrentSender returns the signer of a command, or the owner of its execution, as they are now.
func CurrentSender(v state.View, c *fleet.Command, now int64) (*fleet.Operator, error) {
	if c.Execution == "" {
		return v.Sponsor(entry.KindSendCommand, string(c.ID), now)
	}

	// ExecutionOwner rejects a child run whose parent has ended, so ask about the outermost run.
	e := v.Execution(c.Execution)
	for e != nil && e.Parent() != "" {
		e = v.Execution(e.Parent())
	}
	if e == nil {
		return nil, fleet.Errorf(fleet.NotFound, "the run of command %s is no longer stored", c.ID)
	}
	return v.ExecutionOwner(&e.Execution, now)
}

// originalSender returns the signer of a command, with the permissions that they had at the time.
func originalSender(v state.View, c *fleet.Command) (*fleet.Operator, error) {
	request := v.Request(entry.KindSendCommand, string(c.ID))
	if request == nil {
		return nil, fleet.Errorf(fleet.NotFound, "command %s has no signed request", c.ID)
	}
	proof, err := identity.ParseProof(request.Proof)
	if err != nil {
		return nil, err
	}
	return v.PrincipalAt(proof.Operator, proof.Key, c.Created)
}

// addedByVoters are the parameters that a command of an execution can have without its owner's permission.
var addedByVoters = []string{
	"Baselines", "WatchServices", document.Association,
	document.CheckNeedsUpgrade, document.PackageCheckNeedsUpgrade, document.Needs,
}

// permittedHosts returns a test for the enrolled hosts to which sender may send c.
func permittedHosts(v state.View, sender *fleet.Operator, c *fleet.Command) func(fleet.NodeID) bool {
	var parameters wire.StringMap
	if wire.Unmarshal(c.Parameters, &parameters) != nil {
		return func(fleet.NodeID) bool { return false }
	}
	if c.Execution != "" {
		for _, name := range addedByVoters {
			delete(parameters, name)
		}
	}

	request := entry.SendCommandV1{
		DocumentName: c.DocumentName,
		DocumentHash: c.Document.String(),
		Parameters:   parameters,
		RunAs:        c.RunAs,
	}
	permitted := policy.Of(sender).Hosts(request.Permission())
	return func(id fleet.NodeID) bool {
		return v.Node(id) != nil && permitted(*v.Host(id))
	}
}
