package patch

// A patch command can bring scripts: "before" takes the host out of service, "after" returns it to
// service, and "health" checks it. If an after or health script has not passed, the host saves it,
// and later patch commands repeat it as root, even those of another operator.
//
// A saved script must stop running once its author loses the permission to run it. So before each
// command, the agent asks the voters, the servers that hold the fleet's state, about the commands
// that brought the saved scripts. A script that may no longer run is called withdrawn. It still
// counts as failed, so the other hosts of the cluster keep waiting for this one.

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"math/rand/v2"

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

// scriptCommands returns the IDs of the commands whose scripts a later command may repeat.
func (s *Saved) scriptCommands() map[string]bool {
	commands := map[string]bool{}
	if len(s.Health) > 0 {
		commands[s.HealthFrom] = true
	}

	unfinishedRun := s.Open
	if unfinishedRun == nil {
		return commands
	}
	if len(unfinishedRun.Order.Health) > 0 {
		commands[unfinishedRun.Order.Command] = true
	}
	if unfinishedRun.Failed { // its after script failed
		commands[unfinishedRun.afterCommand()] = true
	}
	return commands
}

// withdrawnScripts returns the earlier commands whose scripts are withdrawn, each with the reason.
// current is the command that is about to run. Its worker receives the result as Order.Withdrawn.
func (p *Part) withdrawnScripts(ctx context.Context, current string) (map[string]string, error) {
	saved, err := Load(p.dir())
	if err != nil {
		return nil, err
	}
	commands := saved.scriptCommands()

	// A command that resumes after a reboot finds its own scripts, which it is already authorized to run.
	delete(commands, current)

	withdrawn := map[string]string{}
	for command := range commands {
		if why := p.whyWithdrawn(ctx, command); why != "" {
			withdrawn[command] = why
		}
	}
	return withdrawn, nil
}

// whyWithdrawn returns why the scripts of a command must not run now, or "".
//
// A single voter could be compromised, so K of them must permit the scripts.
func (p *Part) whyWithdrawn(ctx context.Context, command string) string {
	req := &rpc.WithdrawnRequest{Command: fleet.CommandID(command)}
	voters := p.host.Voters()
	required := p.host.Trust().K

	permits := 0
	var objections []string
	failure := errors.New("too few voters answered")
	for _, i := range rand.Perm(len(voters)) {
		answer, err := rpc.MethodPatchScripts.Call(ctx, p.host.RPC(), rpc.QuorumHost(voters[i]), req)
		switch {
		case err != nil:
			failure = err
		case answer.Reason != "":
			objections = append(objections, answer.Reason)
		default:
			permits++
		}

		if permits >= required {
			return ""
		}
		if len(objections) >= required {
			break
		}
	}

	if len(objections) > 0 {
		return objections[0]
	}
	return "cannot check its author's permissions: " + failure.Error()
}

// checkAfterScriptRetry returns an error if a run's after script must not be repeated. The first attempt
// always runs, because it belongs to the installation that took the host out of service.
func (w *worker) checkAfterScriptRetry(open *Run) error {
	why := w.order.Withdrawn[open.afterCommand()]
	isRetry := open.Failed
	if !isRetry || why == "" {
		return nil
	}
	return fmt.Errorf("it was not repeated: %s; run fleet patch install with the same --before and your own --after", why)
}
