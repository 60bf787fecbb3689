package drain

// The members of a cluster leave service one at a time. The permission to do so is a turn, which the leader
// gives; see package downtime. The host must report that it is changing from before it asks until it has a
// hold, or is back in service. A host that has a hold needs no turn.

import (
	"context"
	"errors"
	"io/fs"
	"math/rand/v2"
	"os"
	"path/filepath"
	"time"

	"fleet/node/fleet"
	"fleet/node/lib/private"
	"fleet/node/lib/sleep"
	"fleet/node/peer/rpc"
	"fleet/node/system/pkgtool"
)

// rebootFile names the command that has or asks for a turn to reboot. That turn outlasts the agent.
const rebootFile = "reboot"

const turnRetry = 2 * time.Second

// RequestTurn asks the leader for a turn once.
func (p *Part) RequestTurn(ctx context.Context, req *rpc.DrainBeginRequest) rpc.DrainBeginResponse {
	if p.Any() {
		// The change takes nothing more from the cluster. A person does not wait for a lock.
		return rpc.DrainBeginResponse{Wait: p.LockedBy(ctx, req.Command), Broken: req.ByPerson()}
	}
	resp, askErr := rpc.CallAnyVoter(ctx, rpc.MethodDrainBegin, p.host.RPC(), p.host.Voters(), hedgeTime, req)

	// A host outside any cluster needs no quorum. Reading its labels even when the leader has answered
	// stores the copy that it then needs.
	own, err := p.OwnRecord(ctx)
	standsAlone := err == nil && own.Labels[fleet.ClusterLabel] == ""
	switch {
	case askErr == nil:
		return *resp
	case standsAlone:
		return rpc.DrainBeginResponse{}
	case req.Reboot && fleet.KindOf(askErr) == fleet.Denied:
		return rpc.DrainBeginResponse{} // a leader of release 0.6.0 gives turns only to associations
	}
	return rpc.DrainBeginResponse{Wait: "the leader: " + askErr.Error(), Broken: true}
}

// PauseBeforeRetry waits between two requests for a turn, and returns false if ctx ends first. Two hosts that
// ask at the same moment can both be refused, so they must not stay in step.
func PauseBeforeRetry(ctx context.Context) bool { return sleep.For(ctx, turnRetry+rand.N(turnRetry)) }

// Changing reports whether a person or a reboot has or asks for a turn.
func (p *Part) Changing() bool {
	p.mu.Lock()
	asking := len(p.asking) > 0
	p.mu.Unlock()
	return asking || p.Rebooting()
}

// Rebooting reports whether a command has asked for a reboot, and has not ended since.
func (p *Part) Rebooting() bool {
	command := p.rebootingCommand()
	return command != "" && p.host.Running(command)
}

func (p *Part) rebootingCommand() fleet.CommandID {
	return fleet.CommandID(pkgtool.ReadSmall(filepath.Join(p.Dir, rebootFile)))
}

// RequestRebootTurn asks once whether a command may reboot the host, and returns what to wait for, or "".
// The turn lasts until the command ends.
func (p *Part) RequestRebootTurn(ctx context.Context, command fleet.CommandID) (wait string, _ error) {
	path := filepath.Join(p.Dir, rebootFile)
	if p.rebootingCommand() != command {
		if err := errors.Join(os.MkdirAll(p.Dir, 0o700), private.Replace(path, []byte(command), 0o600)); err != nil {
			return "", err
		}
	}

	resp := p.RequestTurn(ctx, &rpc.DrainBeginRequest{Command: command, Reboot: true})
	if resp.Wait == "" {
		return "", nil
	}
	if err := os.Remove(path); err != nil && !errors.Is(err, fs.ErrNotExist) {
		return "", err
	}
	return resp.Wait, nil
}

// setAsking records whether the command of a person has or asks for a turn.
func (p *Part) setAsking(command fleet.CommandID, asking bool) {
	p.mu.Lock()
	defer p.mu.Unlock()
	if asking {
		p.asking[command] = true
	} else {
		delete(p.asking, command)
	}
}
