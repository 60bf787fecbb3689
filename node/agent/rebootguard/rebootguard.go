// Package rebootguard delays or refuses a reboot if the host would not boot again, a program
// inhibits the shutdown, its cluster would lose a second member, or the quorum would be lost.
package rebootguard

import (
	"context"
	"fmt"
	"log/slog"
	"slices"
	"sync/atomic"
	"time"

	"fleet/node/agent/fleetview"
	"fleet/node/agent/raftmember"
	"fleet/node/agent/self"
	"fleet/node/feature/patch"
	"fleet/node/fleet"
	"fleet/node/system/process"
)

// othersWait is how long a reboot waits for the other members of its cluster, and for the other voters.
const othersWait = 30 * time.Minute

// Turns gives the members of a cluster their turns to reboot; see drain.Part.
type Turns interface {
	RequestRebootTurn(ctx context.Context, command fleet.CommandID) (wait string, _ error)
}

// System is what a host asks its operating system about reboots.
type System interface {
	BootID() (string, error)
	CheckBootable(ctx context.Context) error
	Inhibitors(ctx context.Context) string
}

// RealSystem is the System of the machine that the agent runs on.
type RealSystem struct{ Patches *patch.Part }

// BootID returns an ID that changes with every boot.
func (RealSystem) BootID() (string, error) { return process.BootID() }

// CheckBootable returns an error if the machine would not start again.
func (s RealSystem) CheckBootable(ctx context.Context) error { return s.Patches.CheckBootable(ctx) }

// Inhibitors returns the programs that inhibit a shutdown, or "".
func (RealSystem) Inhibitors(ctx context.Context) string { return patch.Inhibitors(ctx) }

// Config lists what a Guard needs.
type Config struct {
	Self          *self.Host
	View          *fleetview.View
	Member        raftmember.Current
	Turns         Turns
	InhibitorWait time.Duration // how long a shutdown inhibitor can delay a reboot
	System        System
	Logger        *slog.Logger
}

// Guard checks every reboot that a command or association asks for.
type Guard struct {
	cfg Config

	rebooting atomic.Bool
}

// New returns a Guard.
func New(cfg Config) *Guard {
	return &Guard{cfg: cfg}
}

// Rebooting reports whether this voter is about to reboot, so that the other voters wait.
func (g *Guard) Rebooting() bool { return g.rebooting.Load() }

// Abandon withdraws the announcement of a reboot.
func (g *Guard) Abandon() { g.rebooting.Store(false) }

// Check returns what the reboot must wait for, "" if it may start, or an error if it must not
// happen.
func (g *Guard) Check(ctx context.Context, command fleet.CommandID, waited time.Duration) (wait string, err error) {
	if err := g.cfg.System.CheckBootable(ctx); err != nil {
		return "", err
	}

	if holders := g.cfg.System.Inhibitors(ctx); holders != "" {
		if waited < g.cfg.InhibitorWait {
			g.Abandon()
			return "the shutdown inhibitor of " + holders, nil
		}
		g.cfg.Logger.Warn("ignoring a shutdown inhibitor that is still held after the inhibitor-wait timeout", "holders", holders)
	}

	member, err := g.cfg.Turns.RequestRebootTurn(ctx, command)
	if err != nil {
		return "", err
	}
	if member != "" {
		g.Abandon()
		if waited > g.cfg.InhibitorWait+othersWait {
			return "", fmt.Errorf("gave up waiting for %s", member)
		}
		return member, nil
	}

	absent := g.absentVoters(ctx)
	if len(absent) == 0 {
		return "", nil
	}

	// Clear the rebooting flag while waiting, or the other voters would count this one as absent.
	g.Abandon()
	if waited > g.cfg.InhibitorWait+othersWait {
		return "", fmt.Errorf("the quorum would be lost without %s", fleet.FewOf(absent))
	}
	return fleet.FewOf(absent) + ", without which the quorum would be lost", nil
}

// absentVoters returns the names of the voters that are down or about to reboot, or nil if
// this host can reboot without loss of quorum. A voter sets its rebooting flag before it
// queries the others, so if two check concurrently, at least one sees the other's flag.
func (g *Guard) absentVoters(ctx context.Context) (names []string) {
	m := g.cfg.Member()
	voters := g.cfg.Self.Voters()
	if m == nil || !slices.Contains(voters, g.cfg.Self.ID()) {
		return nil
	}

	g.rebooting.Store(true)
	for _, id := range m.OtherVoters() {
		if !m.StaysUp(ctx, id) {
			names = append(names, g.cfg.View.NameOf(id))
		}
	}

	// The voters that stay up, without this host, must still be a majority.
	if len(voters)-1-len(names) > len(voters)/2 {
		return nil
	}
	return names
}
