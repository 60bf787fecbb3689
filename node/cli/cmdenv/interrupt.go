package cmdenv

import (
	"context"
	"errors"
	"os"
	"os/signal"
	"syscall"
	"time"

	"github.com/urfave/cli/v2"
)

// interruptGrace is how long a command has to stop by itself after a signal.
const interruptGrace = 500 * time.Millisecond

// Interruptible makes the first Ctrl-C end a command and its subcommands even while they
// read or parse input, which no context can interrupt. The action is then left running
// until the process exits.
func Interruptible(cmd *cli.Command) *cli.Command {
	for _, sub := range cmd.Subcommands {
		Interruptible(sub)
	}
	action := cmd.Action
	if action == nil {
		return cmd
	}

	cmd.Action = func(c *cli.Context) error {
		ctx := c.Context // the action may replace c.Context
		done := make(chan error, 1)
		go func() { done <- action(c) }()

		select {
		case err := <-done:
			return err
		case <-ctx.Done():
		}

		if !errors.As(context.Cause(ctx), new(Interrupted)) {
			return <-done
		}
		select {
		case err := <-done:
			return err
		case <-time.After(interruptGrace):
			return context.Cause(ctx)
		}
	}
	return cmd
}

// Interrupted is the cause of a context that was canceled by a signal.
type Interrupted struct{ Signal os.Signal }

func (i Interrupted) Error() string { return i.Signal.String() }

func (Interrupted) Unwrap() error { return context.Canceled }

// CancelOnSignal returns a context that the next Ctrl-C or SIGTERM cancels. A second signal kills
// the process.
func CancelOnSignal(ctx context.Context) (context.Context, context.CancelFunc) {
	ctx, cancel := context.WithCancelCause(ctx)
	signals := make(chan os.Signal, 1)
	signal.Notify(signals, os.Interrupt, syscall.SIGTERM)

	stopped := make(chan struct{})
	go func() {
		defer close(stopped)
		select {
		case s := <-signals:
			signal.Stop(signals)
			cancel(Interrupted{s})
		case <-ctx.Done():
			signal.Stop(signals)
		}
	}()

	return ctx, func() {
		cancel(context.Canceled)
		<-stopped
	}
}
