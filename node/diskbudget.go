package node

import (
	"context"
	"os"
	"time"

	"fleet/node/lib/sleep"
	"fleet/node/system/blob"
	"fleet/node/system/disk"
)

// trimEvery is how often outputs are checked against their disk budget, which shrinks when the
// journal grows or other programs fill the disk.
const trimEvery = time.Minute

// blobBudget is the outputs' share of the disk.
type blobBudget struct{ *disk.Budget }

const blobPart = "outputs"

func (b blobBudget) Room(used int64) int64 { return b.Budget.Room(blobPart, used) }

// openBlobs opens the disk budget and the blob store that it limits.
func (sys *system) openBlobs() (err error) {
	sys.disk = disk.New(sys.self.Dir().Path(), sys.cfg.DiskBudget, sys.cfg.Now)
	journal := sys.self.File("journal")
	sys.disk.Part("journal", func() int64 {
		// Stat the file instead of asking the Journal, which is locked during fsync and would block outputs.
		info, err := os.Stat(journal)
		if err != nil {
			return 0
		}
		return info.Size()
	})

	sys.blobs, err = blob.OpenIn(sys.self.File("blob"), blobBudget{sys.disk})
	if err != nil {
		return err
	}
	sys.disk.Part(blobPart, sys.blobs.Used)
	return nil
}

// runDisk keeps stored outputs within their disk budget.
func (sys *system) runDisk(ctx context.Context) error {
	for {
		if err := sys.blobs.Trim(); err != nil {
			sys.log.Warn("cannot evict outputs to free disk space", "err", err)
		}
		sys.keepReserve()
		if !sleep.For(ctx, trimEvery) {
			return nil
		}
	}
}
