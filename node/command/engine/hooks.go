package engine

// This file adds an association's before, after and health scripts to its commands and jobs.

import (
	"time"

	"fleet/node/document"
	"fleet/node/spec/association"
	"fleet/node/spec/policy"
	"fleet/node/ssm"
	"fleet/raftfsm/entry"
)

// addHooks sets the parameter document.Hooks. It must precede the permission check: a role that is
// limited to some documents does not allow the parameter, and so cannot use it to run any script.
func (r *run) addHooks(req *ssm.SendCommandRequest) {
	if r.association == nil {
		return // hosts ignore the parameter in other commands
	}
	if hooks := association.HooksOf(r.association); hooks.Any() {
		req.Parameters[document.Hooks] = hooks.Values()
	}
}

// explainDeniedHooks replaces a denial of the parameter document.Hooks, which users never write.
func (r *run) explainDeniedHooks(denial error) error {
	if r.association == nil || !policy.DeniesParameter(denial, document.Hooks) {
		return denial
	}
	return policy.Denied("--before, --after and --health require permission to run any script as root, which operator %q lacks",
		r.owner.Name)
}

// withHookTime returns the timeout of a command whose steps can take the given time.
func (r *run) withHookTime(seconds int) int {
	if r.association == nil || !association.HooksOf(r.association).Any() {
		return seconds
	}
	const passes = 2 // the host checks the steps before it applies them
	return min(passes*seconds+int(association.HookTime/time.Second), entry.MaxExecutionSeconds)
}
