package patch

// A host saves a health or after script that has not passed, and later commands repeat it as root.
// That must end with its author's permission, so the agent asks the voters before each command.
// A script that is not repeated has not passed: the host still holds its cluster back.

import (
	"cmp"
	"context"
	"fmt"

	"fleet/node/fleet"
	"fleet/node/peer/rpc"
)

// keepHealth saves the health script of an order.
func (s *Saved) keepHealth(o *Order) {
	s.Health = o.Health
	s.HealthFrom = o.Command
}

// afterCommand returns the command that brought the run's after script.
func (r *Run) afterCommand() string { return cmp.Or(r.AfterFrom, r.Order.Command) }

// scriptCommands returns the commands whose scripts a later command may repeat.
func (s *Saved) scriptCommands() map[string]bool {
	commands := map[string]bool{}
	if len(s.Health) > 0 {
		commands[s.HealthFrom] = true
	}
	if s.Open != nil && len(s.Open.Order.Health) > 0 {
		commands[s.Open.Order.Command] = true
	}
	if s.Open != nil && s.Open.Failed {
		commands[s.Open.afterCommand()] = true
	}
	return commands
}

// withdrawnScripts returns Order.Withdrawn for the command that is about to run.
func (p *Part) withdrawnScripts(ctx context.Context, current string) (map[string]string, error) {
	saved, err := Load(p.dir())
	if err != nil {
		return nil, err
	}
	commands := saved.scriptCommands()
	delete(commands, current) // it continues after a reboot, with its own ticket

	withdrawn := map[string]string{}
	for command := range commands {
		if why := p.whyWithdrawn(ctx, command); why != "" {
			withdrawn[command] = why
		}
	}
	return withdrawn, nil
}

// whyWithdrawn returns why the scripts of a command must not run now, or "".
func (p *Part) whyWithdrawn(ctx context.Context, command string) string {
	req := &rpc.WithdrawnRequest{Command: fleet.CommandID(command)}
	agreed, others, err := rpc.CallAgreeingVoters(ctx, rpc.MethodPatchScripts, p.host.RPC(), p.host.Voters(), p.host.Trust().K, req)
	if err == nil {
		return agreed.Reason
	}
	for _, answer := range others {
		if answer.Reason != "" {
			return answer.Reason
		}
	}
	if fleet.UnknownMethod.In(err) {
		return "" // voters of release 0.4.0 cannot tell
	}
	return "cannot check its author's permissions: " + err.Error()
}

// checkAfterScriptRetry returns an error if a run's after script must not be repeated. The first attempt
// always runs, because it belongs to the installation that drained the host.
func (w *worker) checkAfterScriptRetry(open *Run) error {
	why := w.o.Withdrawn[open.afterCommand()]
	if !open.Failed || why == "" {
		return nil
	}
	return fmt.Errorf("it was not repeated: %s; run fleet patch install with the same --before and your own --after", why)
}
