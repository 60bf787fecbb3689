package gossip

// A ring stops in two steps. Leave notifies the other members, and Close shuts memberlist down.

import (
	"context"
	"errors"
	"fmt"
	"time"

	"github.com/hashicorp/memberlist"
)

// Leave broadcasts that this host is leaving. It returns when the message has been sent, when
// ctx expires, or after five seconds. Other members treat the host as suspect until it times
// out; see the package comment.
func (r *Ring) Leave(ctx context.Context) error {
	timeout := leaveTimeout
	if deadline, ok := ctx.Deadline(); ok {
		timeout = min(timeout, time.Until(deadline))
	}
	if timeout <= 0 || ctx.Err() != nil {
		return ctx.Err()
	}

	r.cancel() // stop the rejoin loop first
	r.loop.Wait()
	r.ending.Lock()
	defer r.ending.Unlock()
	list := r.markEnded()
	if list == nil {
		return nil
	}
	r.left = list

	expired := time.After(timeout)
	if err := list.Leave(timeout); err != nil {
		return fmt.Errorf("leave gossip: %w", err)
	}
	if r.Alive() == 0 {
		return nil // there is no member to notify
	}

	// memberlist has only passed the message to the outbox, which still has to retransmit it.
	select {
	case <-r.port.outbox.left:
		return nil
	case <-expired:
		return errors.New("leave gossip: timed out broadcasting the leave message")
	}
}

// markEnded marks the ring as ended and returns its memberlist, if that was running.
func (r *Ring) markEnded() *memberlist.Memberlist {
	r.mu.Lock()
	defer r.mu.Unlock()
	if r.ended {
		return nil
	}
	r.ended = true
	return r.list
}

// Close stops gossip and releases the packet socket for reuse. It does not notify other
// members; call Leave first for that. It may be called more than once.
func (r *Ring) Close() error {
	r.cancel()
	r.loop.Wait()

	r.ending.Lock()
	defer r.ending.Unlock()
	list := r.markEnded()
	if list == nil {
		// Leave ends the ring but keeps memberlist running, for Close to shut it down.
		list, r.left = r.left, nil
	}
	if list == nil {
		return nil
	}
	defer r.exchanging.Wait()
	return list.Shutdown() // closes the port through its Shutdown
}
