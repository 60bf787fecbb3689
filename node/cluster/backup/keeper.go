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
	// lookEvery is how often a Keeper looks whether something is due. It looks at
	// the clock each time, so one that jumps is noticed.
	lookEvery = time.Minute

	// pause is for how many looks it leaves a backup alone that it began to write
	// and could not end: each try reads and verifies all of the state.
	pause = 10

	// late is for how many looks one may be at work before that is a warning.
	late = 60

	// atOnce is how many are written at a time: each has a copy of the state in
	// memory, which is verified. Who has waited for its turn as long as late goes on:
	// those before it hang.
	atOnce = 2

	// endTime is how long Run waits for what is at work when it is to end. Nothing
	// ends a call to a file system that does not answer.
	endTime = 5 * time.Second
)

// KeeperConfig is what a Keeper needs.
type KeeperConfig struct {
	Trail   *audit.Store
	Self    fleet.NodeID
	Fleet   fleet.ID
	DataDir string // of this host: no backups go there

	Store func() *state.Store                           // what was decided, as this host has it
	State func(ctx context.Context, to io.Writer) error // a snapshot that covers every acknowledged write
	Key   func() (key identity.PrivateKey, votes bool)  // what this voter signs with
	Now   func() time.Time

	Others func() []fleet.NodeID // the other voters
	RPC    *rpc.Client           // by which they are asked

	Logger *slog.Logger
}

// Keeper makes the backups that operators scheduled, on one voter: each voter
// writes its own, so that none is lost with another.
//
// What is in the directory decides what is due: a backup is made when the newest
// there is older than the last time of the schedule, or than the schedule. So one
// that was missed is made later, one that was taken away is made again, a new
// schedule shows at once whether it works, and there is no other record that
// could say something else. A file has its name when it is whole, on disk, and
// was read again; only then an old one goes for it, and never another file than
// those that bear the name of this schedule and this host.
//
// The time in a file's name is that of this host's clock. Names of the future
// were given by a clock that was wrong: they count for nothing and are the first
// to be removed. A clock that jumps costs a backup too many, never one too few.
type Keeper struct {
	cfg KeeperConfig

	writing chan struct{} // holds a token for each backup that is being written

	mu   sync.Mutex // guards rows
	rows map[place]*row
}

// place is where the backups of a schedule go. One that was put somewhere else does
// not wait for the directory that it left, which may hang.
type place struct {
	schedule  fleet.ScheduleName
	directory string
}

func placeOf(s *fleet.BackupSchedule) place { return place{s.Name, filepath.Clean(s.Directory)} }

// row is how this voter stands with a schedule in a place.
type row struct {
	schedule *fleet.BackupSchedule // that was looked at last
	left     bool                  // it is there no more, and this row goes when it is not busy
	busy     bool                  // it is being looked at, or written
	looks    int                   // while it is busy; else those that it still waits
	kept     Kept
}

// Kept is what a voter has of a schedule.
type Kept struct {
	Schedule fleet.ScheduleName
	Last     time.Time // of the newest good backup; zero if there is none
	File     string    // its path
	Size     int64
	Err      error // why there is no newer one; nil while all is well
}

// NewKeeper makes a Keeper; Run starts it.
func NewKeeper(cfg KeeperConfig) *Keeper {
	return &Keeper{cfg: cfg, writing: make(chan struct{}, atOnce), rows: map[place]*row{}}
}

// Run makes backups until ctx is done.
func (k *Keeper) Run(ctx context.Context) error {
	var wg sync.WaitGroup
	ticker := time.NewTicker(lookEvery)
	defer ticker.Stop()
	for {
		store := k.cfg.Store()
		changed, abandoned := store.WatchBackupSchedules(), store.Abandoned()
		for _, r := range k.begin(store) {
			wg.Go(func() { k.look(ctx, r) })
		}
		select {
		case <-ctx.Done():
			ended := make(chan struct{})
			go func() { wg.Wait(); close(ended) }()
			select {
			case <-ended:
			case <-time.After(endTime):
				k.cfg.Logger.Warn("a directory of backups does not answer, and is left alone")
			}
			return nil
		case <-changed:
		case <-abandoned:
		case <-ticker.C:
		}
	}
}

// begin takes the schedules that are to be looked at now. Each is looked at by
// itself: a directory that does not answer, as on a server that is gone, holds up
// no other.
func (k *Keeper) begin(store *state.Store) []*row {
	all := store.BackupSchedules()
	if _, votes := k.cfg.Key(); !votes {
		all = nil
	}
	k.mu.Lock()
	defer k.mu.Unlock()
	for at, r := range k.rows {
		r.left = !slices.ContainsFunc(all, func(s *fleet.BackupSchedule) bool { return placeOf(s) == at })
		if r.left && !r.busy {
			delete(k.rows, at)
		}
	}
	var begun []*row
	for _, s := range all {
		r := k.rows[placeOf(s)]
		if r == nil {
			r = &row{kept: Kept{Schedule: s.Name}}
			k.rows[placeOf(s)] = r
		}
		switch {
		case r.busy:
			r.looks++
		case r.looks > 0 && r.schedule.Modified == s.Modified:
			r.looks--
		default:
			r.schedule, r.busy, r.looks = s, true, 0
			begun = append(begun, r)
		}
	}
	return begun
}

// look makes a backup if one is due.
func (k *Keeper) look(ctx context.Context, r *row) {
	k.mu.Lock()
	s, before := r.schedule, r.kept
	k.mu.Unlock()
	kept, wrote, err := k.keep(ctx, s, before)
	if ctx.Err() != nil {
		err = nil // this host stops
	}
	switch {
	case err != nil && (before.Err == nil || before.Err.Error() != err.Error()):
		k.cfg.Logger.Error("scheduled backup not made", "schedule", s.Name, "err", err, "next", fleet.HintOf(err))
	case err == nil && wrote:
		k.cfg.Logger.Info("scheduled backup made", "schedule", s.Name, "file", kept.File, "size", kept.Size)
	}
	kept.Err = err
	k.mu.Lock()
	defer k.mu.Unlock()
	r.kept, r.busy, r.looks = kept, false, 0
	if err != nil && wrote {
		r.looks = pause
	}
}

// Kept is how this voter stands with each schedule, by name.
func (k *Keeper) Kept() []Kept {
	k.mu.Lock()
	defer k.mu.Unlock()
	all := make([]Kept, 0, len(k.rows))
	for _, r := range k.rows {
		if r.left {
			continue
		}
		kept := r.kept
		if r.busy && r.looks >= late {
			kept.Err = errLate{fleet.Errorf(fleet.Unavailable, "it has been at work for more than %s", late*lookEvery).
				WithHint("look whether %s answers", r.schedule.Directory)}
		}
		all = append(all, kept)
	}
	slices.SortFunc(all, func(a, b Kept) int { return cmp.Compare(a.Schedule, b.Schedule) })
	return all
}

type errLate struct{ error }

func (e errLate) Unwrap() error { return e.error }

// Warnings says what is wrong with the backups of this host.
func (k *Keeper) Warnings() (ws []fleet.Warning) {
	for _, kept := range k.Kept() {
		if kept.Err == nil {
			continue
		}
		kind, newest := warning.BackupFailed, "there is none here"
		if errors.As(kept.Err, new(errLate)) {
			kind = warning.BackupOverdue
		}
		if !kept.Last.IsZero() {
			newest = "the newest was made at " + kept.Last.UTC().Format(time.RFC3339)
		}
		ws = append(ws, kind.With(kept.Schedule, kept.Err, newest, fleet.HintOf(kept.Err)))
	}
	return ws
}

// ParseSchedule reads what an operator wants to be signed, or what he signed: the
// log holds only its form.
func ParseSchedule(s *fleet.BackupSchedule) (*schedule.Schedule, []age.Recipient, error) {
	when, err := schedule.Parse(s.Schedule, s.Timezone, signed(s))
	if err != nil {
		return nil, nil, err
	}
	to, err := ParseRecipients(strings.Join(s.Recipients, "\n"))
	return when, to, err
}

// ParseRecipients reads age public keys, one a line, to which one file can be
// encrypted.
func ParseRecipients(lines string) ([]age.Recipient, error) {
	to, err := age.ParseRecipients(strings.NewReader(lines))
	if err != nil {
		return nil, fleet.Errorf(fleet.Invalid, "a recipient is not an age public key: %w", err).
			WithHint("generate a key pair with fleet backup keygen FILE; the public key starts with age1")
	}
	if _, err := age.Encrypt(io.Discard, to...); err != nil { // only age knows which keys go together
		return nil, fleet.Errorf(fleet.Invalid, "these recipients cannot be combined: %w", err).
			WithHint("keys that start with age1pq1 cannot be mixed with other key types")
	}
	return to, nil
}

// signed is when a schedule was signed, in seconds as the names of files have them.
func signed(s *fleet.BackupSchedule) time.Time { return time.Unix(0, s.Modified).Truncate(time.Second) }

// keep looks at what there is of a schedule, makes a backup if that is due, and
// removes what is too much. wrote says whether it began to write one.
func (k *Keeper) keep(ctx context.Context, s *fleet.BackupSchedule, before Kept) (kept Kept, wrote bool, err error) {
	kept = before
	when, err := schedule.Parse(s.Schedule, s.Timezone, signed(s))
	if err == nil {
		err = raftfsm.StillMayBackUp(k.cfg.Store().View, s)
	}
	if err != nil {
		return kept, false, err
	}
	dir, err := openDirectory(k.cfg.DataDir, s.Directory)
	if err != nil {
		return kept, false, err
	}
	defer func() { err = errors.Join(err, dir.Close()) }()
	now := k.cfg.Now()
	if at := signed(s); at.After(now) && at.Sub(now) <= entry.Skew {
		now = at // clocks differ, and what is made for this schedule is newer than it
	}
	all, err := k.files(dir, s.Name, now)
	if err != nil {
		return kept, false, err
	}
	kept = Kept{Schedule: s.Name}
	if n := len(all); n > 0 && !all[n-1].at.IsZero() {
		kept = all[n-1].kept(s)
	}
	due := when.Last(now)
	if at := signed(s); at.After(due) && !at.After(now) {
		due = at
	}
	all, err = prune(dir, all, s.Keep) // who wants fewer may want their room
	if !kept.Last.Before(due) {
		return kept, false, err
	}
	_, to, err := ParseSchedule(s) // only now: checking the recipients encrypts to them
	if err != nil {
		return kept, false, err
	}
	select {
	case k.writing <- struct{}{}:
		defer func() { <-k.writing }()
	case <-time.After(late * lookEvery):
	case <-ctx.Done():
		return kept, false, ctx.Err()
	}
	made, err := k.write(ctx, dir, s, to, now)
	if err != nil {
		return kept, true, err
	}
	all = slices.DeleteFunc(all, func(f file) bool { return f.name == made.name }) // it was replaced
	_, err = prune(dir, append(all, made), s.Keep)
	return made.kept(s), true, err
}

// prune removes what counts least, until no more than keep are left.
func prune(dir *os.Root, all []file, keep int) ([]file, error) {
	for ; len(all) > keep; all = all[1:] {
		if err := dir.Remove(all[0].name); err != nil {
			return all, fmt.Errorf("remove an old backup: %w", err)
		}
	}
	return all, nil
}

// CheckDirectory says why a host with this data directory can make no backups in
// the directory of a schedule; nil if it can.
func CheckDirectory(dataDir, path string) error {
	dir, err := openDirectory(dataDir, path)
	if err != nil {
		return err
	}
	return dir.Close()
}

// openDirectory opens the directory of a schedule. It is not made: where another
// disk is to be mounted, backups would fill this one.
func openDirectory(dataDir, path string) (*os.Root, error) {
	info, err := os.Lstat(path)
	switch {
	case errors.Is(err, fs.ErrNotExist):
		return nil, fleet.Errorf(fleet.NotFound, "there is no directory %s on this host", path).
			WithHint("mount what belongs there, or make it: install -d -m 700 %s", path)
	case err != nil:
		return nil, fleet.Errorf(fleet.Invalid, "the directory of backups: %w", err)
	case info.Mode()&fs.ModeSymlink != 0:
		return nil, fleet.Errorf(fleet.Invalid, "%s is a symbolic link", path).WithHint("schedule backups into the directory itself")
	case !info.IsDir():
		return nil, fleet.Errorf(fleet.Invalid, "%s is no directory", path)
	case runtime.GOOS != "windows" && info.Mode().Perm()&0o022 != 0:
		return nil, fleet.Errorf(fleet.Invalid, "others can change what is in %s: its mode is %#o", path, info.Mode().Perm()).
			WithHint("chmod 700 %s", path)
	}
	real, err := filepath.EvalSymlinks(path)
	if err != nil {
		return nil, fleet.Errorf(fleet.Invalid, "the directory of backups: %w", err)
	}
	data, err := filepath.EvalSymlinks(dataDir)
	if err != nil {
		return nil, fmt.Errorf("the data directory: %w", err)
	}
	if in, err := filepath.Rel(data, real); err == nil && filepath.IsLocal(in) {
		return nil, fleet.Errorf(fleet.Invalid, "%s lies in the data directory of this host, and would be lost with it", path).
			WithHint("schedule backups into another directory, best on another disk")
	}
	dir, err := os.OpenRoot(path)
	if err != nil {
		return nil, fleet.Errorf(fleet.Invalid, "the directory of backups: %w", err)
	}
	if opened, err := dir.Stat("."); err != nil || !os.SameFile(info, opened) {
		return nil, errors.Join(fleet.Errorf(fleet.Conflict, "%s was replaced while it was opened", path), err, dir.Close())
	}
	return dir, nil
}

// file is a backup of a schedule and this host.
type file struct {
	name string
	at   time.Time // when it was made; zero for one that does not count
	size int64
}

func (f file) kept(s *fleet.BackupSchedule) Kept {
	return Kept{Schedule: s.Name, Last: f.at, File: filepath.Join(s.Directory, f.name), Size: f.size}
}

const (
	suffix     = ".backup"
	nameLayout = "20060102T150405Z"
)

// prefix is how the names of this host's files of a schedule begin.
func (k *Keeper) prefix(name fleet.ScheduleName) string {
	return fmt.Sprintf("%s.%s.", name, k.cfg.Self)
}

// file names a backup: by when it was made and by its size, so that one that was cut
// off is known, also by who was not there.
func (k *Keeper) file(name fleet.ScheduleName, at time.Time, size int64) file {
	return file{fmt.Sprintf("%s%s.%d%s", k.prefix(name), at.UTC().Format(nameLayout), size, suffix), at.Truncate(time.Second), size}
}

// files is what there is of a schedule, what counts least first: what is not as it
// was written or of the future, then the oldest.
func (k *Keeper) files(dir *os.Root, name fleet.ScheduleName, now time.Time) ([]file, error) {
	listed, err := fs.ReadDir(dir.FS(), ".")
	if err != nil {
		return nil, fleet.Errorf(fleet.Invalid, "the directory of backups: %w", err)
	}
	var all []file
	for _, e := range listed {
		rest, _ := strings.CutPrefix(e.Name(), k.prefix(name))
		made, rest, _ := strings.Cut(rest, ".")
		at, _ := time.Parse(nameLayout, made)
		size, _ := strconv.ParseInt(strings.TrimSuffix(rest, suffix), 10, 64)
		f := k.file(name, at, size)
		if f.name != e.Name() || !e.Type().IsRegular() {
			continue // of somebody else
		}
		info, err := e.Info()
		if errors.Is(err, fs.ErrNotExist) {
			continue
		}
		if err != nil {
			return nil, fleet.Errorf(fleet.Invalid, "the directory of backups: %w", err)
		}
		if info.Size() != f.size || at.Sub(now) > entry.Skew {
			f.at = time.Time{}
		}
		all = append(all, f)
	}
	slices.SortFunc(all, func(a, b file) int { return cmp.Or(a.at.Compare(b.at), cmp.Compare(a.name, b.name)) })
	return all, nil
}

// write writes a whole backup or none.
func (k *Keeper) write(ctx context.Context, dir *os.Root, s *fleet.BackupSchedule, to []age.Recipient, now time.Time) (made file, err error) {
	partial := "." + k.prefix(s.Name) + "partial"
	if err := dir.Remove(partial); err != nil && !errors.Is(err, fs.ErrNotExist) { // of a host that died
		return file{}, fmt.Errorf("remove a backup that was not ended: %w", err)
	}
	room := disk.New(s.Directory, 0, k.cfg.Now).Check
	if err := room(); err != nil {
		return file{}, err
	}
	f, err := dir.OpenFile(partial, os.O_WRONLY|os.O_CREATE|os.O_EXCL, 0o600)
	if err != nil {
		return file{}, fmt.Errorf("write a backup: %w", err)
	}
	defer func() {
		if err != nil {
			err = errors.Join(err, dir.Remove(partial))
		}
	}()
	out := &output{ctx: ctx, to: f, sum: sha256.New(), room: room}
	err = k.fill(ctx, out, s, to, now)
	if err == nil {
		err = f.Sync()
	}
	if err = errors.Join(err, f.Close()); err != nil {
		if errors.Is(err, syscall.ENOSPC) || errors.Is(err, syscall.EDQUOT) {
			return file{}, fleet.Errorf(fleet.Unavailable, "the disk is full: %w", err).WithHint("free some space there, or keep fewer backups")
		}
		return file{}, fmt.Errorf("write a backup: %w", err)
	}
	if err := reread(dir, partial, out.sum.Sum(nil)); err != nil {
		return file{}, err
	}
	made = k.file(s.Name, now, out.size)
	if err := dir.Rename(partial, made.name); err != nil {
		return file{}, fmt.Errorf("write a backup: %w", err)
	}
	if err := private.SyncRoot(dir); err != nil && !errors.Is(err, syscall.EINVAL) { // some file systems cannot
		return made, fmt.Errorf("write a backup: %w", err)
	}
	return made, nil
}

// fill writes what a backup holds, and verifies it on the way.
func (k *Keeper) fill(ctx context.Context, out io.Writer, s *fleet.BackupSchedule, to []age.Recipient, now time.Time) error {
	key, votes := k.cfg.Key()
	if !votes {
		return fleet.Errorf(fleet.Unavailable, "this host does not vote any more")
	}
	w, err := NewWriter(out, k.cfg.Fleet, to...)
	if err != nil {
		return err
	}
	if s.Audit {
		w.Audit = func(each func([]byte) error) error {
			head := k.cfg.Store().Audit()
			return k.cfg.Trail.ReadConfirmed(ctx, 1, head.Seq, head, func(_ uint64, line []byte) error { return each(line) })
		}
	}
	b := &Backup{Signature: identity.FileSignature{Fleet: k.cfg.Fleet, Operator: s.Operator, Key: key.Public(), Made: now.Unix()}}
	err = pipe(func(to io.Writer) error { return k.cfg.State(ctx, to) }, func(from io.Reader) (err error) {
		b.FSM, err = w.State(k.cfg.Fleet, from)
		return err
	})
	if err != nil {
		return err
	}
	if !b.Known() {
		return fleet.Errorf(fleet.Unavailable, "this host does not vote by the state that it would write")
	}
	return w.Close(key, b.Signature)
}

// output counts what is written and leaves room for the fleet itself, whose log
// may lie on the same disk.
type output struct {
	ctx  context.Context
	to   io.Writer
	sum  hash.Hash
	size int64
	room func() error
	next int64 // when size is this the room is looked at
}

const roomEvery = 1 << 20

func (o *output) Write(b []byte) (int, error) {
	if o.size >= o.next {
		if err := errors.Join(o.ctx.Err(), o.room()); err != nil {
			return 0, err
		}
		o.next = o.size + roomEvery
	}
	n, err := o.to.Write(b)
	o.sum.Write(b[:n])
	o.size += int64(n)
	return n, err
}

// reread compares a file with what was written.
func reread(dir *os.Root, name string, want []byte) error {
	f, err := dir.Open(name)
	if err != nil {
		return fmt.Errorf("read the backup again: %w", err)
	}
	sum := sha256.New()
	_, err = io.Copy(sum, f)
	if err := errors.Join(err, f.Close()); err != nil {
		return fmt.Errorf("read the backup again: %w", err)
	}
	if !bytes.Equal(sum.Sum(nil), want) {
		return fleet.Errorf(fleet.Corrupt, "the backup is not what was written: the disk or server of %s alters files", dir.Name())
	}
	return nil
}
