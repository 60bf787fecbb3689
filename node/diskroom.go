package node

import (
	"context"
	"os"
	"time"

	"fleet/node/lib/sleep"
	"fleet/node/system/blob"
	"fleet/node/system/disk"
)

// trimEvery is how often it is looked whether the outputs have less room than
// they take: the journal may have grown, the disk have been filled by others.
const trimEvery = time.Minute

// blobRoom is the outputs' share of the disk.
type blobRoom struct{ *disk.Budget }

const blobPart = "outputs"

func (b blobRoom) Room(used int64) int64 { return b.Budget.Room(blobPart, used) }

// openBlobs opens the account of the disk and the store that lives within it.
func (sys *system) openBlobs() (err error) {
	sys.disk = disk.New(sys.dir.Path(), sys.cfg.DiskBudget, sys.cfg.Now)
	journal := sys.dir.File("journal")
	sys.disk.Part("journal", func() int64 {
		// Of the file, not of the Journal: that is locked while it syncs, and
		// outputs must not wait for it.
		info, err := os.Stat(journal)
		if err != nil {
			return 0
		}
		return info.Size()
	})
	if sys.blobs, err = blob.OpenIn(sys.dir.File("blob"), blobRoom{sys.disk}); err != nil {
		return err
	}
	sys.disk.Part(blobPart, sys.blobs.Used)
	return nil
}

// runDisk keeps the outputs within their room.
func (sys *system) runDisk(ctx context.Context) error {
	for {
		if err := sys.blobs.Trim(); err != nil {
			sys.log.Warn("outputs not given up for room", "err", err)
		}
		sys.keepReserve()
		if !sleep.For(ctx, trimEvery) {
			return nil
		}
	}
}
