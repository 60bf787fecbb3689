package secretapi

import (
	"fleet/node/api/apicall"
	"fleet/node/cluster/audit"
	"fleet/node/fleet"
	"fleet/node/lib/wire"
	"fleet/node/spec/policy"
	"fleet/node/trust/ops"
	"fleet/raftfsm/state"
)

// getInput opens the sealed input of a command. Input has no path, so the caller must be allowed to
// read every secret.
func (h *Handlers) getInput(c *apicall.Call, store *state.Store, id fleet.CommandID) (*fleet.GetSecretsResult, error) {
	c.SetTarget(string(id))
	if !c.Scope.May.Unlimited(ops.GetSecrets.Name) {
		return nil, policy.Denied("operator %q may not open sealed input: that requires GetSecrets without limits", c.Scope.By.Name)
	}
	visible, err := c.Scope.FindCommand(string(id))
	if err != nil {
		return nil, err
	}
	command := visible.Command

	var parameters wire.StringMap
	if err := wire.Unmarshal(command.Parameters, &parameters); err != nil {
		return nil, err
	}
	sealed, hasInput := parameters[fleet.InputParameter]
	if !hasInput {
		return nil, fleet.Errorf(fleet.NotFound, "command %s has no sealed input", command.ID)
	}
	key, err := h.InputKey(store, command)
	if err != nil {
		return nil, err
	}

	// As in GetSecrets, setting the outcome prevents a second, general record.
	c.Outcome = fleet.OutcomeSuccess
	for _, a := range audit.SecretReads(c.Activity(fleet.OutcomeSuccess), []string{string(command.ID)}) {
		c.AddNote(a)
	}
	return &fleet.GetSecretsResult{SealedInput: sealed, InputKey: key}, nil
}
