package agentcmd

import (
	"context"
	"os"
	"os/signal"
	"syscall"

	"fleet/node/cli/cmdenv"
	"fleet/node/feature/patch"
	"fleet/node/feature/personalaccounts"
	"fleet/node/feature/session"
	"fleet/node/feature/upgrade"
	"fleet/node/protocol/bootstrap"
	"fleet/node/system/process"
)

// RunInternal runs a command that fleet starts itself, if name is one, and returns its exit
// code. These commands are not in the command tree.
func RunInternal(ctx context.Context, env *cmdenv.Env, name, arg string) (code int, found bool) {
	switch name {
	case upgrade.GuardCommand:
		return env.Fail(guardUpgrade(ctx, env, arg)), true
	case bootstrap.Command:
		return env.Fail(runEnrollStep(ctx, env, arg)), true
	case process.KeeperCommand:
		return env.Fail(process.Keep(ctx, arg)), true
	case personalaccounts.GuardCommand:
		return env.Fail(personalaccounts.RunGuard(ctx, arg)), true
	case patch.WorkCommand:
		// Cancellation may send SIGTERM twice. The worker must not exit before the host is in a
		// consistent state.
		signal.Notify(make(chan os.Signal, 1), syscall.SIGTERM)
		code, err := patch.Work(ctx, arg, env.Out, env.Err)
		return max(code, env.Fail(err)), true
	case patch.EnsureCommand:
		// Catch these signals, so that neither a second SIGTERM nor a broken pipe to the agent
		// interrupts a package transaction.
		signal.Notify(make(chan os.Signal, 1), syscall.SIGTERM, syscall.SIGPIPE)
		return env.Fail(patch.Ensure(ctx, arg, env.Out, env.Err)), true
	case session.ChildCommand:
		signal.Reset(syscall.SIGTERM) // session.RunHelper ignores ctx, so let SIGTERM kill the process
		return env.Fail(session.RunHelper(arg)), true
	}
	return 0, false
}
