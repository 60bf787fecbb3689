package backup

import (
	"cmp"
	"context"
	"errors"
	"io"
	"log/slog"
	"os"
	"path/filepath"
	"slices"
	"strings"
	"sync"
	"time"

	"filippo.io/age"

	"fleet/node/cluster/audit"
	"fleet/node/fleet"
	"fleet/node/identity"
	"fleet/node/peer/rpc"
	"fleet/node/spec/schedule"
	"fleet/node/spec/warning"
	"fleet/raftfsm"
	"fleet/raftfsm/entry"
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

	Store func() *state.Store                           // the local copy of the committed state
	State func(ctx context.Context, to io.Writer) error // a snapshot that covers every acknowledged write
	Key   func() (key identity.PrivateKey, votes bool)  // this voter's signing key
	Now   func() time.Time

	// HostParts returns the parts that re-create this host on an empty machine, by name.
	HostParts func() (map[string][]byte, error)

	Others func() []fleet.NodeID // the other voters
	RPC    *rpc.Client           // for calls to the other voters

	Logger *slog.Logger
}

// Scheduler creates scheduled backups on one voter. Each voter writes its own, so losing one
// voter does not lose the others' backups.
//
// The directory's contents are the only record of past backups. A backup is due when the
// newest file is older than the last scheduled time, or than the schedule itself. So a missed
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

// Status is the status of a schedule on one voter.
type Status struct {
	Schedule fleet.ScheduleName
	Last     time.Time // time of the newest good backup; zero if there is none
	File     string    // path of the newest good backup
	Size     int64
	Err      error // why the last attempt failed, or nil
}

// NewScheduler returns a Scheduler. Call Run to start it.
func NewScheduler(cfg SchedulerConfig) *Scheduler {
	return &Scheduler{cfg: cfg, writing: make(chan struct{}, maxConcurrent), jobs: map[destination]*job{}}
}

// Run makes backups until ctx is done.
func (s *Scheduler) Run(ctx context.Context) error {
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
	if err != nil && writeAttempted {
		j.backoff = backoffChecks
	}
}

// Statuses returns the status of each schedule on this voter, sorted by name.
func (s *Scheduler) Statuses() []Status {
	s.mu.Lock()
	defer s.mu.Unlock()

	all := make([]Status, 0, len(s.jobs))
	for _, j := range s.jobs {
		if j.removed {
			continue
		}
		status := j.status
		if j.busy && j.busyChecks >= overdueChecks {
			err := fleet.Errorf(fleet.Unavailable, "the backup has been running for more than %s", overdueChecks*checkInterval).
				WithHint("check that the file system of %s is responding", j.schedule.Directory)
			status.Err = errLate{err}
		}
		all = append(all, status)
	}
	slices.SortFunc(all, func(a, b Status) int { return cmp.Compare(a.Schedule, b.Schedule) })
	return all
}

// errLate marks the error of a backup that is still running, rather than failed.
type errLate struct{ error }

func (e errLate) Unwrap() error { return e.error }

// Warnings reports failed and overdue backups on this host.
func (s *Scheduler) Warnings() (ws []fleet.Warning) {
	for _, status := range s.Statuses() {
		if status.Err == nil {
			continue
		}

		kind := warning.BackupFailed
		if errors.As(status.Err, new(errLate)) {
			kind = warning.BackupOverdue
		}
		newest := "this host has no backup"
		if !status.Last.IsZero() {
			newest = "the latest backup is from " + status.Last.UTC().Format(time.RFC3339)
		}
		ws = append(ws, kind.With(status.Schedule, status.Err, newest, fleet.HintOf(status.Err)))
	}
	return ws
}

// ParseSchedule parses a schedule's expression and recipients, before or after it is signed.
// Apply checks only their form.
func ParseSchedule(s *fleet.BackupSchedule) (*schedule.Schedule, []age.Recipient, error) {
	when, err := schedule.Parse(s.Schedule, s.Timezone, signedAt(s))
	if err != nil {
		return nil, nil, err
	}
	to, err := ParseRecipients(strings.Join(s.Recipients, "\n"))
	return when, to, err
}

// ParseRecipients parses age public keys, one per line, and checks that they can be used together.
func ParseRecipients(lines string) ([]age.Recipient, error) {
	to, err := age.ParseRecipients(strings.NewReader(lines))
	if err != nil {
		return nil, fleet.Errorf(fleet.Invalid, "a recipient is not an age public key: %w", err).
			WithHint("generate a key pair with fleet backup keygen FILE; the public key starts with age1")
	}

	// Run a trial encryption, because age rejects some combinations of key types.
	if _, err := age.Encrypt(io.Discard, to...); err != nil {
		return nil, fleet.Errorf(fleet.Invalid, "these recipients cannot be combined: %w", err).
			WithHint("keys that start with age1pq1 cannot be mixed with other key types")
	}
	return to, nil
}

// signedAt returns when a schedule was signed, truncated to seconds like the times in file names.
func signedAt(s *fleet.BackupSchedule) time.Time {
	return time.Unix(0, s.Modified).Truncate(time.Second)
}

// backUpIfDue lists a schedule's files, creates a backup if one is due, and prunes old ones.
// writeAttempted reports whether it started writing.
func (s *Scheduler) backUpIfDue(ctx context.Context, spec *fleet.BackupSchedule,
	before Status) (status Status, writeAttempted bool, err error) {
	status = before
	signed := signedAt(spec)
	when, err := schedule.Parse(spec.Schedule, spec.Timezone, signed)
	if err != nil {
		return status, false, err
	}
	if err := raftfsm.StillMayBackUp(s.cfg.Store().View, spec); err != nil {
		return status, false, err
	}

	dir, err := openDirectory(s.cfg.DataDir, spec.Directory)
	if err != nil {
		return status, false, err
	}
	defer func() { err = errors.Join(err, dir.Close()) }()

	now := s.cfg.Now()
	if signed.After(now) && signed.Sub(now) <= entry.Skew {
		now = signed // despite clock skew, a backup must not predate its schedule
	}
	all, err := s.listBackupFiles(dir, spec.Name, now)
	if err != nil {
		return status, false, err
	}

	status = newestStatus(spec, all)
	due := lastDueTime(when, signed, now)

	// Prune first, since Keep may have been lowered to free space. A failure does not prevent a
	// backup that is due, because backUp prunes again.
	all, pruneErr := prune(dir, all, spec.Keep)
	if !status.Last.Before(due) {
		return status, false, pruneErr
	}

	made, writeAttempted, err := s.backUp(ctx, dir, spec, all, now)
	if made != nil {
		status = made.status(spec)
	}
	return status, writeAttempted, err
}

// lastDueTime returns the latest time, up to now, at which a schedule required a backup. The time
// at which it was signed counts too, so that a new or edited schedule runs at once.
func lastDueTime(when *schedule.Schedule, signed, now time.Time) time.Time {
	due := when.Last(now)
	if signed.After(due) && !signed.After(now) {
		return signed
	}
	return due
}

// newestStatus describes the newest valid file. all is in pruning order, so that is the last one.
func newestStatus(spec *fleet.BackupSchedule, all []file) Status {
	if n := len(all); n > 0 && all[n-1].valid() {
		return all[n-1].status(spec)
	}
	return Status{Schedule: spec.Name}
}

// backUp waits for a concurrency slot, creates a backup, and prunes the existing ones. If only the
// pruning fails, it returns the new file with the error. writeAttempted reports whether it started writing.
func (s *Scheduler) backUp(ctx context.Context, dir *os.Root, spec *fleet.BackupSchedule, existing []file,
	now time.Time) (_ *file, writeAttempted bool, _ error) {
	_, to, err := ParseSchedule(spec) // deferred until needed, because checking the recipients runs an encryption
	if err != nil {
		return nil, false, err
	}

	select {
	case s.writing <- struct{}{}:
		defer func() { <-s.writing }()
	case <-time.After(overdueChecks * checkInterval):
		// The running backups are probably hung, so start without a slot.
	case <-ctx.Done():
		return nil, false, ctx.Err()
	}

	made, err := s.write(ctx, dir, spec, to, now)
	if err != nil {
		return nil, true, err
	}

	// If a file with this name existed, it was overwritten.
	existing = slices.DeleteFunc(existing, func(f file) bool { return f.name == made.name })
	_, err = prune(dir, append(existing, made), spec.Keep)
	return &made, true, err
}
