package notifier

import (
	"context"
	"time"

	"fleet/node/fleet"
)

// inventoryEvery is the pause between two passes over the inventory.
const inventoryEvery = 5 * time.Minute

// InventorySync copies the inventory to a bucket. It works in short steps, so that a large fleet's
// inventory does not delay the notification's events.
type InventorySync interface {
	// Step continues or begins a pass over what owner may read, and reports whether it is complete.
	Step(ctx context.Context, owner *fleet.Operator) (complete bool, _ error)
}

func (w *worker) syncsInventory() bool {
	return w.route != nil && w.route.inventory != nil
}

func (w *worker) isInventoryDue() bool {
	return w.syncsInventory() && !time.Now().Before(w.route.inventoryDue)
}

// stepInventory makes one step of a pass. A complete pass counts as one message.
func (w *worker) stepInventory(ctx context.Context) error {
	ctx, cancel := context.WithTimeout(ctx, attemptTime)
	defer cancel()
	complete, err := w.route.inventory.Step(ctx, w.route.owner)
	if err != nil {
		return err
	}

	if complete {
		w.route.inventoryDue = time.Now().Add(inventoryEvery)
		w.progress.Sent++
		w.progress.LastSent = w.host.Stamp().UnixNano()
	}
	return nil
}
