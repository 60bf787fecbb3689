package backup

import (
	"bytes"
	"context"
	"crypto/sha256"
	"errors"
	"fmt"
	"hash"
	"io"
	"io/fs"
	"maps"
	"os"
	"slices"
	"syscall"
	"time"

	"filippo.io/age"

	"fleet/node/fleet"
	"fleet/node/identity"
	"fleet/node/lib/errno"
	"fleet/node/lib/private"
	"fleet/node/system/disk"
)

// This file writes one scheduled backup on a voter. The Scheduler treats every file with a backup's
// name as a good one and deletes older files for it, so a file gets that name only when it is verified.

// write creates a backup atomically. It fills a temporary file, reads it back, and renames it.
// On failure, it removes the temporary file.
func (s *Scheduler) write(ctx context.Context, dir *os.Root, spec *fleet.BackupSchedule, to []age.Recipient,
	now time.Time) (file, error) {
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

	out := &output{ctx: ctx, to: f, sum: sha256.New(), checkSpace: checkSpace}
	if err := s.fillAndClose(ctx, f, out, spec, to, now); err != nil {
		return file{}, errors.Join(err, dir.Remove(partial))
	}

	made := s.file(spec.Name, now, out.size)
	if err := verifyAndRename(dir, partial, made.name, out.sum.Sum(nil)); err != nil {
		return file{}, errors.Join(err, dir.Remove(partial))
	}

	// Some file systems cannot fsync a directory, and return EINVAL.
	if err := private.SyncRoot(dir); err != nil && !errors.Is(err, syscall.EINVAL) {
		return made, fmt.Errorf("write a backup: %w", err)
	}
	return made, nil
}

// fillAndClose writes a backup to out, which wraps f, and syncs f. It closes f even after a failure.
func (s *Scheduler) fillAndClose(ctx context.Context, f *os.File, out io.Writer, spec *fleet.BackupSchedule,
	to []age.Recipient, now time.Time) error {
	err := s.writeContents(ctx, out, spec, to, now)
	if err == nil {
		err = f.Sync()
	}
	err = errors.Join(err, f.Close())

	if errno.Is(err, syscall.ENOSPC, syscall.EDQUOT) {
		return fleet.Errorf(fleet.Unavailable, "the disk is full: %w", err).
			WithHint("free space on the backup disk, or keep fewer backups")
	}
	if err != nil {
		return fmt.Errorf("write a backup: %w", err)
	}
	return nil
}

// verifyAndRename gives the file partial its final name, if its content has the given SHA-256 sum.
func verifyAndRename(dir *os.Root, partial, final string, sum []byte) error {
	if err := verifyWrittenFile(dir, partial, sum); err != nil {
		return err
	}
	if err := dir.Rename(partial, final); err != nil {
		return fmt.Errorf("write a backup: %w", err)
	}
	return nil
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
		w.Audit = func(each func([]byte) error) error { return s.readAuditTrail(ctx, each) }
	}

	// Stream the snapshot into the backup. b is needed only for the signature and the check below.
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

// readAuditTrail calls each for the lines of the audit trail, up to the current one.
func (s *Scheduler) readAuditTrail(ctx context.Context, each func(line []byte) error) error {
	const firstLine = 1
	head := s.cfg.Store().Audit()
	return s.cfg.Trail.ReadConfirmed(ctx, firstLine, head.Seq, head, func(_ uint64, line []byte) error { return each(line) })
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
