package backup

// This file decrypts and verifies a backup. The plaintext has a header, named parts that are cut into
// frames, and a signature over all preceding bytes. backup.go defines the format.

import (
	"bufio"
	"bytes"
	"cmp"
	"crypto/sha256"
	"encoding/binary"
	"errors"
	"fmt"
	"hash"
	"io"

	"filippo.io/age"

	"fleet/node/fleet"
	"fleet/node/identity"
	"fleet/raftfsm"
)

// Read decrypts a backup with any matching identity, and verifies that it is complete, that
// its embedded key signed it, and that the state belongs to the fleet it names. The error kind
// is Denied if no identity matches, Corrupt for a corrupt file, and Invalid for a backup from
// a newer release.
func Read(from io.Reader, identities ...age.Identity) (*Backup, error) {
	return read(from, extraction{}, identities)
}

// An extraction receives the contents that are too large for memory. Without a receiver, they are
// only verified.
type extraction struct {
	audit io.Writer
	files FileSaver
}

// readAgain reads the backup's file a second time, to extract something from it.
func (b *Backup) readAgain(file io.Reader, to extraction, identities []age.Identity) error {
	again, err := read(file, to, identities)
	if err == nil && again.Signature.Digest != b.Signature.Digest {
		return fleet.Errorf(fleet.Corrupt, "the backup file has changed while it was read")
	}
	return err
}

func read(from io.Reader, to extraction, identities []age.Identity) (*Backup, error) {
	plain, err := age.Decrypt(from, identities...)
	if err != nil {
		if _, ok := errors.AsType[*age.NoIdentityMatchError](err); ok {
			return nil, fleet.Errorf(fleet.Denied, "cannot decrypt the backup with this key or passphrase")
		}
		return nil, fleet.Errorf(fleet.Corrupt, "not a fleet backup: %w", err)
	}

	b, err := readPlain(plain, to)
	var newer *raftfsm.NewerError
	switch {
	case errors.As(err, &newer):
		return nil, fleet.Errorf(fleet.Invalid, "the backup was created by a newer release: %w", newer).WithHint(upgradeHint)
	case err != nil:
		return nil, fleet.Errorf(fleet.Corrupt, "the backup is corrupt: %w", err)
	}
	return b, nil
}

const upgradeHint = "upgrade fleet on this machine, then try again"

// readPlain parses the decrypted stream.
func readPlain(from io.Reader, to extraction) (*Backup, error) {
	r := &reader{r: bufio.NewReaderSize(from, 1<<16), sum: sha256.New()}
	return r.read(to)
}

// A reader reads the plaintext, and hashes it for the signature.
type reader struct {
	r    io.Reader
	sum  hash.Hash
	size int64
}

// take reads exactly n bytes, without hashing them. It returns io.ErrUnexpectedEOF if fewer are left.
func (r *reader) take(n int) ([]byte, error) {
	var b bytes.Buffer // grows with the actual data, since n is untrusted
	if _, err := io.CopyN(&b, r.r, int64(n)); err != nil {
		if errors.Is(err, io.EOF) {
			err = io.ErrUnexpectedEOF
		}
		return nil, err
	}
	return b.Bytes(), nil
}

func (r *reader) addToSum(b []byte) {
	r.sum.Write(b)
	r.size += int64(len(b))
}

// readFrame reads one frame, and adds it to the hash.
func (r *reader) readFrame() (kind byte, body []byte, err error) {
	head, err := r.take(frameHeaderLen)
	if err != nil {
		return 0, nil, err
	}

	kind = head[0]
	n := binary.BigEndian.Uint32(head[1:])
	if n > maxData {
		return 0, nil, fmt.Errorf("a frame of %d bytes exceeds the limit of %d", n, maxData)
	}

	body, err = r.take(int(n))
	if err != nil {
		return 0, nil, err
	}
	r.addToSum(head)
	r.addToSum(body)
	return kind, body, nil
}

// readHeader reads the start of the plaintext, and returns the fleet that it names.
func (r *reader) readHeader() (fleet.ID, error) {
	head, err := r.take(len(magic) + 1 + fleetLen)
	if err != nil {
		return "", err
	}
	r.addToSum(head)
	if string(head[:len(magic)]) != magic {
		return "", errors.New("invalid header")
	}

	switch v := head[len(magic)]; {
	case v > version:
		detail := fmt.Sprintf("it has version %d, this release supports version %d", v, version)
		return "", fleet.Errorf(fleet.Invalid, "%w", &raftfsm.NewerError{Detail: detail})
	case v < baseVersion:
		return "", fmt.Errorf("invalid version %d", v)
	}
	return fleet.ParseID(string(head[len(magic)+1:]))
}

// read parses the whole backup.
func (r *reader) read(to extraction) (_ *Backup, err error) {
	id, err := r.readHeader()
	if err != nil {
		return nil, err
	}

	b := &Backup{Parts: map[string][]byte{}, files: map[fleet.Digest]bool{}}
	parts := &partReceiver{fleet: id, backup: b, audit: cmp.Or(to.audit, io.Discard)}
	defer func() {
		// The state is restored in a goroutine, which must not outlive this call.
		if parts.state != nil {
			parts.state.stop(err)
		}
	}()

	for {
		// If the next frame is the signature, it covers the bytes up to here.
		signed := fleet.Digest(r.sum.Sum(nil))
		size := r.size
		kind, body, err := r.readFrame()
		if err != nil {
			return nil, err
		}

		switch kind {
		case framePart:
			if err := parts.begin(string(body)); err != nil {
				return nil, err
			}
		case frameData:
			if err := parts.add(body); err != nil {
				return nil, err
			}
		case frameFile:
			parts.current = "" // the part cannot continue after the file
			if err := r.readStoredFile(b, body, to.files); err != nil {
				return nil, err
			}
		case frameSignature:
			if err := parts.finish(); err != nil {
				return nil, err
			}
			if err := r.expectEnd(); err != nil {
				return nil, err
			}
			return b, b.verify(body, signed, size)
		default:
			return nil, fmt.Errorf("unknown frame type %d", kind)
		}
	}
}

// expectEnd fails if any data is left. The signature covers only the bytes before it, so nothing
// may follow it.
func (r *reader) expectEnd() error {
	_, err := r.take(1)
	if errors.Is(err, io.ErrUnexpectedEOF) {
		return nil
	}
	return errors.Join(errors.New("trailing data"), err)
}

// verify checks the signature, and that it names the same fleet as the state. It then sets b.Signature.
func (b *Backup) verify(signature []byte, signed fleet.Digest, size int64) error {
	s, err := identity.ParseBackupSignature(signature)
	if err != nil {
		return err
	}
	if s.Digest != signed || s.Size != size {
		return fleet.Errorf(fleet.Corrupt, "the backup does not match the signature of %s", s.Operator)
	}
	if id := b.State().Fleet().ID; s.Fleet != id {
		return fleet.Errorf(fleet.Corrupt, "the backup is signed for fleet %s but contains the state of %s", s.Fleet, id)
	}
	b.Signature = s
	return nil
}
