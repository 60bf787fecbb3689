package paramendpoint

import (
	"context"
	"math/rand/v2"
	"time"

	"fleet/node/fleet"
	"fleet/node/lib/sleep"
	"fleet/node/peer/rpc"
)

// inputKeyTimeout is how long a command waits for the key of its input. It outlasts a change of leader.
const inputKeyTimeout = time.Minute

// InputKey asks the voters for the key of a command's sealed input. It is never cached.
func (e *Endpoint) InputKey(ctx context.Context, command fleet.CommandID) ([]byte, error) {
	ctx, cancel := context.WithTimeout(ctx, inputKeyTimeout)
	defer cancel()

	req := &rpc.InputKeyRequest{Command: command}
	backoff := sleep.Backoff{First: firstPause, Max: fetchTimeout}
	for {
		resp, err := rpc.CallAnyVoter(ctx, rpc.MethodInputKey, e.host.RPC(), e.host.Voters(), fetchTimeout, req)
		if err == nil {
			return resp.Key, nil
		}
		if fleet.KindOf(err) == fleet.Denied {
			return nil, err
		}

		pause := backoff.Next()
		if withJitter := pause/2 + rand.N(pause); !sleep.For(ctx, withJitter) {
			return nil, fleet.Errorf(fleet.Unavailable, "no voter provided its key: %w", err)
		}
	}
}
