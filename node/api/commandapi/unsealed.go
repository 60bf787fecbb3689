package commandapi

import (
	"fleet/node/api/apicall"
	"fleet/node/cluster/audit"
	"fleet/node/command/ssmview"
	"fleet/node/fleet"
	"fleet/node/spec/unsealed"
	"fleet/node/ssm"
	"fleet/node/trust/ops"
	"fleet/raftfsm/entry"
)

// viewForCaller returns a command with its unsealed input redacted, except for its sender. A caller who
// may read all secrets also gets the input if they ask for this command alone, which is audited.
func viewForCaller(c *apicall.Call, cmd *fleet.Command, singleCommand bool) ssm.Command {
	redacted := ssmview.RedactedCommand(cmd)
	names := redacted.Parameters[unsealed.RedactedParameter]
	if names == nil {
		return redacted
	}

	if !c.Scope.Sent(cmd) {
		if !singleCommand || !c.Scope.May.Unlimited(ops.GetSecrets.Name) {
			return redacted
		}
		for _, read := range audit.SecretReads(c.Activity(fleet.OutcomeSuccess), []string{"the input of command " + string(cmd.ID)}) {
			c.AddNote(read)
		}
	}

	view := ssmview.Command(cmd)
	if level, _ := c.DeclaredLevel(); level >= entry.Level9 { // an older client could not repeat the command
		view.Parameters[unsealed.ShownParameter] = names
	}
	return view
}
