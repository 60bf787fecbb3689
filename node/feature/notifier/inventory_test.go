package notifier

import (
	"context"
	"errors"
	"slices"
	"testing"
	"time"

	"fleet/node/fleet"
	"fleet/raftfsm/entry"
	"fleet/raftfsm/state"
)

// oneObject is an inventory that changes in every pass.
type oneObject struct{ bucket Uploader }

func (o oneObject) Step(ctx context.Context, _ *fleet.Operator) (bool, error) {
	return true, o.bucket.Inventory(ctx, "host.json", nil)
}

func (s sink) Inventory(ctx context.Context, key string, _ []byte) error {
	return s.call(ctx, attempt{upload: key})
}

// SSM's guide, "Walkthrough: Use Resource Data Sync to aggregate inventory data": the sync keeps
// updating the bucket, and data appears within a few minutes.
func TestInventorySyncRepeatsAndReportsFailures(t *testing.T) {
	inWorld(t, func(w *world) {
		w.change(func(txn *state.Txn) { txn.SetFeatures(entry.MaxLevel, 1) })
		w.secret("/key", "secret")
		bucket := &fleet.S3Sink{Location: "s3://logs", AccessKey: "own", SecretKey: "{{ssm-secure:/key}}", Inventory: true}
		w.put("sync", fleet.Notification{S3: bucket})

		time.Sleep(inventoryEvery + time.Minute)
		if passes := len(w.accepted("sync")); passes != 2 {
			t.Errorf("got %d passes, want 2", passes)
		}

		w.answers(func(attempt) error { return errors.New("the bucket is down") })
		time.Sleep(2 * inventoryEvery)
		if !slices.Contains(w.warnings(), "NotificationFailing") {
			t.Errorf("warnings during the outage: %v", w.warnings())
		}

		w.answers(nil)
		w.resign()
		w.lead()
		time.Sleep(time.Minute)
		if passes := len(w.accepted("sync")); passes != 3 || len(w.warnings()) > 0 {
			t.Errorf("after a leader change: %d passes, and the warnings %v", passes, w.warnings())
		}
	})
}
