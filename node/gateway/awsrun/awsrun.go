// Package awsrun implements "fleet aws": it runs a program with a gateway of its own on loopback.
//
// The program must not reach AWS by mistake, so its environment loses all other AWS settings
// (environment.go), and its connections pass through a proxy that blocks AWS (guard.go).
package awsrun

import (
	"context"
	"crypto/rand"
	"errors"
	"fmt"
	"io"
	"io/fs"
	"net"
	"os"
	"os/exec"
	"os/signal"
	"slices"
	"syscall"

	"fleet/node/gateway"
	"fleet/node/gateway/accesskey"
	"fleet/node/lib/rmtree"
)

// Exit codes of a command, as a shell reports them.
const (
	ExitCannotRun = 126
	ExitNotFound  = 127
	exitSignalled = 128
)

// A Command is a program with its arguments, environment and standard streams.
type Command struct {
	Args, Env      []string
	Stdin          io.Reader
	Stdout, Stderr io.Writer
}

// RunCommand runs a command with a gateway on loopback, for as long as the command runs. It fills
// in the key's ID and secret. ctx only limits connecting to the fleet: after that, signals are the
// command's to handle. If the command cannot be started, there is both an exit code and an error.
func RunCommand(ctx context.Context, cmd Command, key *accesskey.Key, cfg gateway.Config) (exitCode int, _ error) {
	defer key.Close()
	if _, err := key.Client(ctx); err != nil {
		return 0, err
	}

	key.ID = accesskey.RandomID()
	key.Secret = accesskey.NewSecret()
	if id, secret := cfg.Services.OwnKey(); id != "" {
		key.ID, key.Secret = id, secret
		// Other local users may have this key too, so the API also gets a secret path.
		cfg.SecretPath = "/" + rand.Text()
	}
	cfg.Key = func(id string) (*accesskey.Key, error) {
		if id != key.ID {
			return nil, nil
		}
		return key, nil
	}

	l, err := net.Listen("tcp4", "127.0.0.1:0")
	if err != nil {
		return 0, err
	}
	defer l.Close()
	guard, err := startGuard(cmd.Env, cfg.Services, cfg.Log)
	if err != nil {
		return 0, err
	}
	defer guard.close()

	endpoint := l.Addr().String() + cfg.SecretPath
	env := slices.Concat(clientEnvironment(cmd.Env, endpoint, key), cfg.Services.Environment(cmd.Env), guard.environment())
	// If this fails, an old botocore tries to reach AWS, which the guard blocks.
	if dir, err := writeBotocoreData(endpoint, cfg.Services); err == nil {
		defer rmtree.All(dir)
		env = append(env, "AWS_DATA_PATH="+dir)
	}

	serving, stop := context.WithCancel(context.WithoutCancel(ctx))
	served := make(chan error, 1)
	go func() { served <- gateway.Serve(serving, l, cfg) }()

	child := exec.CommandContext(serving, cmd.Args[0], cmd.Args[1:]...)
	child.Stdin, child.Stdout, child.Stderr = cmd.Stdin, cmd.Stdout, cmd.Stderr
	child.Env = env
	exitCode, err = runForeground(ctx, child)
	stop()
	return exitCode, errors.Join(err, <-served)
}

// runForeground runs a child, unless ctx has ended, and passes on SIGTERM and SIGHUP. The terminal
// already sends SIGINT and SIGQUIT to the child, and a second one would make Terraform abort.
func runForeground(ctx context.Context, child *exec.Cmd) (exitCode int, _ error) {
	signals := make(chan os.Signal, 8)
	signal.Notify(signals, os.Interrupt, syscall.SIGQUIT, syscall.SIGTERM)
	if !signal.Ignored(syscall.SIGHUP) { // under nohup, leave SIGHUP ignored so that the child ignores it too
		signal.Notify(signals, syscall.SIGHUP)
	}
	defer signal.Stop(signals)

	if ctx.Err() != nil {
		return 0, context.Cause(ctx)
	}
	if err := child.Start(); err != nil {
		exitCode = ExitCannotRun
		if errors.Is(err, exec.ErrNotFound) || errors.Is(err, fs.ErrNotExist) {
			exitCode = ExitNotFound
		}
		if reason := errors.Unwrap(err); reason != nil {
			err = reason
		}
		return exitCode, fmt.Errorf("cannot run %q: %w", child.Args[0], err)
	}

	ended := make(chan error, 1)
	go func() { ended <- child.Wait() }()
	for {
		select {
		case s := <-signals:
			if s == syscall.SIGTERM || s == syscall.SIGHUP {
				_ = child.Process.Signal(s) // it fails if the child has exited, and on Windows, which notifies the child itself
			}
		case err := <-ended:
			exit, ok := errors.AsType[*exec.ExitError](err)
			if !ok {
				return 0, err
			}
			if status, ok := exit.Sys().(syscall.WaitStatus); ok && status.Signaled() {
				return exitSignalled + int(status.Signal()), nil
			}
			return exit.ExitCode(), nil
		}
	}
}
