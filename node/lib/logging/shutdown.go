package logging

import (
	"context"
	"log/slog"
)

// QuietOnShutdown returns a logger that demotes warnings and errors to Debug once stopping
// returns true. It is for components that log errors during a normal shutdown. The caller
// reports real shutdown failures.
func QuietOnShutdown(log *slog.Logger, stopping func() bool) *slog.Logger {
	return slog.New(&shutdownHandler{Handler: log.Handler(), stopping: stopping})
}

type shutdownHandler struct {
	slog.Handler
	stopping func() bool
}

func (c *shutdownHandler) level(l slog.Level) slog.Level {
	if l >= slog.LevelWarn && c.stopping() {
		return slog.LevelDebug
	}
	return l
}

func (c *shutdownHandler) Enabled(ctx context.Context, l slog.Level) bool {
	return c.Handler.Enabled(ctx, c.level(l))
}

func (c *shutdownHandler) Handle(ctx context.Context, r slog.Record) error {
	level := c.level(r.Level)
	if level != r.Level && !c.Handler.Enabled(ctx, level) {
		return nil // shutdown started after Enabled was called
	}
	r.Level = level
	return c.Handler.Handle(ctx, r)
}

func (c *shutdownHandler) WithAttrs(attrs []slog.Attr) slog.Handler {
	return &shutdownHandler{Handler: c.Handler.WithAttrs(attrs), stopping: c.stopping}
}

func (c *shutdownHandler) WithGroup(name string) slog.Handler {
	return &shutdownHandler{Handler: c.Handler.WithGroup(name), stopping: c.stopping}
}
