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

func (h *shutdownHandler) level(l slog.Level) slog.Level {
	if l >= slog.LevelWarn && h.stopping() {
		return slog.LevelDebug
	}
	return l
}

func (h *shutdownHandler) Enabled(ctx context.Context, l slog.Level) bool {
	return h.Handler.Enabled(ctx, h.level(l))
}

func (h *shutdownHandler) Handle(ctx context.Context, r slog.Record) error {
	level := h.level(r.Level)
	if level != r.Level && !h.Handler.Enabled(ctx, level) {
		return nil // shutdown started after Enabled was called
	}
	r.Level = level
	return h.Handler.Handle(ctx, r)
}

func (h *shutdownHandler) WithAttrs(attrs []slog.Attr) slog.Handler {
	return &shutdownHandler{Handler: h.Handler.WithAttrs(attrs), stopping: h.stopping}
}

func (h *shutdownHandler) WithGroup(name string) slog.Handler {
	return &shutdownHandler{Handler: h.Handler.WithGroup(name), stopping: h.stopping}
}
