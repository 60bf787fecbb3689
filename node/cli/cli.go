// Package cli implements the command line: it turns arguments into requests, and responses
// into text or JSON.
//
// The commands are in subpackages, one per noun. They do not check permissions; the server
// does. In all commands, flags may precede or follow arguments (arrange.go), help is generated
// from the command definitions (help.go), results go to stdout and everything else to stderr,
// and the error kind determines the exit code. Output from hosts is escaped before it reaches
// a terminal (kit/escape.go), so that a compromised host cannot control the operator's screen.
//
// urfave/cli parses flags and runs the action. Its help, suggestions and exit handling are not
// used, because it stops parsing flags at the first argument and prints help instead of
// errors.
package cli

import (
	"context"
	"io"
	"os"
	"os/signal"
	"os/user"
	"syscall"
	"time"

	"github.com/urfave/cli/v2"
	"golang.org/x/term"

	"fleet/node/cli/accesscmd"
	"fleet/node/cli/bundlecmd"
	"fleet/node/cli/commandcmd"
	"fleet/node/cli/documentcmd"
	"fleet/node/cli/eventcmd"
	"fleet/node/cli/hostcmd"
	"fleet/node/cli/kit"
	"fleet/node/cli/logincmd"
	"fleet/node/cli/nodecmd"
	"fleet/node/cli/packagecmd"
	"fleet/node/cli/patchcmd"
	"fleet/node/cli/querycmd"
	"fleet/node/cli/quorumcmd"
	"fleet/node/cli/runbookcmd"
	"fleet/node/cli/securitycmd"
	"fleet/node/cli/servecmd"
	"fleet/node/cli/sessioncmd"
	"fleet/node/cli/statecmd"
	"fleet/node/cli/windowcmd"
	"fleet/node/feature/patch"
	"fleet/node/feature/session"
	"fleet/node/feature/upgrade"
	"fleet/node/operator/setup"
	"fleet/node/system/process"
	"fleet/node/system/service"
)

// env adds this package's methods to kit.Env, the environment of the running command.
type env struct{ *kit.Env }

// Main runs one command line and returns the exit code. version and commit identify the build.
func Main(args []string, version, commit string) int {
	return mainWith(args, version, commit, service.Open)
}

func mainWith(args []string, version, commit string, manager func() (service.Manager, error)) int {
	// The first signal starts a graceful shutdown; the second kills the process.
	ctx, stop := kit.UntilSignal(context.Background())
	defer stop()
	// Make a closed pipe (fleet node ls | head -1) fail the write instead of killing the process.
	// SIGPIPE is caught rather than ignored, because the agent's child processes would inherit an
	// ignored signal.
	signal.Notify(make(chan os.Signal, 1), syscall.SIGPIPE)
	prompted := false
	e := &env{&kit.Env{
		In: os.Stdin, Out: os.Stdout, Err: os.Stderr,
		InTTY: kit.IsTerminal(os.Stdin), OutTTY: kit.IsTerminal(os.Stdout), ErrTTY: kit.IsTerminal(os.Stderr),
		Getenv: os.Getenv, Home: homeDir(), Hostname: os.Hostname, Now: time.Now, Version: version, Commit: commit,
		Manager: manager, Program: kit.ProgramPath, ReadyTimeout: setup.ReadyTimeout, HasKeeper: true,
		NewSignalContext: func() (context.Context, context.CancelFunc) { return kit.UntilSignal(context.Background()) },
		OpenTerminal:     kit.OpenTerminal,
		Password: func() ([]byte, error) {
			prompted = true
			return kit.ReadHidden(ctx, os.Stdin)
		},
	}}
	if e.OutTTY {
		e.Width, _, _ = term.GetSize(int(os.Stdout.Fd())) // 0 (no limit) if the width is unknown
	}
	code := e.main(ctx, args)
	if prompted && code != kit.ExitDone {
		kit.DiscardInput(os.Stdin) // the shell would run the remaining lines of a pasted secret
	}
	return code
}

// homeDir returns the user's home directory, from the user database if HOME is unset, as in a
// system service. It returns "" if the directory is unknown; code that needs it reports the
// error.
func homeDir() string {
	if home, err := os.UserHomeDir(); err == nil {
		return home
	}
	if u, err := user.Current(); err == nil {
		return u.HomeDir
	}
	return ""
}

// commands returns the command tree, in the order shown in help.
func (e *env) commands() []*cli.Command {
	e.OfferCommon()
	return e.withStandingWork("", []*cli.Command{
		commandcmd.On(e.Env).RunCommand(),
		sessioncmd.On(e.Env).ShellCommand(), sessioncmd.On(e.Env).ExecCommand(), commandcmd.On(e.Env).CpCommand(), sessioncmd.On(e.Env).SSHConfigCommand(), sessioncmd.On(e.Env).SSHProxyCommand(),
		querycmd.On(e.Env).QueryCommand(), querycmd.On(e.Env).ComplianceCommand(),
		accesscmd.On(e.Env).ApproveCommand(), accesscmd.On(e.Env).DenyCommand(),
		hostcmd.On(e.Env).StatusCommand(), eventcmd.On(e.Env).CoverageCommand(), servecmd.On(e.Env).ConsoleCommand(), servecmd.On(e.Env).AWSCommand(),
		kit.Interruptible(documentcmd.On(e.Env).ApplyCommand()), kit.Interruptible(documentcmd.On(e.Env).DiffCommand()), kit.Interruptible(documentcmd.On(e.Env).ExportFolderCommand()), kit.Interruptible(documentcmd.On(e.Env).ImportCommand()),

		hostcmd.On(e.Env).InitCommand(),
		hostcmd.On(e.Env).JoinCommand(),
		hostcmd.On(e.Env).AgentCommand(),
		hostcmd.On(e.Env).LeaveCommand(),
		hostcmd.On(e.Env).DoctorCommand(),
		hostcmd.On(e.Env).ConfigCommand(),
		hostcmd.On(e.Env).UninstallCommand(),
		hostcmd.On(e.Env).UpgradeCommand(),
		hostcmd.On(e.Env).DebugCommand(),
		hostcmd.On(e.Env).DevCommand(),
		hostcmd.On(e.Env).VersionCommand(),

		logincmd.On(e.Env).LoginCommand(),
		logincmd.On(e.Env).LogoutCommand(),
		logincmd.On(e.Env).WhoamiCommand(),
		logincmd.On(e.Env).ContextCommand(),
		e.completionCommand(),
		e.manCommand(),

		nodecmd.On(e.Env).NodeCommand(),
		kit.Interruptible(accesscmd.On(e.Env).RoleCommand()),
		accesscmd.On(e.Env).OperatorCommand(),
		logincmd.On(e.Env).SSOCommand(), accesscmd.On(e.Env).LeaseCommand(), accesscmd.On(e.Env).AccessCommand(), servecmd.On(e.Env).GatewayCommand(),
		nodecmd.On(e.Env).ActivationCommand(),
		quorumcmd.On(e.Env).QuorumCommand(),
		quorumcmd.On(e.Env).GossipKeyCommand(), quorumcmd.On(e.Env).SecretKeyCommand(),
		quorumcmd.On(e.Env).CACommand(),
		quorumcmd.On(e.Env).RootKeyCommand(),
		e.revokeCommand(),
		commandcmd.On(e.Env).CommandCommand(), sessioncmd.On(e.Env).SessionCommand(), nodecmd.On(e.Env).TargetCommand(),
		kit.Interruptible(documentcmd.On(e.Env).DocumentCommand()), documentcmd.On(e.Env).ParamCommand(),
		kit.Interruptible(windowcmd.On(e.Env).FreezeCommand()),
		querycmd.On(e.Env).InventoryCommand(), kit.Interruptible(querycmd.On(e.Env).RuleCommand()),
		kit.Interruptible(patchcmd.On(e.Env).BaselineCommand()), patchcmd.On(e.Env).PatchCommand(),
		kit.Interruptible(bundlecmd.On(e.Env).SnapshotCommand()), kit.Interruptible(bundlecmd.On(e.Env).BundleCommand()),
		packagecmd.On(e.Env).PackageCommand(),
		securitycmd.On(e.Env).CVECommand(), securitycmd.On(e.Env).HardeningCommand(),
		windowcmd.On(e.Env).WindowCommand(), statecmd.On(e.Env).StateCommand(), runbookcmd.On(e.Env).RunbookCommand(),
		eventcmd.On(e.Env).AuditCommand(), eventcmd.On(e.Env).EventCommand(), eventcmd.On(e.Env).NotifyCommand(), eventcmd.On(e.Env).WarningCommand(),
		quorumcmd.On(e.Env).BackupCommand(),
	})
}

func (e *env) main(ctx context.Context, args []string) int {
	if len(args) > 1 && args[1] == kit.CompleteCommand {
		e.Complete(ctx, e.commands(), args[2:])
		return kit.ExitDone
	}
	if len(args) == 3 && args[1] == upgrade.GuardCommand {
		return e.Fail(hostcmd.On(e.Env).Guard(ctx, args[2]))
	}
	if len(args) == 3 && args[1] == process.KeeperCommand {
		return e.Fail(process.Keep(ctx, args[2]))
	}
	if len(args) == 3 && args[1] == patch.WorkCommand {
		// Cancellation may send SIGTERM twice. The worker must not exit before the host is in a
		// consistent state.
		signal.Notify(make(chan os.Signal, 1), syscall.SIGTERM)
		code, err := patch.Work(ctx, args[2], e.Out, e.Err)
		return max(code, e.Fail(err))
	}
	if len(args) == 3 && args[1] == patch.EnsureCommand {
		// Catch these signals, so that neither a second SIGTERM nor a broken pipe to the agent
		// interrupts a package transaction.
		signal.Notify(make(chan os.Signal, 1), syscall.SIGTERM, syscall.SIGPIPE)
		return e.Fail(patch.Ensure(ctx, args[2], e.Out, e.Err))
	}
	if len(args) == 3 && args[1] == session.ChildCommand {
		signal.Reset(syscall.SIGTERM) // session.Child ignores ctx, so let SIGTERM kill the process
		return e.Fail(session.Child(args[2]))
	}
	ctx, cancel := context.WithCancel(ctx)
	defer cancel()
	out := &kit.Results{W: e.Out, Width: e.Width, OnBrokenPipe: cancel}
	one := &env{new(*e.Env)}
	one.Out = out
	err := one.CheckComplete(one.invoke(ctx, args))
	return one.Fail(out.Outcome(err))
}

func (e *env) invoke(ctx context.Context, args []string) error {
	tree := e.commands()
	e.Notes(dashNotes(args))
	line, err := arrange(tree, args[min(1, len(args)):])
	if err != nil {
		return err
	}
	e.Notes(line.flagNotes())
	if line.help {
		e.writeHelp(tree, line.path)
		return nil
	}
	app := &cli.App{
		Name: "fleet", Commands: tree, Writer: io.Discard, ErrWriter: io.Discard,
		HideHelp: true, HideVersion: true, DisableSliceFlagSeparator: true,
		ExitErrHandler: func(*cli.Context, error) {}, // the default handler exits the process
	}
	return app.RunContext(ctx, line.args())
}
