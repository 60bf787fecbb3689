// Package diskspace keeps a host's outputs within its disk budget, and holds back enough space for
// sessions and small commands on a full disk.
package diskspace

import (
	"context"
	"log/slog"
	"os"
	"sync"
	"sync/atomic"
	"time"

	"fleet/node/cluster/enrollment"
	"fleet/node/fleet"
	"fleet/node/lib/sleep"
	"fleet/node/spec/warning"
	"fleet/node/system/blob"
	"fleet/node/system/disk"
)

// trimEvery is how often outputs are checked against their disk budget, which shrinks when the
// journal grows or other programs fill the disk.
const trimEvery = time.Minute

// Config lists what a Space needs.
type Config struct {
	DiskBudget int64 // in bytes
	Memory     bool  // the Raft stores are in memory, for tests
	Dir        *enrollment.Dir
	Now        func() time.Time
	Logger     *slog.Logger
}

// Space is the agent's share of the disk.
type Space struct {
	cfg Config

	Budget *disk.Budget
	Blobs  *blob.Store // command outputs

	reserve    sync.Mutex                    // held while the reserve is created or freed
	unwritable atomic.Pointer[fleet.Warning] // set while test writes fail
}

// Open opens the disk budget and the blob store that it limits.
func Open(cfg Config) (_ *Space, err error) {
	s := &Space{cfg: cfg}
	s.Budget = disk.New(cfg.Dir.Path(), cfg.DiskBudget, cfg.Now)
	journal := cfg.Dir.File("journal")
	s.Budget.Part("journal", func() int64 {
		// Stat the file instead of asking the Journal, which is locked during fsync and would block outputs.
		info, err := os.Stat(journal)
		if err != nil {
			return 0
		}
		return info.Size()
	})

	s.Blobs, err = blob.OpenIn(cfg.Dir.File("blob"), blobBudget{s.Budget})
	if err != nil {
		return nil, err
	}
	s.Budget.Part(blobPart, s.Blobs.Used)
	return s, nil
}

// Run keeps stored outputs within their disk budget, and checks that the data directory can be written.
// It also verifies the outputs once, because a power cut can damage them, and most are never read.
func (s *Space) Run(ctx context.Context) error {
	var verifying sync.WaitGroup
	defer verifying.Wait()
	verifying.Go(func() {
		if err := s.Blobs.Verify(ctx); err != nil {
			s.cfg.Logger.Warn("cannot verify the stored outputs", "err", err)
		}
	})

	for {
		if err := s.Blobs.Trim(); err != nil {
			s.cfg.Logger.Warn("cannot evict outputs to free disk space", "err", err)
		}
		s.createReserveFile()
		s.keepInodes()
		s.keepSpares()
		s.checkWritable()
		if !sleep.For(ctx, trimEvery) {
			return nil
		}
	}
}

// damageShownFor is how long the warning about damaged outputs lasts. They are already deleted, so nothing else
// would end it.
const damageShownFor = 24 * time.Hour

// Warnings reports a lack of space, a data directory that cannot be written, and recent damage to stored outputs.
func (s *Space) Warnings() []fleet.Warning {
	warnings := s.Budget.Warnings()
	if w := s.unwritable.Load(); w != nil {
		warnings = append(warnings, *w)
	}
	if damage := s.Blobs.Damage(); damage.Blobs > 0 && time.Since(damage.Last) < damageShownFor {
		warnings = append(warnings, warning.OutputsDamaged.With(damage.Blobs))
	}
	return warnings
}

// blobBudget is the outputs' share of the disk.
type blobBudget struct{ *disk.Budget }

const blobPart = "outputs"

// minBlobRoom is the share on a full disk, for the output of the commands that still run then.
const minBlobRoom = portion / 2

func (b blobBudget) Room(used int64) int64 {
	room := b.Budget.Room(blobPart, used)
	if room < minBlobRoom && b.Check() != nil {
		return minBlobRoom
	}
	return room
}
