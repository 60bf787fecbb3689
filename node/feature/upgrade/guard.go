package upgrade

import (
	"context"
	"errors"
	"fmt"
	"io/fs"
	"log/slog"
	"slices"
	"strings"
	"time"

	"fleet/node/lib/sleep"
	"fleet/node/system/service"
)

// guardPoll is the guard's poll interval.
const guardPoll = time.Second

// Guard runs from the old binary, as a service of its own, and supervises the new one.
//
// The guard and the agent communicate through the upgrade record, a file in DataDir. The new agent
// marks the upgrade as done there once it is healthy. If it keeps exiting or takes too long, the
// guard restores the old binary.
type Guard struct {
	DataDir string
	Manager service.UpgradeManager
	Ready   func() error // notifies the service manager that the guard is running
	Now     func() time.Time
	Log     *slog.Logger

	// StartsAgent makes the guard start the agent whenever it has exited, as Windows requires.
	StartsAgent bool
}

// Run watches until the upgrade ends, and rolls it back if necessary. It then removes the
// guard's own service.
func (g *Guard) Run(ctx context.Context) error {
	began := g.Now()
	restarts := &restartCounter{guard: g}
	restarts.poll(ctx) // take the baseline before Ready lets the agent restart

	r, err := g.load(ctx)
	if ctx.Err() != nil {
		return context.Cause(ctx)
	}
	if err != nil || r == nil { // without a valid record, there is nothing to guard
		return errors.Join(err, g.Manager.Unguard(ctx))
	}
	if err := g.Ready(); err != nil {
		return err
	}
	g.Log.Info("guarding", "version", r.To.Version, "previous", r.From.Version, "within", r.Healthy)
	return g.watch(ctx, began, restarts)
}

// watch polls the record and the agent's service until the upgrade has ended or is rolled back.
func (g *Guard) watch(ctx context.Context, began time.Time, restarts *restartCounter) error {
	for {
		r, err := g.load(ctx)
		if ctx.Err() != nil {
			return context.Cause(ctx)
		}
		if err != nil || r == nil {
			return errors.Join(err, g.Manager.Unguard(ctx))
		}

		over, rollbackReason := decideRollback(observation{
			stage:   r.Stage,
			exits:   restarts.poll(ctx),
			elapsed: g.Now().Sub(began),
			healthy: time.Duration(r.Healthy) * time.Second,
		})
		switch {
		case over:
			g.Log.Info("the upgrade has finished", "stage", r.Stage, "reason", r.Reason)
			return g.Manager.Unguard(ctx)
		case rollbackReason != "":
			if restarts.startErr != nil {
				rollbackReason += "; " + restarts.startErr.Error()
			}
			return g.rollBack(ctx, rollbackReason)
		}

		if g.StartsAgent {
			restarts.startIfStopped(ctx)
		}
		if !sleep.For(ctx, guardPoll) {
			return context.Cause(ctx)
		}
	}
}

// load is like Load, but retries I/O errors until ctx is done, because the upgrade may still need
// a rollback. It does not retry invalid content, which waiting cannot fix.
func (g *Guard) load(ctx context.Context) (*Record, error) {
	for attempt := 0; ; attempt++ {
		r, err := Load(g.DataDir)
		if _, isIOError := errors.AsType[*fs.PathError](err); !isIOError {
			return r, err
		}

		if attempt == 0 {
			g.Log.Warn("cannot read the upgrade record; retrying", "err", err)
		}
		if !sleep.For(ctx, guardPoll) {
			return nil, context.Cause(ctx)
		}
	}
}

// lastLines is how many lines of the service's log the guard reads. Some of them are from the
// service manager, and a stack trace can have hundreds.
const lastLines = 500

// lastMessage returns the last message that fleet itself wrote to the service's log. If that process
// crashed, it returns the cause instead of the end of the stack trace.
func lastMessage(lines []string) string {
	const maxBytes = 120
	messages := lastProcessMessages(lines)
	if len(messages) == 0 {
		return ""
	}

	message := messages[len(messages)-1]
	isCrash := func(m string) bool { return strings.HasPrefix(m, "panic: ") || strings.HasPrefix(m, "fatal error: ") }
	if i := slices.IndexFunc(messages, isCrash); i >= 0 {
		message = messages[i]
	}
	return cut(strings.ToValidUTF8(strings.TrimSpace(message), "?"), maxBytes)
}

// lastProcessMessages returns the messages of the last fleet process in the service's log. Its lines
// look like "TIME HOST fleet[812]: MESSAGE".
func lastProcessMessages(lines []string) (messages []string) {
	lastPID := ""
	for _, line := range lines {
		_, rest, isFleet := strings.Cut(line, " fleet[")
		pid, message, hasMessage := strings.Cut(rest, "]: ")
		if !isFleet || !hasMessage {
			continue
		}

		if pid != lastPID {
			lastPID = pid
			messages = nil
		}
		messages = append(messages, message)
	}
	return messages
}

// rollBack restores the old binary and restarts the agent. It retries until both are done and
// recorded, because nothing else may be able to recover the host.
func (g *Guard) rollBack(ctx context.Context, reason string) error {
	if lines, err := g.Manager.Logs(ctx, lastLines); err == nil {
		if msg := lastMessage(lines); msg != "" {
			reason += "; last log message: " + msg
		}
	}

	progress := &rollback{guard: g, reason: reason}
	lastError := ""
	for {
		err := update(g.DataDir, func(r *Record) (_ *Record, write bool, _ error) {
			if r == nil || r.Stage != Pending {
				return r, false, nil // the new binary has just confirmed itself
			}
			if err := progress.restoreBinary(r); err != nil {
				return r, false, err
			}

			// Restart before saving the record, because a full disk can prevent saving. The lock is still
			// held, so the restarted agent reads the final outcome.
			if err := progress.restartAgent(ctx, r); err != nil {
				return r, false, err
			}
			r.end(RolledBack, g.Now(), progress.reason)
			return r, true, nil
		})
		if err == nil {
			return g.Manager.Unguard(ctx)
		}

		if msg := err.Error(); msg != lastError {
			g.Log.Error("failed to roll back the upgrade; retrying", "err", err)
			lastError = msg
		}
		if !sleep.For(ctx, guardPoll) {
			return err
		}
	}
}

// A rollback remembers which of its steps have succeeded, so that a retry skips them.
type rollback struct {
	guard     *Guard
	reason    string
	restored  bool
	restarted bool
}

func (b *rollback) restoreBinary(r *Record) error {
	if b.restored {
		return nil
	}

	p := installation{r.Program}
	if installed, err := DigestOf(p.program); err == nil && installed.String() != r.To.Digest {
		// Something else replaced the binary, or power failed before the swap. Leave the file alone.
		b.reason = "the installed binary is not the new one: " + b.reason
	} else if err := p.rollBack(); err != nil {
		return fmt.Errorf("restore version %s: %w", r.From.Version, err)
	}
	b.restored = true
	return nil
}

func (b *rollback) restartAgent(ctx context.Context, r *Record) error {
	if b.restarted {
		return nil
	}

	g := b.guard
	if err := g.Manager.AllowToRun(ctx, r.Program); err != nil {
		g.Log.Warn("a security policy may keep the previous binary from starting", "err", err)
	}
	if err := g.Manager.Restart(ctx); err != nil {
		return fmt.Errorf("start %s: %w", r.From.Version, err)
	}
	b.restarted = true
	g.Log.Error("rolled back to the previous binary", "reason", b.reason)
	return nil
}
