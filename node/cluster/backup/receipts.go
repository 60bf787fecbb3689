package backup

// A voter cannot decrypt its backups, and a directory's listing cannot show that its file system is
// missing. So the voter keeps a receipt for the newest backup of each schedule in its data directory,
// and compares the backup directory with it.
//
// Receipts only add checks. Without one, a schedule works, and its next backup gets one.

import (
	"encoding/json"
	"errors"
	"fmt"
	"io/fs"
	"os"
	"path/filepath"
	"slices"
	"sync"
	"time"

	"fleet/node/fleet"
	"fleet/node/lib/bounded"
	"fleet/node/lib/private"
	"fleet/node/lib/wire"
)

const (
	receiptsName    = "backups.json"
	receiptsVersion = 1
	maxReceiptsFile = 1 << 20

	// verifyInterval is how often the newest backup is read again if its modification time has not changed.
	verifyInterval = 6 * time.Hour
)

type receiptsFile struct {
	Version  int       `json:"Version"`
	Receipts []receipt `json:"Receipts"`
}

// A receipt describes the last backup that this voter wrote to a destination.
type receipt struct {
	Schedule  fleet.ScheduleName `json:"Schedule"`
	Directory string             `json:"Directory"`
	Mount     string             `json:"Mount"` // the mount point of the directory's file system
	File      string             `json:"File"`
	SHA256    string             `json:"SHA256"`

	// These are set if the backup lacks stored files or command results.
	Lacks        string `json:"Lacks,omitempty"`
	LastComplete string `json:"LastComplete,omitempty"` // the newest backup that lacked none
}

func (r receipt) destination() destination { return destination{r.Schedule, r.Directory} }

// A verification is the result of comparing a backup with its receipt.
type verification struct {
	at       time.Time // by the monotonic clock
	modified time.Time // the file's modification time then
	damaged  bool
}

// receipts has this voter's receipts, and what it has found out about their files since it started.
type receipts struct {
	mu       sync.Mutex // guards the fields below, and the file
	all      []receipt
	verified map[receipt]verification
}

func parseReceipts(b []byte) ([]receipt, error) {
	var f receiptsFile
	if err := wire.StrictJSON(b, &f); err != nil {
		return nil, err
	}
	if f.Version != receiptsVersion {
		return nil, fmt.Errorf("it has version %d; this release supports version %d", f.Version, receiptsVersion)
	}
	for _, r := range f.Receipts {
		if _, err := fleet.ParseDigest(r.SHA256); err != nil {
			return nil, err
		}
	}
	return f.Receipts, nil
}

func (s *Scheduler) receiptsPath() string { return filepath.Join(s.cfg.DataDir, receiptsName) }

// loadReceipts must be called before the first job starts.
func (s *Scheduler) loadReceipts() {
	b, err := bounded.ReadFile(s.receiptsPath(), maxReceiptsFile)
	if err == nil {
		s.receipts.all, err = parseReceipts(b)
	}
	if err != nil && !errors.Is(err, fs.ErrNotExist) {
		s.cfg.Logger.Warn("cannot verify the existing backups", "file", s.receiptsPath(), "err", err)
	}
}

// keepReceipt stores the receipt of a new backup, and drops those that no schedule needs. That is
// safe only after a backup, which read the current state: a voter that starts may not have its schedules yet.
func (s *Scheduler) keepReceipt(spec *fleet.BackupSchedule, made receipt) {
	if made.Lacks != "" {
		previous, _ := s.receiptOf(spec)
		made.LastComplete = previous.LastComplete
		if previous.Lacks == "" {
			made.LastComplete = previous.File
		}
	}

	schedules := s.cfg.Store().BackupSchedules()
	obsolete := func(r receipt) bool {
		writesThere := func(spec *fleet.BackupSchedule) bool { return destinationOf(spec) == r.destination() }
		return r.destination() == made.destination() || !slices.ContainsFunc(schedules, writesThere)
	}

	s.receipts.mu.Lock()
	defer s.receipts.mu.Unlock()
	s.receipts.all = append(slices.DeleteFunc(s.receipts.all, obsolete), made)
	for r := range s.receipts.verified {
		if obsolete(r) {
			delete(s.receipts.verified, r)
		}
	}

	// A failing data directory must not stop the backups. The receipt works until the agent restarts.
	b, err := json.Marshal(receiptsFile{Version: receiptsVersion, Receipts: s.receipts.all})
	if err == nil {
		err = private.Replace(s.receiptsPath(), b, 0o600)
	}
	if err != nil {
		s.cfg.Logger.Warn("cannot save the checksum of a backup", "schedule", made.Schedule, "err", err)
	}
}

// receiptOf returns a schedule's receipt and its last verification. Each is zero if there is none.
func (s *Scheduler) receiptOf(spec *fleet.BackupSchedule) (receipt, verification) {
	s.receipts.mu.Lock()
	defer s.receipts.mu.Unlock()
	for _, r := range s.receipts.all {
		if r.destination() == destinationOf(spec) {
			return r, s.receipts.verified[r]
		}
	}
	return receipt{}, verification{}
}

// checkMount returns an error if the file system of the last backup is no longer mounted, so that
// the next one would go to the disk below it. all lists the directory.
func (s *Scheduler) checkMount(spec *fleet.BackupSchedule, all []file) error {
	last, _ := s.receiptOf(spec)
	if last.File == "" || slices.ContainsFunc(all, func(f file) bool { return f.name == last.File }) {
		return nil // if the file system has changed, someone has moved the backups along
	}

	mount, err := mountPoint(spec.Directory)
	if err != nil {
		return err
	}
	if below, err := filepath.Rel(mount, last.Mount); err != nil || below == "." || !filepath.IsLocal(below) {
		return nil //nolint:nilerr // without a relative path, the last mount point is not below this one
	}
	return fleet.Errorf(fleet.Conflict, "%s is no longer mounted, so the backups would be written to the file system of %s", last.Mount, mount).
		WithHint("mount it again; if you removed it on purpose, move the backups into %s, or store the schedule with another --directory",
			spec.Directory)
}

// markDamaged returns the listing with the receipt's file first and invalid, if its content has changed.
func (s *Scheduler) markDamaged(dir *os.Root, spec *fleet.BackupSchedule, all []file) []file {
	last, known := s.receiptOf(spec)
	i := slices.IndexFunc(all, func(f file) bool { return f.name == last.File && f.valid() })
	if i < 0 {
		return all
	}
	f := all[i]

	if !f.modified.Equal(known.modified) || time.Since(known.at) >= verifyInterval {
		digest, _ := fleet.ParseDigest(last.SHA256) //nolint:errcheck // parseReceipts has checked it
		err := ReadBack(dir.Open, f.name, digest)
		if err != nil {
			s.cfg.Logger.Warn("the newest backup is damaged, and will be replaced", "schedule", spec.Name, "file", f.name, "err", err)
		}

		known = verification{at: time.Now(), modified: f.modified, damaged: err != nil}
		s.receipts.mu.Lock()
		s.receipts.verified[last] = known
		s.receipts.mu.Unlock()
	}
	if !known.damaged {
		return all
	}

	f.at = time.Time{}
	f.damaged = true
	return slices.Concat([]file{f}, all[:i], all[i+1:])
}

// prunable returns all without the last complete backup, while newer ones lack stored files. It may
// have their only copy.
func (s *Scheduler) prunable(spec *fleet.BackupSchedule, all []file) []file {
	last, _ := s.receiptOf(spec)
	return slices.DeleteFunc(all, func(f file) bool { return f.name == last.LastComplete && f.valid() })
}

// errIncomplete marks the error of a backup that exists, but lacks stored files.
type errIncomplete struct{ error }

func (e errIncomplete) Unwrap() error { return e.error }

// checkComplete returns an error if the backup in status lacks stored files.
func (s *Scheduler) checkComplete(spec *fleet.BackupSchedule, status Status) error {
	last, _ := s.receiptOf(spec)
	if last.Lacks == "" || last.File != filepath.Base(status.File) {
		return nil
	}
	return errIncomplete{fleet.Errorf(fleet.NotFound, "%s", last.Lacks).
		WithHint("start any offline voters and store lost files again, and the next backup includes them; until then, the last complete backup is kept")}
}
