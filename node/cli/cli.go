// Package cli is the command line: arguments become a request, answers become
// text for people or JSON for programs.
//
// One file a noun, one literal a command, and no decisions: what a command may
// do is decided where the request arrives. Shared by all: flags stand before
// or after arguments (arrange.go), help is written from the same literals
// (help.go), results go to stdout and all else to stderr, the exit code comes
// from the kind of the error. What hosts wrote is escaped before it reaches a
// terminal (escape.go), because a host that is not ours any more must not be
// able to write to the screen of whoever looks at it.
//
// urfave/cli reads flags and runs the action; its own help, suggestions and
// exits are not used, because it stops reading flags at the first argument and
// writes help where errors belong.
package cli

import (
	"context"
	"errors"
	"fmt"
	"io"
	"io/fs"
	"os"
	"os/signal"
	"os/user"
	"path/filepath"
	"strings"
	"syscall"
	"time"

	"github.com/urfave/cli/v2"
	"golang.org/x/term"

	"fleet/node/feature/patch"
	"fleet/node/feature/session"
	"fleet/node/feature/upgrade"
	"fleet/node/fleet"
	"fleet/node/operator"
	"fleet/node/operator/setup"
	"fleet/node/system/process"
	"fleet/node/system/service"
	"fleet/node/transport"
)

// Exit codes.
const (
	ExitDone       = 0
	ExitFailed     = 1
	ExitSome       = 2 // some targets did not succeed
	ExitNoQuorum   = 3
	ExitNotAllowed = 4
	ExitPart       = 5 // all succeeded, but some of the output was not kept or cannot be read
	ExitUsage      = 64
)

// env is the world of one invocation, so that tests can make one.
type env struct {
	in       io.Reader
	out, err io.Writer

	// Which of the three are terminals, and how wide the standard output is;
	// 0 when it has no width.
	inTTY, outTTY, errTTY bool
	width                 int

	getenv   func(string) string
	home     string // home directory; "" if unknown
	hostname func() (string, error)
	now      func() time.Time
	version  string
	commit   string             // "" if unknown
	dial     transport.DialFunc // nil: the system's

	manager      func() (service.Manager, error) // of this host's service
	program      func() (string, error)          // path of this program
	readyTimeout time.Duration                   // for an agent that was started to become ready
	keeps        bool                            // this program answers to process.KeeperCommand

	// sent is set once somebody else may have been asked: what is invalid from
	// then on may be another's fault than the command line's.
	sent bool

	// askFrom is from how many hosts on "fleet run" asks; 0 is the default.
	askFrom int

	// again gives a context that the next signal ends, for who was interrupted
	// and goes on.
	again func() (context.Context, context.CancelFunc)

	// password reads a line from the terminal without showing it.
	password func() ([]byte, error)

	offers map[string]completeFunc // see offer
}

// Main runs one command line and answers the exit code. version is the
// program's.
func Main(args []string, version, commit string) int {
	return mainWith(args, version, commit, service.Open)
}

func mainWith(args []string, version, commit string, manager func() (service.Manager, error)) int {
	// The first signal asks for an orderly end; the next one ends the process.
	ctx, stop := untilSignal(context.Background())
	defer stop()
	// A reader that has gone (fleet node ls | head -1) is an error of the write
	// and not the end of the process; ignoring the signal instead would make
	// the commands that an agent starts inherit that.
	signal.Notify(make(chan os.Signal, 1), syscall.SIGPIPE)
	prompted := false
	e := &env{
		in: os.Stdin, out: os.Stdout, err: os.Stderr,
		inTTY: isTerminal(os.Stdin), outTTY: isTerminal(os.Stdout), errTTY: isTerminal(os.Stderr),
		getenv: os.Getenv, home: homeDir(), hostname: os.Hostname, now: time.Now, version: version, commit: commit,
		manager: manager, program: programPath, readyTimeout: setup.ReadyTimeout, keeps: true,
		again: func() (context.Context, context.CancelFunc) { return untilSignal(context.Background()) },
		password: func() ([]byte, error) {
			prompted = true
			return term.ReadPassword(int(os.Stdin.Fd()))
		},
	}
	if e.outTTY {
		e.width, _, _ = term.GetSize(int(os.Stdout.Fd())) // 0, no limit, when it is not known
	}
	code := e.main(ctx, args)
	if prompted && code != ExitDone {
		discardInput(os.Stdin) // the shell would run the remaining lines of a pasted secret
	}
	return code
}

// homeDir is the user's home, by the account where HOME is not set, as for a service
// of the system; "" when it is not known: paths below it are errors where they are
// needed.
func homeDir() string {
	if home, err := os.UserHomeDir(); err == nil {
		return home
	}
	if u, err := user.Current(); err == nil {
		return u.HomeDir
	}
	return ""
}

// programPath is where this program lies, links followed.
func programPath() (string, error) {
	path, err := os.Executable()
	if err != nil {
		return "", err
	}
	return filepath.EvalSymlinks(path)
}

func isTerminal(f *os.File) bool { return term.IsTerminal(int(f.Fd())) }

// commands is the whole tree, in the order of the help.
func (e *env) commands() []*cli.Command {
	e.offerCommon()
	return []*cli.Command{
		e.runCommand(),
		e.shellCommand(), e.execCommand(), e.cpCommand(), e.sshConfigCommand(), e.sshProxyCommand(),
		e.queryCommand(), e.complianceCommand(),
		e.approveCommand(), e.denyCommand(),
		e.statusCommand(), e.consoleCommand(), e.awsCommand(),
		interruptible(e.applyCommand()), interruptible(e.diffCommand()), interruptible(e.exportFolderCommand()), interruptible(e.importCommand()),

		e.initCommand(),
		e.joinCommand(),
		e.agentCommand(),
		e.leaveCommand(),
		e.doctorCommand(),
		e.configCommand(),
		e.uninstallCommand(),
		e.upgradeCommand(),
		e.debugCommand(),
		e.devCommand(),
		e.versionCommand(),

		e.loginCommand(),
		e.logoutCommand(),
		e.whoamiCommand(),
		e.contextCommand(),
		e.completionCommand(),
		e.manCommand(),

		e.nodeCommand(),
		interruptible(e.roleCommand()),
		e.operatorCommand(),
		e.ssoCommand(), e.leaseCommand(), e.accessCommand(), e.gatewayCommand(),
		e.activationCommand(),
		e.quorumCommand(),
		e.gossipKeyCommand(), e.secretKeyCommand(),
		e.caCommand(),
		e.rootKeyCommand(),
		e.revokeCommand(),
		e.commandCommand(), e.sessionCommand(), e.targetCommand(),
		interruptible(e.documentCommand()), e.paramCommand(),
		interruptible(e.freezeCommand()),
		e.inventoryCommand(), interruptible(e.ruleCommand()),
		interruptible(e.baselineCommand()), e.patchCommand(),
		e.windowCommand(), e.stateCommand(), e.runbookCommand(),
		e.auditCommand(), e.eventCommand(), e.notifyCommand(),
		e.backupCommand(),
	}
}

func (e *env) main(ctx context.Context, args []string) int {
	if len(args) > 1 && args[1] == completeCommand {
		e.complete(ctx, e.commands(), args[2:])
		return ExitDone
	}
	if len(args) == 3 && args[1] == upgrade.GuardCommand {
		return e.fail(e.guard(ctx, args[2]))
	}
	if len(args) == 3 && args[1] == process.KeeperCommand {
		return e.fail(process.Keep(ctx, args[2]))
	}
	if len(args) == 3 && args[1] == patch.WorkCommand {
		// Who cancels it may tell it twice; it ends when the host is whole again.
		signal.Notify(make(chan os.Signal, 1), syscall.SIGTERM)
		code, err := patch.Work(ctx, args[2], e.out, e.err)
		return max(code, e.fail(err))
	}
	if len(args) == 3 && args[1] == patch.EnsureCommand {
		// Neither a second SIGTERM nor the loss of the agent's pipes may end a transaction.
		signal.Notify(make(chan os.Signal, 1), syscall.SIGTERM, syscall.SIGPIPE)
		return e.fail(patch.Ensure(ctx, args[2], e.out, e.err))
	}
	if len(args) == 3 && args[1] == session.ChildCommand {
		signal.Reset(syscall.SIGTERM) // it does not watch ctx
		return e.fail(session.Child(args[2]))
	}
	ctx, cancel := context.WithCancel(ctx)
	defer cancel()
	out := &results{w: e.out, width: e.width, gone: cancel}
	one := *e
	one.out = out
	return one.fail(out.outcome(one.invoke(ctx, args)))
}

func (e *env) invoke(ctx context.Context, args []string) error {
	tree := e.commands()
	e.notes(dashNotes(args))
	line, err := arrange(tree, args[min(1, len(args)):])
	if err != nil {
		return err
	}
	e.notes(line.flagNotes())
	if line.help {
		e.writeHelp(tree, line.path)
		return nil
	}
	app := &cli.App{
		Name: "fleet", Commands: tree, Writer: io.Discard, ErrWriter: io.Discard,
		HideHelp: true, HideVersion: true, DisableSliceFlagSeparator: true,
		ExitErrHandler: func(*cli.Context, error) {}, // it would end the process
	}
	return app.RunContext(ctx, line.args())
}

// results is the standard output. It keeps the first error of a write: a
// result that did not arrive is a failure, wherever it was written.
type results struct {
	w     io.Writer
	width int    // of the terminal; 0 when it is none
	gone  func() // ends the work for a reader that has gone
	firm  bool   // the work goes on without a reader, and what it comes to counts
	err   error
}

// finishes says that what this command line begins is done also when nobody reads
// what it prints: a host that is enrolled and off helps nobody.
func (e *env) finishes() {
	if r, ok := e.out.(*results); ok {
		r.firm = true
	}
}

func (r *results) Write(b []byte) (int, error) {
	if r.err != nil {
		return 0, r.err
	}
	n, err := r.w.Write(b)
	if err != nil {
		if path, ok := errors.AsType[*fs.PathError](err); ok {
			err = path.Err // the path would be a fiction: /dev/stdout
		}
		r.err = fmt.Errorf("write output: %w", err)
		if errors.Is(err, syscall.EPIPE) && !r.firm {
			r.gone()
		}
	}
	return n, r.err
}

// outcome is err, or that a write failed, which may be behind err.
func (r *results) outcome(err error) error {
	var silent exitError
	switch {
	case r.err == nil, r.firm && errors.Is(r.err, syscall.EPIPE):
		return err
	case errors.Is(r.err, syscall.EPIPE):
		// Who reads has what was wanted. What the work came to still counts,
		// but not that it was cut short.
		if errors.As(err, &silent) {
			return err
		}
		return nil
	case err == nil, errors.Is(err, r.err), errors.As(err, &silent):
		return r.err
	}
	return errors.Join(err, r.err)
}

// fail reports an error, if it is one, and answers its exit code.
func (e *env) fail(err error) int {
	if err == nil {
		return ExitDone
	}
	if silent, ok := errors.AsType[exitError](err); ok {
		return int(silent)
	}
	fmt.Fprintf(e.err, "%s %s\n", e.paint(e.errTTY, red, "error:"), indentRest(escape(withoutSecrets(errorText(err)))))
	if hint := hintOf(err); hint != "" {
		fmt.Fprintf(e.err, "%s  %s\n", e.paint(e.errTTY, bold, "hint:"), indentRest(escape(withoutSecrets(hint))))
	}
	if !e.sent && fleet.KindOf(err) == fleet.Invalid {
		return ExitUsage
	}
	return exitCode(err)
}

// indentRest keeps the lines after the first apart from what follows.
func indentRest(s string) string {
	return strings.ReplaceAll(strings.TrimRight(s, "\n"), "\n", "\n  ")
}

// exitError ends the program with a code when all has been said.
type exitError int

func (exitError) Error() string { return "" }

func usagef(format string, args ...any) *operator.UsageError { return operator.Usagef(format, args...) }

// errorText is the text of an error, with a library option spelled as its flag.
func errorText(err error) string {
	if option, ok := errors.AsType[*operator.OptionError](err); ok {
		return strings.Replace(err.Error(), option.Error(), "--"+option.Error(), 1)
	}
	return err.Error()
}

func hintOf(err error) string {
	if usage, ok := errors.AsType[*operator.UsageError](err); ok {
		return usage.Hint
	}
	return fleet.HintOf(err)
}

func exitCode(err error) int {
	if errors.As(err, new(*operator.UsageError)) {
		return ExitUsage
	}
	switch fleet.KindOf(err) {
	case fleet.NoQuorum, fleet.NotLeader:
		return ExitNoQuorum
	case fleet.Denied, fleet.Unauthenticated:
		return ExitNotAllowed
	}
	return ExitFailed
}

// mayGoLater gives the error that the fleet was not reached the exit code that says so.
func mayGoLater(err error) error {
	if fleet.KindOf(err) != fleet.Unavailable {
		return err
	}
	return fleet.Errorf(fleet.NoQuorum, "%w", err).WithHint("%s", fleet.HintOf(err))
}

// leaf completes the literal of a command that does something: a mistake in
// its flags is a usage error, and it takes between least and most arguments
// (most below 0 is any number).
func leaf(c *cli.Command, least, most int, action func(c *cli.Context) error) *cli.Command {
	c.OnUsageError = func(_ *cli.Context, err error, _ bool) error {
		text := err.Error()
		if _, flag, ok := strings.Cut(text, "\" for -"); ok && strings.HasPrefix(text, "invalid boolean value") {
			text = "--" + strings.TrimSuffix(flag, ": parse error") + " takes no value" // which may be a secret: --secret=...
		}
		return usagef("%s: %s", c.HelpName, text)
	}
	c.HideHelp = true
	c.Action = func(ctx *cli.Context) error {
		n := ctx.Args().Len()
		switch {
		case n < least:
			return usagef("fleet %s requires %s", commandName(ctx), c.ArgsUsage).WithHint("fleet %s --help", commandName(ctx))
		case most >= 0 && n > most:
			return usagef("fleet %s does not take the argument %q", commandName(ctx), ctx.Args().Get(most)).
				WithHint("fleet %s --help", commandName(ctx))
		}
		return offerStale(ctx, action(ctx))
	}
	return c
}

// offerStale says, of a read that found no quorum, that there is an answer
// without one.
func offerStale(ctx *cli.Context, err error) error {
	if fleet.KindOf(err) != fleet.NoQuorum || flagOf(ctx.Command, "stale") == nil || ctx.Bool("stale") {
		return err
	}
	var e *fleet.Error
	if !errors.As(err, &e) || strings.Contains(fleet.HintOf(err), "--stale") {
		return err
	}
	offered := fleet.Errorf(e.Kind, "%w", err)
	return offered.WithHint("%s", strings.TrimPrefix(fleet.HintOf(err)+"; to read one host's possibly outdated copy, use --stale", "; "))
}

// commandName is the path of the running command: "node ls".
func commandName(ctx *cli.Context) string {
	return strings.TrimPrefix(ctx.Command.HelpName, "fleet ")
}

const (
	red    = "31"
	green  = "32"
	yellow = "33"
	bold   = "1"
)

// paint colours text that goes to a terminal.
func (e *env) paint(tty bool, style, text string) string {
	if !tty || e.getenv("NO_COLOR") != "" || e.getenv("TERM") == "dumb" {
		return text
	}
	return "\x1b[" + style + "m" + text + "\x1b[0m"
}
