package recordings

// A voter keeps each session's recording in one file, as a series of numbered, encrypted chunks.
// Numbers can be missing, because the host may have sent those chunks to other voters. This file
// appends chunks within the disk budget, and repairs a file after a crash.

import (
	"errors"
	"fmt"
	"io/fs"
	"os"
	"path/filepath"

	"fleet/node/fleet"
	"fleet/node/lib/wire"
	"fleet/node/peer/rpc"
	"fleet/node/protocol/sessioncast"
)

func (k *Store) path(id fleet.CommandID) (string, error) {
	id, err := fleet.ParseCommandID(string(id))
	return filepath.Join(k.dir(), string(id)), err
}

// appendChunk adds a chunk to a session's file, unless it is already stored.
func (k *Store) appendChunk(req *rpc.RecordRequest) error {
	path, err := k.path(req.Command)
	if err != nil {
		return err
	}

	k.mu.Lock()
	defer k.mu.Unlock()
	have, known := k.last[req.Command]
	if !known {
		if have, err = recoverChunkCount(path); err != nil {
			return err
		}
	}
	if req.N < have {
		return nil // duplicate
	}

	used := k.Used()
	fits := used+int64(len(req.Sealed)) <= k.host.Disk().Half(used)
	if !fits && !k.isCleanup(req.Command, path) {
		return fleet.Errorf(fleet.Unavailable, "%s has no disk space for recordings", k.host.Name()).WithHint(roomHint)
	}

	if err := k.writeChunk(path, req); err != nil {
		return err
	}
	k.last[req.Command] = req.N + 1
	k.used.Add(int64(len(req.Sealed)) + sessioncast.FrameHead)
	return nil
}

// cleanupLength is the size at which the recording of a cleanup session must fit the budget again.
const cleanupLength = 1 << 20

// isCleanup reports whether a session's recording, which is at path, may exceed the budget. If the
// only voter's disk is full, an operator needs a session on that voter to free it, and no other voter
// can store the recording. Such a session may therefore use the last of the free space.
func (k *Store) isCleanup(session fleet.CommandID, path string) bool {
	diskFull := k.host.Disk().Check() != nil
	if !diskFull || len(k.host.OtherVoters()) > 0 {
		return false
	}
	if _, err := k.sessionOf(k.host.ID(), session); err != nil {
		return false // it is on another host
	}

	info, err := os.Stat(path)
	if err != nil {
		return errors.Is(err, os.ErrNotExist)
	}
	return info.Size() < cleanupLength
}

// writeChunk appends a chunk to the file at path. The caller holds mu.
func (k *Store) writeChunk(path string, req *rpc.RecordRequest) error {
	if err := os.MkdirAll(k.dir(), 0o700); err != nil {
		return fmt.Errorf("store the recording: %w", err)
	}
	f, err := os.OpenFile(path, os.O_CREATE|os.O_APPEND|os.O_WRONLY, 0o600)
	if err != nil {
		return fmt.Errorf("store the recording: %w", err)
	}

	info, err := f.Stat()
	if err != nil {
		return fmt.Errorf("store the recording: %w", errors.Join(err, f.Close()))
	}
	if info.Size()+int64(len(req.Sealed)) > maxLength {
		return errors.Join(fleet.Errorf(fleet.TooLarge, "the recording is over %d MiB", maxLength>>20), f.Close())
	}

	if err := wire.WriteFrame(f, sessioncast.Frame(req.N, req.Sealed)); err != nil {
		truncateErr := f.Truncate(info.Size()) // a partial chunk would hide all later ones
		return fmt.Errorf("store the recording: %w", errors.Join(err, truncateErr, f.Close()))
	}
	if err := f.Close(); err != nil {
		return fmt.Errorf("store the recording: %w", err)
	}
	return nil
}

// recoverChunkCount returns the next chunk number for a file, and truncates a partial chunk left by a
// power failure.
func recoverChunkCount(path string) (uint32, error) {
	f, err := os.OpenFile(path, os.O_RDWR, 0)
	if errors.Is(err, fs.ErrNotExist) {
		return 0, nil
	}
	if err != nil {
		return 0, fmt.Errorf("read the recording: %w", err)
	}
	defer f.Close() //nolint:errcheck // a lost truncation is repeated

	var have uint32
	var whole int64 // the length of the complete chunks
	for {
		n, sealed, err := sessioncast.ReadFrame(f)
		if _, ioFailed := errors.AsType[*fs.PathError](err); ioFailed { // the rest may be intact
			return 0, fmt.Errorf("read the recording: %w", err)
		}
		if err != nil {
			return have, f.Truncate(whole) // usually a no-op
		}
		have = n + 1
		whole += sessioncast.FrameHead + int64(len(sealed))
	}
}

func (k *Store) open(id fleet.CommandID) (*os.File, error) {
	path, err := k.path(id)
	if err != nil {
		return nil, err
	}
	f, err := os.Open(path)
	if errors.Is(err, fs.ErrNotExist) {
		return nil, fleet.Errorf(fleet.NotFound, "session %s has no recording", id)
	}
	return f, err
}
