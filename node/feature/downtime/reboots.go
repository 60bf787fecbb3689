package downtime

// The commands of "fleet reboot" take turns with each other and with patch installations.

import (
	"context"

	"fleet/node/document"
	"fleet/node/fleet"
	"fleet/raftfsm/state"
)

func isRebootCommand(c *fleet.Command) bool { return c != nil && document.Reboots(c.DocumentName) }

// disrupts reports whether a command takes its hosts out of service, or may.
func (g *Gate) disrupts(v state.View, c *fleet.Command) bool {
	return isRebootCommand(c) || g.isInstallCommand(v, c) || g.isScriptInTurn(v, c)
}

// rebootObstacles returns every unfinished target of a reboot with what the host itself is waiting
// for, such as a shutdown inhibitor, or with "".
func (g *Gate) rebootObstacles(ctx context.Context, v state.View, c *fleet.Command) map[target]string {
	obstacles := map[target]string{}
	var started []target
	for row := range v.EachInvocation(c.ID) {
		t := target{c.ID, c.Targets[row.Index]}
		switch {
		case row.State.Holds():
			started = append(started, t)
		case !row.State.Final():
			obstacles[t] = ""
		}
	}

	for i, a := range g.ask(ctx, started) {
		obstacles[started[i]] = a.Waiting
	}
	return obstacles
}

// missedDelivery reports whether a target of an open command is pending after its delivery deadline.
func (g *Gate) missedDelivery(v state.View, t target) bool {
	return t.row(v).State == fleet.Pending && g.host.Stamp().UnixNano() >= v.Command(t.command).ReachBy()
}
