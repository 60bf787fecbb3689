package backup

// This file writes a backup. Inside the encryption, a backup has a header, named parts that are cut
// into frames, and a signature over all preceding bytes. backup.go defines the format.

import (
	"bufio"
	"crypto/sha256"
	"encoding/binary"
	"errors"
	"fmt"
	"hash"
	"io"

	"filippo.io/age"

	"fleet/node/fleet"
	"fleet/node/identity"
	"fleet/node/lib/bounded"
	"fleet/raftfsm"
)

// Writer writes a backup.
type Writer struct {
	Audit AuditSource // if set, State adds the audit trail
	Files FileSource  // required by StoredFiles

	encryptor io.WriteCloser // the age encryptor
	out       *bufio.Writer
	header    []byte // written with the first frame
	sum       hash.Hash
	size      int64
	parts     int
	files     map[fleet.Digest]bool // the stored files that were written intact
}

// NewWriter starts a backup of a fleet, encrypted to the recipients.
func NewWriter(to io.Writer, id fleet.ID, recipients ...age.Recipient) (*Writer, error) {
	encryptor, err := age.Encrypt(to, recipients...)
	if err != nil {
		return nil, fmt.Errorf("encrypt the backup: %w", err)
	}
	return newWriter(encryptor, id), nil
}

// newWriter returns a Writer that writes the plaintext to encryptor.
func newWriter(encryptor io.WriteCloser, id fleet.ID) *Writer {
	header := append([]byte(magic), version)
	header = append(header, id...)
	return &Writer{
		encryptor: encryptor,
		out:       bufio.NewWriterSize(encryptor, 1<<16),
		header:    header,
		sum:       sha256.New(),
		files:     map[fleet.Digest]bool{},
	}
}

func (w *Writer) write(b []byte) error {
	w.sum.Write(b)
	w.size += int64(len(b))
	_, err := w.out.Write(b)
	return err
}

// writeFrame writes one frame. The first call also writes the file's header.
func (w *Writer) writeFrame(kind byte, body []byte) error {
	head := append(w.header, kind)
	head = binary.BigEndian.AppendUint32(head, uint32(len(body)))
	w.header = nil
	if err := w.write(head); err != nil {
		return err
	}
	return w.write(body)
}

// State writes a snapshot as the first part, and returns the state. It verifies the whole
// snapshot first, and so rejects the state of a fleet that is newer than this client.
func (w *Writer) State(id fleet.ID, from io.Reader) (*raftfsm.FSM, error) {
	if w.parts != 0 {
		return nil, errors.New("the state must be the first part of a backup")
	}

	st := readState(id)
	err := st.consume(from)
	st.stop(err)
	if newer, ok := errors.AsType[*raftfsm.NewerError](err); ok {
		return nil, fleet.Errorf(fleet.Conflict, "the fleet runs a newer release than this client: %w", newer).WithHint(upgradeHint)
	}
	if err != nil {
		return nil, err
	}

	writePart := func(verified io.Reader) error { return w.part(StatePart, verified) }
	if err := pipe(st.fsm.WriteState, writePart); err != nil {
		return st.fsm, err
	}
	if w.Audit == nil {
		return st.fsm, nil
	}
	return st.fsm, w.writeAudit()
}

// Part writes an additional part with the contents of from.
func (w *Writer) Part(name string, from io.Reader) error {
	nameAllowed := validPartName(name) && name != StatePart
	stateWritten := w.parts > 0
	if !nameAllowed || !stateWritten || w.parts == maxParts {
		return fmt.Errorf("a backup cannot have the part %q here", name)
	}

	// Read rejects a backup with a larger part.
	if err := w.part(name, bounded.Reader(from, maxSmall)); err != nil {
		return fmt.Errorf("part %s: %w", name, err)
	}
	return nil
}

func (w *Writer) part(name string, from io.Reader) error {
	w.parts++
	if err := w.writeFrame(framePart, []byte(name)); err != nil {
		return err
	}

	buf := make([]byte, 64<<10)
	for {
		n, err := io.ReadFull(from, buf)
		if n > 0 {
			if err := w.writeFrame(frameData, buf[:n]); err != nil {
				return err
			}
		}
		switch {
		case err == io.EOF || err == io.ErrUnexpectedEOF: // compare with ==, because errors from a broken source are wrapped
			return nil
		case err != nil:
			return err
		}
	}
}

// Close signs and finishes the backup. The caller sets the fleet, operator and time in s;
// Close fills in the rest.
func (w *Writer) Close(key identity.PrivateKey, s identity.FileSignature) error {
	s.Digest = fleet.Digest(w.sum.Sum(nil))
	s.Size = w.size
	signature, err := identity.SignBackup(key, s)
	if err != nil {
		return err
	}

	writeErr := w.writeFrame(frameSignature, signature)
	flushErr := w.out.Flush()
	closeErr := w.encryptor.Close()
	return errors.Join(writeErr, flushErr, closeErr)
}
