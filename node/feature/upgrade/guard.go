package upgrade

import (
	"context"
	"errors"
	"fmt"
	"log/slog"
	"slices"
	"strings"
	"time"

	"fleet/node/lib/sleep"
	"fleet/node/system/service"
)

// guardPoll is the guard's poll interval.
const look = time.Second

// Guard runs from the old binary, and supervises the new one until it is confirmed.
type Guard struct {
	DataDir string
	Keeper  service.Keeper
	Ready   func() error // notifies the service manager that the guard is running
	Now     func() time.Time
	Log     *slog.Logger
}

// Run watches until the upgrade ends, and rolls it back if necessary. It then removes the
// guard's own service.
func (g *Guard) Run(ctx context.Context) error {
	began := g.Now()
	before := -1 // the service's restart count at the first successful query
	ends := func() int {
		status, err := g.Keeper.Status(ctx)
		if err != nil {
			g.Log.Warn("cannot read the status of the agent's service", "err", err)
			return 0
		}
		if before < 0 {
			before = status.Restarts
		}
		return status.Restarts - before
	}
	ends()
	r, err := Load(g.DataDir)
	if err != nil || r == nil {
		return errors.Join(err, g.Keeper.Unguard(ctx))
	}
	if err := g.Ready(); err != nil {
		return err
	}
	g.Log.Info("guarding", "version", r.To.Version, "previous", r.From.Version, "within", r.Healthy)
	for {
		r, err := Load(g.DataDir)
		if err != nil || r == nil {
			return errors.Join(err, g.Keeper.Unguard(ctx))
		}
		over, reason := judge(sight{stage: r.Stage, ends: ends(), elapsed: g.Now().Sub(began), healthy: time.Duration(r.Healthy) * time.Second})
		switch {
		case over:
			g.Log.Info("the upgrade has finished", "stage", r.Stage, "reason", r.Reason)
			return g.Keeper.Unguard(ctx)
		case reason != "":
			return g.putBack(ctx, reason)
		}
		if !sleep.For(ctx, look) {
			return context.Cause(ctx)
		}
	}
}

// lastLines is how many lines of the service's log the guard reads. Some of them are from the
// service manager.
const lastLines = 20

// lastMessage returns the last message that fleet itself wrote to the service's log.
func lastWord(lines []string) string {
	for _, line := range slices.Backward(lines) {
		if _, rest, ok := strings.Cut(line, " fleet["); ok {
			if _, said, ok := strings.Cut(rest, "]: "); ok {
				return cut(strings.ToValidUTF8(strings.TrimSpace(said), "?"), 120)
			}
		}
	}
	return ""
}

// rollBack restores the old binary and restarts the agent. It retries until both are done and
// recorded, because nothing else may be able to recover the host.
func (g *Guard) putBack(ctx context.Context, reason string) error {
	if lines, err := g.Keeper.Logs(ctx, lastLines); err == nil {
		if said := lastWord(lines); said != "" {
			reason += "; last log message: " + said
		}
	}
	placed, restarted, last := false, false, ""
	for {
		err := update(g.DataDir, func(r *Record) (*Record, bool, error) {
			if r == nil || r.Stage != Pending {
				return r, false, nil // the new binary has just confirmed itself
			}
			if !placed {
				p := place{r.Program}
				if there, err := DigestOf(p.program); err == nil && there.String() != r.To.Digest {
					// Something else replaced the binary, or power failed before the swap. Leave the file alone.
					reason = "the installed binary is not the new one: " + reason
				} else if err := p.putBack(); err != nil {
					return r, false, fmt.Errorf("restore version %s: %w", r.From.Version, err)
				}
				placed = true
			}
			if !restarted {
				if err := g.Keeper.Relabel(ctx, r.Program); err != nil {
					g.Log.Warn("failed to relabel the previous binary, which may not start", "err", err)
				}
				// Restart before saving the record, because a full disk can prevent saving. The lock is still
				// held, so the restarted agent reads the final outcome.
				if err := g.Keeper.Restart(ctx); err != nil {
					return r, false, fmt.Errorf("start %s: %w", r.From.Version, err)
				}
				restarted = true
				g.Log.Error("rolled back to the previous binary", "reason", reason)
			}
			r.Stage, r.Ended, r.Reason = Back, g.Now().Unix(), reason
			return r, true, nil
		})
		if err == nil {
			return g.Keeper.Unguard(ctx)
		}
		if said := err.Error(); said != last {
			g.Log.Error("failed to roll back the upgrade; retrying", "err", err)
			last = said
		}
		if !sleep.For(ctx, look) {
			return err
		}
	}
}
