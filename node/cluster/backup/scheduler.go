package backup

import (
	"context"
	"errors"
	"io"
	"log/slog"
	"path/filepath"
	"slices"
	"sync"
	"time"

	"fleet/node/cluster/audit"
	"fleet/node/fleet"
	"fleet/node/identity"
	"fleet/node/peer/rpc"
	"fleet/raftfsm/state"
)

const (
	// checkInterval is how often the Scheduler checks whether a backup is due. It reads the clock
	// each time, so it notices clock jumps.
	checkInterval = time.Minute

	// backoffChecks is how many checks to skip after a failed write, because each attempt reads
	// and verifies the whole state.
	backoffChecks = 10

	// overdueChecks is how many checks a backup may run for before it causes a warning.
	overdueChecks = 60

	// maxConcurrent limits concurrent backups, because each holds a copy of the state in memory
	// for verification. A backup that has waited for overdueChecks starts anyway, assuming that
	// the others are hung.
	maxConcurrent = 2

	// shutdownTimeout is how long Run waits for running backups on shutdown. A call to a hung file
	// system cannot be interrupted.
	shutdownTimeout = 5 * time.Second
)

// SchedulerConfig configures a Scheduler.
type SchedulerConfig struct {
	Trail   *audit.Store
	Self    fleet.NodeID
	Fleet   fleet.ID
	DataDir string // this host's data directory; backups must be outside it
	Fstab   string // "" means /etc/fstab

	Store func() *state.Store                           // the local copy of the committed state
	State func(ctx context.Context, to io.Writer) error // a snapshot that covers every acknowledged write
	Key   func() (key identity.PrivateKey, votes bool)  // this voter's signing key
	Now   func() time.Time

	// HostParts returns the parts that re-create this host on an empty machine, by name.
	HostParts func() (map[string][]byte, error)

	// Sets lists the stored files to include, and CopyFile supplies them.
	Sets     func(*state.Store) []rpc.StoredSet
	CopyFile FileSource

	Others func() []fleet.NodeID // the other voters
	RPC    *rpc.Client           // for calls to the other voters

	Logger *slog.Logger
}

// Scheduler creates scheduled backups on one voter. Each voter writes its own, so losing one
// voter does not lose the others' backups.
//
// The directory's contents decide which backups exist. A backup is due when the newest
// intact file is older than the last scheduled time, or than the schedule itself. So a missed
// backup is made later, a deleted one is re-created, and a new schedule shows immediately
// whether it works. A file gets its final name once it is complete, synced and read back. Only
// then is an old one deleted to make up for it, and only files named for this schedule and
// host are ever deleted.
//
// File names use this host's clock. Files dated in the future came from a wrong clock; they
// are ignored and deleted first. A clock jump can cause an extra backup, but never a missed
// one.
type Scheduler struct {
	cfg SchedulerConfig

	writing chan struct{} // semaphore for backups in progress

	receipts receipts

	mu   sync.Mutex // guards jobs
	jobs map[destination]*job
}

// destination identifies a job. It includes the directory, so that a schedule that was moved
// does not wait for its old directory, which may be hung.
type destination struct {
	schedule  fleet.ScheduleName
	directory string
}

func destinationOf(s *fleet.BackupSchedule) destination {
	return destination{s.Name, filepath.Clean(s.Directory)}
}

// job is this voter's state for one destination.
type job struct {
	schedule   *fleet.BackupSchedule // as of the last check
	removed    bool                  // the schedule was deleted or moved; drop the job once it is idle
	busy       bool                  // a check or write is in progress
	busyChecks int                   // checks since the job became busy
	backoff    int                   // checks left to skip after a failed write
	status     Status
}

// NewScheduler returns a Scheduler. Call Run to start it.
func NewScheduler(cfg SchedulerConfig) *Scheduler {
	return &Scheduler{
		cfg:      cfg,
		writing:  make(chan struct{}, maxConcurrent),
		receipts: receipts{verified: map[receipt]verification{}},
		jobs:     map[destination]*job{},
	}
}

// Run makes backups until ctx is done.
func (s *Scheduler) Run(ctx context.Context) error {
	s.loadReceipts()

	var wg sync.WaitGroup
	ticker := time.NewTicker(checkInterval)
	defer ticker.Stop()

	for {
		store := s.cfg.Store()
		changed := store.WatchBackupSchedules()
		abandoned := store.Abandoned()
		for _, j := range s.claimJobs(store) {
			wg.Go(func() { s.runJob(ctx, j) })
		}

		select {
		case <-ctx.Done():
			s.awaitJobs(&wg)
			return nil
		case <-changed:
		case <-abandoned:
		case <-ticker.C:
		}
	}
}

// awaitJobs waits for the running jobs, for up to shutdownTimeout.
func (s *Scheduler) awaitJobs(wg *sync.WaitGroup) {
	ended := make(chan struct{})
	go func() {
		wg.Wait()
		close(ended)
	}()

	select {
	case <-ended:
	case <-time.After(shutdownTimeout):
		s.cfg.Logger.Warn("shutting down without waiting for an unresponsive backup directory")
	}
}

// claimJobs returns the jobs to check now, and marks them busy. Each runs in its own
// goroutine, so that a hung directory, such as a dead network mount, does not block the
// others.
func (s *Scheduler) claimJobs(store *state.Store) []*job {
	all := store.BackupSchedules()
	if _, votes := s.cfg.Key(); !votes {
		all = nil
	}

	s.mu.Lock()
	defer s.mu.Unlock()
	s.retireJobs(all)

	var claimed []*job
	for _, spec := range all {
		j := s.jobs[destinationOf(spec)]
		if j == nil {
			j = &job{status: Status{Schedule: spec.Name}}
			s.jobs[destinationOf(spec)] = j
		}

		switch {
		case j.busy:
			j.busyChecks++
		case j.backoff > 0 && j.schedule.Modified == spec.Modified:
			j.backoff-- // back off after a failed write, unless the schedule was edited
		default:
			j.schedule = spec
			j.busy = true
			j.busyChecks = 0
			claimed = append(claimed, j)
		}
	}
	return claimed
}

// retireJobs marks the jobs that no schedule needs any more, and drops those of them that are idle.
// The caller holds s.mu.
func (s *Scheduler) retireJobs(schedules []*fleet.BackupSchedule) {
	for dest, j := range s.jobs {
		writesThere := func(spec *fleet.BackupSchedule) bool { return destinationOf(spec) == dest }
		j.removed = !slices.ContainsFunc(schedules, writesThere)
		if j.removed && !j.busy {
			delete(s.jobs, dest)
		}
	}
}

// runJob creates a backup if one is due, and records the result.
func (s *Scheduler) runJob(ctx context.Context, j *job) {
	s.mu.Lock()
	spec := j.schedule
	before := j.status
	s.mu.Unlock()

	status, writeAttempted, err := s.backUpIfDue(ctx, spec, before)
	if ctx.Err() != nil {
		err = nil // shutting down
	}

	// A lasting failure is logged once, not at every check.
	repeated := err != nil && before.Err != nil && before.Err.Error() == err.Error()
	switch {
	case err != nil && !repeated:
		s.cfg.Logger.Error("scheduled backup failed", "schedule", spec.Name, "err", err, "next", fleet.HintOf(err))
	case err == nil && writeAttempted:
		s.cfg.Logger.Info("scheduled backup created", "schedule", spec.Name, "file", status.File, "size", status.Size)
	}

	status.Err = err
	s.mu.Lock()
	defer s.mu.Unlock()
	j.status = status
	j.busy = false
	j.backoff = 0
	if err != nil && writeAttempted && !errors.As(err, new(errIncomplete)) {
		j.backoff = backoffChecks
	}
}
