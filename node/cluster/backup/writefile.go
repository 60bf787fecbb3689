package backup

import (
	"bufio"
	"bytes"
	"cmp"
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
	mount, err := mountPoint(spec.Directory)
	if err != nil {
		return file{}, err
	}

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
	lacks, err := s.writeContents(ctx, out, spec, to, now)
	if err := syncAndClose(f, err); err != nil {
		return file{}, errors.Join(err, dir.Remove(partial))
	}

	made := s.file(spec.Name, now, out.size)
	sum := fleet.Digest(out.sum.Sum(nil))
	if err := verifyAndRename(dir, partial, made.name, sum); err != nil {
		return file{}, errors.Join(err, dir.Remove(partial))
	}

	// Some file systems cannot fsync a directory, and return EINVAL.
	if err := private.SyncRoot(dir); err != nil && !errors.Is(err, syscall.EINVAL) {
		return made, fmt.Errorf("write a backup: %w", err)
	}

	s.keepReceipt(spec, receipt{
		Schedule:  spec.Name,
		Directory: destinationOf(spec).directory,
		Mount:     mount,
		File:      made.name,
		SHA256:    sum.String(),
		Lacks:     lacks,
	})
	return made, nil
}

// syncAndClose finishes f, whose writing ended with err. It closes f even after a failure.
func syncAndClose(f *os.File, err error) error {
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
func verifyAndRename(dir *os.Root, partial, final string, sum fleet.Digest) error {
	if err := ReadBack(dir.Open, partial, sum); err != nil {
		return err
	}
	if err := dir.Rename(partial, final); err != nil {
		return fmt.Errorf("write a backup: %w", err)
	}
	return nil
}

// writeContents verifies the state and writes the backup's contents to out. lacks describes the
// stored files or command results that it had to leave out.
func (s *Scheduler) writeContents(ctx context.Context, out io.Writer, spec *fleet.BackupSchedule, to []age.Recipient,
	now time.Time) (lacks string, _ error) {
	key, votes := s.cfg.Key()
	if !votes {
		return "", fleet.Errorf(fleet.Unavailable, "this host is no longer a voter")
	}

	w, err := NewWriter(out, s.cfg.Fleet, to...)
	if err != nil {
		return "", err
	}
	if spec.Audit {
		w.Audit = func(each func([]byte) error) error { return s.readAuditTrail(ctx, each) }
	}
	if spec.Files {
		w.Files = s.cfg.CopyFile
	}

	// Stream the snapshot into the backup.
	b := &Backup{Signature: identity.FileSignature{Fleet: s.cfg.Fleet, Operator: spec.Operator, Key: key.Public(), Made: now.Unix()}}
	snapshot := func(to io.Writer) error { return s.cfg.State(ctx, to) }
	err = pipe(snapshot, func(from io.Reader) (err error) {
		buffered := bufio.NewReader(from)
		if _, err := buffered.Peek(1); err != nil {
			return noStateError{err}
		}
		b.FSM, err = w.State(s.cfg.Fleet, buffered)
		return err
	})
	if err != nil {
		return "", err
	}

	// A restore would reject a backup whose signer is not in its state.
	if !b.SignerKnown() {
		return "", fleet.Errorf(fleet.Unavailable, "this host is not a voter in the state being backed up")
	}

	if spec.Keys {
		if err := s.writeHostParts(w); err != nil {
			return "", err
		}
	}
	if spec.Files {
		if lacks, err = w.StoredFiles(ctx, b, s.cfg.Sets(b.State())); err != nil {
			return "", err
		}
	}
	return cmp.Or(lacks, b.ResultsProblem()), w.Close(key, b.Signature)
}

// noStateError means that the snapshot did not even start, as during a partition. Such an attempt
// costs nothing, so it is repeated at every check.
type noStateError struct{ error }

func (e noStateError) Unwrap() error { return e.error }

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
