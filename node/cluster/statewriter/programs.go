package statewriter

import (
	"context"
	"errors"
	"fmt"
	"io"
	"slices"
	"sync"
	"time"

	"fleet/node/fleet"
	"fleet/node/protocol/upgradeorder"
)

// maxPrograms is how many recently uploaded binaries a host pins. Older ones can be evicted
// like any other blob. One upgrade can have a binary for each platform, and needs them all until it ends.
const maxPrograms = upgradeorder.MaxPrograms

// programCopies is how many voters store an uploaded binary.
const programCopies = 2

// copyGrace plus fleet.BinaryTime is the timeout for copying a binary to another voter.
const copyGrace = 45 * time.Second

const noRoomHint = "free disk space or raise disk-budget on the voters; restarting a voter's agent releases earlier uploads"

// programs tracks the binaries uploaded to this host, oldest first.
type programs struct {
	mu     sync.Mutex // guards pinned
	pinned []fleet.Digest
}

// HasProgram reports whether this host stores a binary.
func (w *Writer) HasProgram(d fleet.Digest) bool { return w.cfg.Blobs.Has(d) }

// KeepProgram stores an uploaded binary if it matches d and size, and replicates it until two
// voters have it, or all if there are fewer.
func (w *Writer) KeepProgram(ctx context.Context, d fleet.Digest, size int64, body io.Reader) (copies int, err error) {
	if err := w.storeProgram(d, size, body); err != nil {
		return 0, err
	}

	return w.replicateProgram(ctx, d, size)
}

// replicateProgram copies a stored binary to other voters until enough have it, and returns how
// many do. If all the others reject its size, it also removes this host's copy.
func (w *Writer) replicateProgram(ctx context.Context, d fleet.Digest, size int64) (copies int, _ error) {
	voters, err := w.currentVoters()
	if err != nil {
		return 0, err
	}
	required := min(programCopies, len(voters))
	if slices.Contains(voters, w.cfg.Self) {
		copies++
	}

	var failures []error
	rejected := 0
	for _, v := range voters {
		if copies >= required {
			break
		}
		if v == w.cfg.Self {
			continue
		}

		copyCtx, cancel := context.WithTimeout(ctx, copyGrace+fleet.BinaryTime(size))
		err := w.cfg.Spread(copyCtx, v, d)
		cancel()
		if err != nil {
			if fleet.KindOf(err) == fleet.TooLarge {
				rejected++
			}
			failures = append(failures, fmt.Errorf("%s: %w", w.cfg.FSM.Store().NodeName(v), err))
			continue
		}
		copies++
	}
	if copies >= required {
		return copies, nil
	}

	if rejected == len(failures) {
		// Retrying cannot help. A copy left here would make the next attempt skip the upload.
		failures = append(failures, w.removeProgram(d))
		return 0, fleet.Errorf(fleet.TooLarge, "no second voter can store the binary: %w", errors.Join(failures...)).
			WithHint(noRoomHint)
	}
	return copies, fleet.Errorf(fleet.Unavailable, "the binary is stored on %d voters, but %d are required: %w",
		copies, required, errors.Join(failures...))
}

// storeProgram stores an upload. It drains the body even if the binary is already stored,
// because the client keeps sending.
func (w *Writer) storeProgram(d fleet.Digest, size int64, body io.Reader) error {
	if w.cfg.Blobs.Has(d) {
		w.pinProgram(d)
		_, err := io.Copy(io.Discard, body)
		return uploadError(err)
	}

	// Check this before any output is evicted to make room.
	if !w.cfg.Blobs.Fits(size, false) {
		self := w.cfg.FSM.Store().NodeName(w.cfg.Self)
		return fleet.Errorf(fleet.TooLarge, "voter %s has no room for a binary of %d bytes", self, size).WithHint(noRoomHint)
	}

	file, err := w.cfg.Blobs.Create(size)
	if err != nil {
		return err
	}
	n, err := io.Copy(file, body)
	if err != nil {
		return errors.Join(uploadError(err), file.Abort())
	}
	if n != size || file.Digest() != d {
		err := fleet.Errorf(fleet.Invalid, "the uploaded binary is %s (%d bytes), expected %s (%d bytes)", file.Digest(), n, d, size)
		return errors.Join(err, file.Abort())
	}

	if _, err := file.Commit(); err != nil {
		return err
	}
	w.pinProgram(d)
	return nil
}

func uploadError(err error) error {
	if err != nil {
		return fleet.Errorf(fleet.Unknown, "incomplete upload of the binary: %w", err)
	}
	return nil
}

func (w *Writer) removeProgram(d fleet.Digest) error {
	p := &w.programs
	p.mu.Lock()
	defer p.mu.Unlock()
	p.pinned = slices.DeleteFunc(p.pinned, func(pinned fleet.Digest) bool { return pinned == d })
	return w.cfg.Blobs.Remove(d)
}

// pinProgram protects a binary from eviction until maxPrograms newer ones are uploaded.
func (w *Writer) pinProgram(d fleet.Digest) {
	p := &w.programs
	p.mu.Lock()
	defer p.mu.Unlock()

	if i := slices.Index(p.pinned, d); i >= 0 {
		// It is already pinned, and now counts as the newest.
		p.pinned = append(slices.Delete(p.pinned, i, i+1), d)
		return
	}

	if !w.cfg.Blobs.Pin(d) {
		return // just evicted; it is uploaded again when found missing
	}
	p.pinned = append(p.pinned, d)
	if len(p.pinned) > maxPrograms {
		w.cfg.Blobs.Unpin(p.pinned[0])
		p.pinned = slices.Delete(p.pinned, 0, 1)
	}
}
