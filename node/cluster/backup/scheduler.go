package backup

import (
	"bytes"
	"cmp"
	"context"
	"crypto/sha256"
	"errors"
	"fmt"
	"hash"
	"io"
	"io/fs"
	"log/slog"
	"maps"
	"os"
	"path/filepath"
	"runtime"
	"slices"
	"strconv"
	"strings"
	"sync"
	"syscall"
	"time"

	"filippo.io/age"

	"fleet/node/cluster/audit"
	"fleet/node/fleet"
	"fleet/node/identity"
	"fleet/node/lib/errno"
	"fleet/node/lib/private"
	"fleet/node/peer/rpc"
	"fleet/node/spec/schedule"
	"fleet/node/spec/warning"
	"fleet/node/system/disk"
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
	schedule *fleet.BackupSchedule // as of the last check
	removed  bool                  // the schedule was deleted or moved; drop the job once it is idle
	busy     bool                  // a check or write is in progress
	elapsed  int                   // checks since the job became busy
	backoff  int                   // checks left to skip after a failed write
	status   Status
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
	for at, j := range s.jobs {
		j.removed = !slices.ContainsFunc(all, func(spec *fleet.BackupSchedule) bool { return destinationOf(spec) == at })
		if j.removed && !j.busy {
			delete(s.jobs, at)
		}
	}

	var claimed []*job
	for _, spec := range all {
		j := s.jobs[destinationOf(spec)]
		if j == nil {
			j = &job{status: Status{Schedule: spec.Name}}
			s.jobs[destinationOf(spec)] = j
		}

		switch {
		case j.busy:
			j.elapsed++
		case j.backoff > 0 && j.schedule.Modified == spec.Modified:
			j.backoff-- // back off after a failed write, unless the schedule was edited
		default:
			j.schedule = spec
			j.busy = true
			j.elapsed = 0
			claimed = append(claimed, j)
		}
	}
	return claimed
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
		if j.busy && j.elapsed >= overdueChecks {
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
	due := when.Last(now)
	if signed.After(due) && !signed.After(now) {
		due = signed // a new or edited schedule runs at once
	}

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

// newestStatus describes the newest valid file. all is in pruning order, so that is the last one.
func newestStatus(spec *fleet.BackupSchedule, all []file) Status {
	if n := len(all); n > 0 && !all[n-1].at.IsZero() {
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

// prune deletes files from the front of all until at most keep remain.
func prune(dir *os.Root, all []file, keep int) ([]file, error) {
	for ; len(all) > keep; all = all[1:] {
		if err := dir.Remove(all[0].name); err != nil {
			return all, fmt.Errorf("remove an old backup: %w", err)
		}
	}
	return all, nil
}

// CheckDirectory returns an error if a host with this data directory cannot write backups to path.
func CheckDirectory(dataDir, path string) error {
	dir, err := openDirectory(dataDir, path)
	if err != nil {
		return err
	}
	return dir.Close()
}

// openDirectory opens a backup directory. It does not create it, because backups would fill
// the wrong disk if a mount were missing.
func openDirectory(dataDir, path string) (*os.Root, error) {
	info, err := os.Lstat(path)
	switch {
	case errors.Is(err, fs.ErrNotExist):
		return nil, fleet.Errorf(fleet.NotFound, "there is no directory %s on this host", path).
			WithHint("mount its file system, or create it: install -d -m 700 %s", path)
	case err != nil:
		return nil, fleet.Errorf(fleet.Invalid, "backup directory: %w", err)
	case info.Mode()&fs.ModeSymlink != 0:
		return nil, fleet.Errorf(fleet.Invalid, "%s is a symbolic link", path).
			WithHint("use the link's target as the backup directory")
	case !info.IsDir():
		return nil, fleet.Errorf(fleet.Invalid, "%s is not a directory", path)
	case runtime.GOOS != "windows" && info.Mode().Perm()&0o022 != 0:
		return nil, fleet.Errorf(fleet.Invalid, "backup directory %s is writable by other users (mode %#o)", path, info.Mode().Perm()).
			WithHint("chmod 700 %s", path)
	}

	real, err := filepath.EvalSymlinks(path)
	if err != nil {
		return nil, fleet.Errorf(fleet.Invalid, "backup directory: %w", err)
	}
	data, err := filepath.EvalSymlinks(dataDir)
	if err != nil {
		return nil, fmt.Errorf("data directory: %w", err)
	}
	if in, err := filepath.Rel(data, real); err == nil && filepath.IsLocal(in) {
		return nil, fleet.Errorf(fleet.Invalid, "%s is inside this host's data directory, so the backups would be lost with it", path).
			WithHint("use another backup directory, preferably on another disk")
	}

	dir, err := os.OpenRoot(path)
	if err != nil {
		return nil, fleet.Errorf(fleet.Invalid, "backup directory: %w", err)
	}
	// The checks above used the path, so confirm that it still led to the same directory.
	if opened, err := dir.Stat("."); err != nil || !os.SameFile(info, opened) {
		return nil, errors.Join(fleet.Errorf(fleet.Conflict, "%s was replaced while it was being opened", path), err, dir.Close())
	}
	return dir, nil
}

// file is a scheduled backup that this host wrote.
type file struct {
	name string
	at   time.Time // creation time; zero if the file is invalid
	size int64
}

func (f file) status(s *fleet.BackupSchedule) Status {
	return Status{Schedule: s.Name, Last: f.at, File: filepath.Join(s.Directory, f.name), Size: f.size}
}

const (
	suffix     = ".backup"
	nameLayout = "20060102T150405Z"
)

// prefix returns the file name prefix for this host's backups of a schedule.
func (s *Scheduler) prefix(name fleet.ScheduleName) string {
	return fmt.Sprintf("%s.%s.", name, s.cfg.Self)
}

// file builds a backup's name from its time and size, so that truncation can be detected from
// the name alone.
func (s *Scheduler) file(name fleet.ScheduleName, at time.Time, size int64) file {
	return file{
		name: fmt.Sprintf("%s%s.%d%s", s.prefix(name), at.UTC().Format(nameLayout), size, suffix),
		at:   at.Truncate(time.Second),
		size: size,
	}
}

// listBackupFiles lists a schedule's backups in pruning order: first those with a wrong size or a future
// date, then the oldest.
func (s *Scheduler) listBackupFiles(dir *os.Root, name fleet.ScheduleName, now time.Time) ([]file, error) {
	listed, err := fs.ReadDir(dir.FS(), ".")
	if err != nil {
		return nil, fleet.Errorf(fleet.Invalid, "backup directory: %w", err)
	}

	var all []file
	for _, e := range listed {
		// Parse errors need no checks, because the name is built again and compared.
		rest, _ := strings.CutPrefix(e.Name(), s.prefix(name))
		made, rest, _ := strings.Cut(rest, ".")
		at, _ := time.Parse(nameLayout, made)
		size, _ := strconv.ParseInt(strings.TrimSuffix(rest, suffix), 10, 64)
		f := s.file(name, at, size)
		if f.name != e.Name() || !e.Type().IsRegular() {
			continue // not a backup of this schedule and host
		}

		info, err := e.Info()
		if errors.Is(err, fs.ErrNotExist) {
			continue
		}
		if err != nil {
			return nil, fleet.Errorf(fleet.Invalid, "backup directory: %w", err)
		}
		if info.Size() != f.size || at.Sub(now) > entry.Skew {
			f.at = time.Time{}
		}
		all = append(all, f)
	}

	slices.SortFunc(all, func(a, b file) int { return cmp.Or(a.at.Compare(b.at), cmp.Compare(a.name, b.name)) })
	return all, nil
}

// write creates a backup atomically. It fills a temporary file, reads it back, and renames it.
// On failure, it removes the temporary file.
func (s *Scheduler) write(ctx context.Context, dir *os.Root, spec *fleet.BackupSchedule, to []age.Recipient,
	now time.Time) (made file, err error) {
	partial := "." + s.prefix(spec.Name) + "partial"
	if err := dir.Remove(partial); err != nil && !errors.Is(err, fs.ErrNotExist) { // left over from a crash
		return file{}, fmt.Errorf("remove an incomplete backup: %w", err)
	}
	checkSpace := disk.New(spec.Directory, 0, s.cfg.Now).Check
	if err := checkSpace(); err != nil {
		return file{}, err
	}

	f, err := dir.OpenFile(partial, os.O_WRONLY|os.O_CREATE|os.O_EXCL, 0o600)
	if err != nil {
		return file{}, fmt.Errorf("write a backup: %w", err)
	}
	renamed := false
	defer func() {
		if err != nil && !renamed {
			err = errors.Join(err, dir.Remove(partial))
		}
	}()

	out := &output{ctx: ctx, to: f, sum: sha256.New(), checkSpace: checkSpace}
	err = s.writeContents(ctx, out, spec, to, now)
	if err == nil {
		err = f.Sync()
	}
	err = errors.Join(err, f.Close())
	if errno.Is(err, syscall.ENOSPC, syscall.EDQUOT) {
		return file{}, fleet.Errorf(fleet.Unavailable, "the disk is full: %w", err).
			WithHint("free space on the backup disk, or keep fewer backups")
	}
	if err != nil {
		return file{}, fmt.Errorf("write a backup: %w", err)
	}

	if err := verifyWrittenFile(dir, partial, out.sum.Sum(nil)); err != nil {
		return file{}, err
	}
	made = s.file(spec.Name, now, out.size)
	if err := dir.Rename(partial, made.name); err != nil {
		return file{}, fmt.Errorf("write a backup: %w", err)
	}
	renamed = true

	// Some file systems cannot fsync a directory, and return EINVAL.
	if err := private.SyncRoot(dir); err != nil && !errors.Is(err, syscall.EINVAL) {
		return made, fmt.Errorf("write a backup: %w", err)
	}
	return made, nil
}

// writeContents verifies the state and writes the backup's contents to out.
func (s *Scheduler) writeContents(ctx context.Context, out io.Writer, spec *fleet.BackupSchedule, to []age.Recipient, now time.Time) error {
	key, votes := s.cfg.Key()
	if !votes {
		return fleet.Errorf(fleet.Unavailable, "this host is no longer a voter")
	}

	w, err := NewWriter(out, s.cfg.Fleet, to...)
	if err != nil {
		return err
	}
	if spec.Audit {
		w.Audit = func(each func([]byte) error) error {
			head := s.cfg.Store().Audit()
			return s.cfg.Trail.ReadConfirmed(ctx, 1, head.Seq, head, func(_ uint64, line []byte) error { return each(line) })
		}
	}

	b := &Backup{Signature: identity.FileSignature{Fleet: s.cfg.Fleet, Operator: spec.Operator, Key: key.Public(), Made: now.Unix()}}
	snapshot := func(to io.Writer) error { return s.cfg.State(ctx, to) }
	err = pipe(snapshot, func(from io.Reader) (err error) {
		b.FSM, err = w.State(s.cfg.Fleet, from)
		return err
	})
	if err != nil {
		return err
	}

	// A restore would reject a backup whose signer is not in its state.
	if !b.SignerKnown() {
		return fleet.Errorf(fleet.Unavailable, "this host is not a voter in the state being backed up")
	}

	if spec.Keys {
		if err := s.writeHostParts(w); err != nil {
			return err
		}
	}
	return w.Close(key, b.Signature)
}

// writeHostParts adds this host's identity to a backup. It goes from the data directory straight
// into the encrypted file, and never through the log.
func (s *Scheduler) writeHostParts(w *Writer) error {
	parts, err := s.cfg.HostParts()
	if err != nil {
		return err
	}
	for _, name := range slices.Sorted(maps.Keys(parts)) {
		if err := w.Part(name, bytes.NewReader(parts[name])); err != nil {
			return err
		}
	}
	return nil
}

// output counts and hashes the bytes written. It stops before the disk is full, because the
// Raft log may be on the same disk.
type output struct {
	ctx        context.Context
	to         io.Writer
	sum        hash.Hash
	size       int64
	checkSpace func() error
	next       int64 // size at which to check free space again
}

const spaceCheckBytes = 1 << 20

func (o *output) Write(b []byte) (int, error) {
	if o.size >= o.next {
		if err := errors.Join(o.ctx.Err(), o.checkSpace()); err != nil {
			return 0, err
		}
		o.next = o.size + spaceCheckBytes
	}
	n, err := o.to.Write(b)
	o.sum.Write(b[:n])
	o.size += int64(n)
	return n, err
}

// verifyWrittenFile compares a file with what was written.
func verifyWrittenFile(dir *os.Root, name string, want []byte) error {
	f, err := dir.Open(name)
	if err != nil {
		return fmt.Errorf("read back the backup: %w", err)
	}

	sum := sha256.New()
	_, err = io.Copy(sum, f)
	if err := errors.Join(err, f.Close()); err != nil {
		return fmt.Errorf("read back the backup: %w", err)
	}
	if !bytes.Equal(sum.Sum(nil), want) {
		return fleet.Errorf(fleet.Corrupt, "the backup differs when read back: the disk or file server of %s corrupts data", dir.Name())
	}
	return nil
}
