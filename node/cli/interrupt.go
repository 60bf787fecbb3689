package cli

import (
	"context"
	"errors"
	"time"

	"github.com/urfave/cli/v2"
)

// interruptGrace is how long a command has to stop by itself after a signal.
const interruptGrace = 500 * time.Millisecond

// interruptible makes the first Ctrl-C end a command and its subcommands even while they
// read or parse input, which no context can interrupt. The action is then left running
// until the process exits.
func interruptible(cmd *cli.Command) *cli.Command {
	for _, sub := range cmd.Subcommands {
		interruptible(sub)
	}
	action := cmd.Action
	if action == nil {
		return cmd
	}
	cmd.Action = func(c *cli.Context) error {
		ctx, done := c.Context, make(chan error, 1)
		go func() { done <- action(c) }()
		select {
		case err := <-done:
			return err
		case <-ctx.Done():
		}
		if !errors.As(context.Cause(ctx), new(interrupted)) {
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
