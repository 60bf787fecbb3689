package agentcmd

import (
	"errors"
	"fmt"
	"io"
	"os"
	"os/signal"
	"syscall"

	"github.com/urfave/cli/v2"

	"fleet/node/cli/cmdenv"
	"fleet/node/cli/display"
	"fleet/node/cluster/enrollment"
	"fleet/node/fleet"
	"fleet/node/operator/setup"
	"fleet/node/spec/warning"
	"fleet/node/system/config"
	"fleet/raftfsm"
)

// LeaveCommand returns "fleet leave".
func LeaveCommand(env *cmdenv.Env) *cli.Command {
	return env.Leaf(&cli.Command{
		Name: "leave", Category: cmdenv.CategoryHost, Usage: "permanently remove this host from its fleet",
		Description: `Remove this host from the fleet, revoke its key, stop its agent and disable its
service. It refuses while commands are running here; --force cancels them and reports
their results first.

The data directory stays until "fleet uninstall --purge", and the fleet keeps the
host's history. "fleet join" enrolls the machine as a new host with a new key.

Leaving requires a quorum, and voters cannot leave. To remove a host remotely, use
"fleet node rm".

Example:
  fleet leave
  fleet leave --force --yes

Exit codes: 0 success, 1 request failed, 3 no quorum, 4 not root, 64 usage error`,
		Flags: cmdenv.Flags([]cli.Flag{
			opt.Force.Define("cancel fleet commands that are running on this host"),
			cmdenv.Opt.Yes.Define("skip the confirmation prompt", "y"),
		}, cmdenv.OutputFlag(), cmdenv.SocketFlag()),
	}, cmdenv.NoArgs, cmdenv.WithFormatCheck(leave))
}

func leave(env *cmdenv.Env, c *cli.Context) error {
	local := env.Local(c)
	status, err := local.Status(c.Context)
	if err != nil {
		return leaveWithoutAgent(env, c, err)
	}

	// A quorum member cannot leave, so fail before the prompt. If its data came from another machine,
	// it may be only a clone of that member, and the agent has a more specific error for that.
	isQuorumMember := status.Role != fleet.RoleNameAgent
	if isQuorumMember && !enrollment.Moved(status.DataDir, env.Now()) {
		err := raftfsm.VoterRemovalError(&fleet.Node{ID: status.InstanceId, Name: status.Name})
		return fleet.Errorf(fleet.KindOf(err), "%w", err).WithHint("%s; if you have just done that, try again in a minute", fleet.HintOf(err))
	}

	env.WarningLines(setup.ClosedPortWarnings(status.DataDir))
	if err := env.ConfirmUnlessYes(c, leaveQuestion(status, opt.Force.Get(c))); err != nil {
		return err
	}

	// This command may be running in a fleet session, which leaving hangs up. Catch SIGHUP and discard
	// it, so that the process survives to disable the service.
	hangups := make(chan os.Signal, 1)
	signal.Notify(hangups, syscall.SIGHUP)
	defer signal.Stop(hangups)

	env.Sent = true // later errors are not usage errors
	finished := env.WhileWaiting(c, "waiting for the voters; they first finish any change of the quorum")
	left, err := local.Leave(c.Context, fleet.LeaveRequest{Force: opt.Force.Get(c)})
	finished()
	if err != nil {
		return err
	}
	return finishLeave(env, c, left)
}

// leaveWithoutAgent handles an agent that does not respond. Leaving stops the agent, so that is
// expected if the host has already left. Otherwise, it returns agentErr.
func leaveWithoutAgent(env *cmdenv.Env, c *cli.Context, agentErr error) error {
	dir, notMemberErr := checkNotLeft(env)
	if notMemberErr == nil {
		return agentErr
	}

	fmt.Fprintf(env.Err, "nothing to do: %s\n", notMemberErr)
	_, err := disableService(env, c, dir) // an earlier run may have been interrupted before this step
	return err
}

func leaveQuestion(status *fleet.LocalStatus, force bool) string {
	running := ""
	if force && status.OpenInvocations > 0 {
		running = fmt.Sprintf(", cancelling %s running here", display.Count(status.OpenInvocations, "command"))
	}
	return fmt.Sprintf("%s (%s) will permanently leave fleet %s%s, and its agent will stop. %s stays until fleet uninstall --purge, and the fleet keeps the host's history. Leave the fleet?",
		status.Name, status.InstanceId, status.FleetName, running, status.DataDir)
}

// finishLeave disables the service of a host that has left. It prints the result even if that fails.
func finishLeave(env *cmdenv.Env, c *cli.Context, left *fleet.LeaveResult) error {
	disabled, serviceErr := disableService(env, c, left.DataDir)
	printErr := env.Print(c, cmdenv.Result{Value: left, Names: []string{string(left.InstanceId)}, Table: func(w io.Writer) {
		service := ""
		if disabled && serviceErr == nil {
			service = "stopped and disabled"
		}
		cancelled := ""
		if left.Cancelled > 0 {
			cancelled = display.Count(left.Cancelled, "command")
		}
		display.WriteProperties(w,
			"left", fmt.Sprintf("fleet %s on %s", left.FleetName, display.Date(left.At)),
			"host", left.Name+"  "+string(left.InstanceId),
			"cancelled", cancelled,
			"service", service,
			"next", "fleet uninstall --purge; or make this host a new node: fleet join --token-file FILE")
	}})

	if left.Unreported > 0 {
		env.WarningLines([]fleet.Warning{warning.Unreported.With(display.Count(left.Unreported, "result"), left.DataDir)})
	}
	if serviceErr != nil {
		err := fleet.Errorf(fleet.KindOf(serviceErr), "the host left the fleet, but its service was not disabled: %w", serviceErr).
			WithHint("prevent the service from starting with: fleet uninstall --purge")
		return errors.Join(printErr, err)
	}
	return printErr
}

// disableService stops and disables the service that uses dataDir, if there is one.
func disableService(env *cmdenv.Env, c *cli.Context, dataDir string) (bool, error) {
	manager, err := env.Manager()
	if err != nil {
		return false, nil // no service manager, so no service
	}
	return setup.DisableService(c.Context, manager, dataDir)
}

// checkNotLeft returns an error if this host has left its fleet, together with its data directory.
// It returns "" and nil if the host has not left, or if its configuration or directory is unreadable.
func checkNotLeft(env *cmdenv.Env) (dir string, notMemberErr error) {
	file := cmdenv.FirstOf(env.Getenv("FLEET_CONFIG"), config.DefaultFile)
	cfg, err := config.Load(config.Sources{File: file, Getenv: env.Getenv})
	if err != nil {
		return "", nil
	}
	if _, _, err := enrollment.OpenDir(cfg.DataDir); errors.Is(err, enrollment.ErrLeft) {
		return cfg.DataDir, err
	}
	return "", nil
}
