package node

import (
	"context"
	"fmt"
	"slices"
	"time"

	"fleet/node/feature/patch"
	"fleet/node/fleet"
	"fleet/node/system/process"
)

// quorumWait is how long a voter's reboot waits for the other voters.
const quorumWait = 30 * time.Minute

// A bootSystem is what a host asks its operating system about reboots.
type bootSystem interface {
	BootID() (string, error)
	CheckBootable(ctx context.Context) error
	Inhibitors(ctx context.Context) string
}

type realBootSystem struct{ *patch.Part }

func (realBootSystem) BootID() (string, error)               { return process.BootID() }
func (realBootSystem) Inhibitors(ctx context.Context) string { return patch.Inhibitors(ctx) }

func (sys *system) bootSystem() bootSystem {
	if sys.cfg.bootSystem != nil {
		return sys.cfg.bootSystem
	}
	return realBootSystem{sys.patches}
}

// rebootGuard checks every reboot that a command or association asks for.
type rebootGuard struct{ *system }

func (g rebootGuard) Abandon() { g.rebooting.Store(false) }

func (g rebootGuard) Check(ctx context.Context, waited time.Duration) (wait string, err error) {
	if err := g.bootSystem().CheckBootable(ctx); err != nil {
		return "", err
	}

	if holders := g.bootSystem().Inhibitors(ctx); holders != "" {
		if waited < g.cfg.InhibitorWait {
			g.Abandon()
			return "the shutdown inhibitor of " + holders, nil
		}
		g.log.Warn("ignoring a shutdown inhibitor that is still held after the inhibitor-wait timeout", "holders", holders)
	}

	absent := g.absentVoters(ctx)
	if len(absent) == 0 {
		return "", nil
	}

	// Clear the rebooting flag while waiting, or the other voters would count this one as absent.
	g.Abandon()
	if waited > g.cfg.InhibitorWait+quorumWait {
		return "", fmt.Errorf("the quorum would be lost without %s", fleet.FewOf(absent))
	}
	return fleet.FewOf(absent) + ", without which the quorum would be lost", nil
}

// absentVoters returns the names of the voters that are down or about to reboot, or nil if
// this host can reboot without loss of quorum. A voter sets its rebooting flag before it
// queries the others, so if two check concurrently, at least one sees the other's flag.
func (g rebootGuard) absentVoters(ctx context.Context) (names []string) {
	m := g.raftMember()
	voters := g.Voters()
	if m == nil || !slices.Contains(voters, g.ID()) {
		return nil
	}

	g.rebooting.Store(true)
	for _, id := range m.OtherVoters() {
		if !m.StaysUp(ctx, id) {
			names = append(names, g.NameOf(id))
		}
	}

	// The voters that stay up, without this host, must still be a majority.
	if len(voters)-1-len(names) > len(voters)/2 {
		return nil
	}
	return names
}
