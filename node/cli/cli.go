// Package cli implements the command line: it turns arguments into requests, and responses
// into text or JSON.
//
// The commands are in subpackages, one per noun. They do not check permissions; the server
// does. In all commands, flags may precede or follow arguments (arrange.go), help is generated
// from the command definitions (help.go), results go to stdout and everything else to stderr,
// and the error kind determines the exit code. Output from hosts is escaped before it reaches
// a terminal (package display), so that a compromised host cannot control the operator's screen.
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

	"fleet/node/cli/agentcmd"
	"fleet/node/cli/cmdenv"
	"fleet/node/operator"
	"fleet/node/operator/setup"
	"fleet/node/system/openssh"
	"fleet/node/system/service"
)

// Main runs one command line and returns the exit code. version and commit identify the build.
func Main(args []string, version, commit string) int {
	return mainWith(args, version, commit, service.Open, patience)
}

// patience is how long a wait lasts before it is explained.
const patience = 3 * time.Second

func mainWith(args []string, version, commit string, manager func() (service.Manager, error), patience time.Duration) int {
	// The first signal starts a graceful shutdown; the second kills the process.
	ctx, stop := cmdenv.CancelOnSignal(context.Background())
	defer stop()

	// Make a closed pipe (fleet node ls | head -1) fail the write instead of killing the process.
	// SIGPIPE is caught rather than ignored, because the agent's child processes would inherit an
	// ignored signal.
	signal.Notify(make(chan os.Signal, 1), syscall.SIGPIPE)

	prompted := false
	env := &cmdenv.Env{
		In:     os.Stdin,
		Out:    os.Stdout,
		Err:    os.Stderr,
		InTTY:  cmdenv.IsTerminal(os.Stdin),
		OutTTY: cmdenv.IsTerminal(os.Stdout),
		ErrTTY: cmdenv.IsTerminal(os.Stderr),

		Getenv:   os.Getenv,
		Home:     homeDir(),
		Hostname: os.Hostname,
		Now:      time.Now,
		Version:  version,
		Commit:   commit,

		Manager:      manager,
		Program:      cmdenv.ProgramPath,
		ReadyTimeout: setup.ReadyTimeout,
		HasKeeper:    true,

		Patience:         patience,
		NewSignalContext: func() (context.Context, context.CancelFunc) { return cmdenv.CancelOnSignal(context.Background()) },
		OpenTerminal:     cmdenv.OpenTerminal,
		Password: func() ([]byte, error) {
			prompted = true
			return cmdenv.ReadHidden(ctx, os.Stdin)
		},
	}
	if env.OutTTY {
		env.Width, _, _ = term.GetSize(int(os.Stdout.Fd())) // 0 (no limit) if the width is unknown
	}
	if env.ErrTTY {
		env.ErrWidth, _, _ = term.GetSize(int(os.Stderr.Fd())) // 0 (no wrapping) if the width is unknown
	}
	if env.OutTTY || env.ErrTTY {
		env.CommandNames = operator.Map(topCommands(), func(c topCommand) string { return c.name })
	}

	code := execute(ctx, env, args)
	if prompted && code != cmdenv.ExitDone {
		cmdenv.DiscardInput(os.Stdin) // the shell would run the remaining lines of a pasted secret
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

func execute(ctx context.Context, env *cmdenv.Env, args []string) int {
	if len(args) > 1 && args[1] == cmdenv.CompleteCommand {
		env.Complete(ctx, commandTree(env), args[2:])
		return cmdenv.ExitDone
	}

	if openssh.IsAskpass(args, env.Getenv) {
		return env.Fail(openssh.Askpass(ctx, args[1], env.Getenv, env.Out))
	}

	// The commands that fleet starts itself all have the form "fleet NAME ARGUMENT".
	if len(args) == 3 {
		if code, found := agentcmd.RunInternal(ctx, env, args[1], args[2]); found {
			return code
		}
	}

	ctx, cancel := context.WithCancel(ctx)
	defer cancel()
	out := &cmdenv.Results{W: env.Out, Width: env.Width, OnBrokenPipe: cancel}

	// A command records state in its environment, so it gets a copy.
	current := new(*env)
	current.Out = out

	err := invoke(ctx, current, args)
	err = current.CheckComplete(err)
	return current.Fail(out.Outcome(err))
}

func invoke(ctx context.Context, env *cmdenv.Env, args []string) error {
	words := args[min(1, len(args)):] // without the program name
	env.Args = words
	tree := commandsFor(env, words)

	env.Notes(dashNotes(args))
	line, err := arrange(tree, words)
	if err != nil {
		return err
	}
	env.Notes(line.flagNotes())
	if line.help {
		writeHelp(env, tree, line)
		return nil
	}

	if err := line.checkRun(env.In); err != nil {
		return err
	}
	if err := line.checkEmptyValues(); err != nil {
		return err
	}
	if err := expandShortIDs(ctx, env, line); err != nil {
		return err
	}

	app := &cli.App{
		Name:                      "fleet",
		Commands:                  tree,
		Writer:                    io.Discard,
		ErrWriter:                 io.Discard,
		HideHelp:                  true,
		HideVersion:               true,
		DisableSliceFlagSeparator: true,
		ExitErrHandler:            func(*cli.Context, error) {}, // the default handler exits the process
	}
	return app.RunContext(ctx, line.args())
}
