// Package backup reads and writes backups of a fleet's committed state.
//
// A backup is encrypted with age, to public keys or a passphrase. Its plaintext ends with a
// signature over everything before it, made by an operator or, for a scheduled backup, by a
// voter (see Scheduler). Write access to the backup location is therefore not enough to forge
// one.
//
// A backup consists of parts: the state as a raftfsm snapshot and, on request, the keys of one
// quorum member. Read verifies everything before returning any of it, including all operator
// and root key signatures. For what those cannot prove, see raftfsm.Unproven and
// Backup.SignerProblem.
//
// A backup does not contain the root key, operator keys or bulk data (command output), which
// is content-addressed and stays on the hosts.
//
// A client that is older than the fleet receives and stores the state in an envelope
// (raftfsm.FSM.Unwrap). Only then is the whole state held as bytes; otherwise it streams.
package backup

import (
	"bufio"
	"bytes"
	"crypto/sha256"
	"encoding/binary"
	"errors"
	"fmt"
	"hash"
	"io"
	"slices"

	"filippo.io/age"

	"fleet/node/fleet"
	"fleet/node/identity"
	"fleet/node/lib/lazyregexp"
	"fleet/raftfsm"
	"fleet/raftfsm/entry"
	"fleet/raftfsm/state"
)

// The plaintext is an 8-byte magic, a 1-byte version and the fleet ID, followed by frames {1
// byte kind, u32 length, body}. A part is a name frame followed by data frames. The final
// frame is the signature over all preceding bytes (identity.FileSignature).
const (
	magic    = "FLEETBAK"
	fleetLen = 32 // characters of a fleet's ID

	// All format versions have the same layout. Version 2 marks a state at entry.RoleLevel or
	// later, so that older releases report the backup as too new instead of corrupt. Version 3
	// adds auditPart.
	baseVersion = 1
	roleVersion = 2
	version     = 3

	framePart      = 1
	frameData      = 2
	frameSignature = 3

	maxData = 1 << 20
	maxName = 64

	// maxParts and maxSmall limit the memory that a reader uses for parts other than the state.
	maxParts = 32 // the state included
	maxSmall = 64 << 10
)

// StatePart is the name of the mandatory first part.
const StatePart = "state"

var partName = lazyregexp.New(`^[a-z][a-z0-9./-]*$`)

// Writer writes a backup.
type Writer struct {
	Audit AuditSource // if set, State adds the audit trail

	encryptor io.WriteCloser // the age encryptor
	out       *bufio.Writer
	header    []byte // written with the first frame
	sum       hash.Hash
	size      int64
	parts     int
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
	header := append(append([]byte(magic), baseVersion), id...)
	return &Writer{encryptor: encryptor, out: bufio.NewWriterSize(encryptor, 1<<16), header: header, sum: sha256.New()}
}

func (w *Writer) write(b []byte) error {
	w.sum.Write(b)
	w.size += int64(len(b))
	_, err := w.out.Write(b)
	return err
}

func (w *Writer) frame(kind byte, body []byte) error {
	head := binary.BigEndian.AppendUint32(append(w.header, kind), uint32(len(body)))
	w.header = nil
	if err := w.write(head); err != nil {
		return err
	}
	return w.write(body)
}

// State writes a snapshot as the first part, and returns the state. It verifies the whole
// snapshot first, because the header depends on its feature level.
func (w *Writer) State(id fleet.ID, from io.Reader) (*raftfsm.FSM, error) {
	if w.parts != 0 {
		return nil, errors.New("the state must be the first part of a backup")
	}
	st := readState(id)
	_, err := io.Copy(st, from)
	if err == nil {
		err = st.end()
	}
	st.stop(err)
	if newer, ok := errors.AsType[*raftfsm.NewerError](err); ok {
		err = fleet.Errorf(fleet.Conflict, "the fleet runs a newer release than this client: %w", newer).WithHint(upgradeHint)
	}
	if err != nil {
		return nil, err
	}
	if w.Audit != nil {
		w.header[len(magic)] = version
	} else if st.fsm.Store().Features() >= entry.RoleLevel {
		w.header[len(magic)] = roleVersion
	}
	err = pipe(st.fsm.WriteState, func(verified io.Reader) error { return w.part(StatePart, verified) })
	if err == nil && w.Audit != nil {
		err = w.writeAudit()
	}
	return st.fsm, err
}

// Part writes an additional part with the contents of from.
func (w *Writer) Part(name string, from io.Reader) error {
	if len(name) > maxName || !partName.MatchString(name) || name == StatePart || w.parts == 0 || w.parts == maxParts {
		return fmt.Errorf("a backup cannot have the part %q here", name)
	}
	return w.part(name, from)
}

func (w *Writer) part(name string, from io.Reader) error {
	w.parts++
	if err := w.frame(framePart, []byte(name)); err != nil {
		return err
	}
	buf := make([]byte, 64<<10)
	for {
		n, err := io.ReadFull(from, buf)
		if n > 0 {
			if err := w.frame(frameData, buf[:n]); err != nil {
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
	s.Digest, s.Size = fleet.Digest(w.sum.Sum(nil)), w.size
	signature, err := identity.SignBackup(key, s)
	if err != nil {
		return err
	}
	return errors.Join(w.frame(frameSignature, signature), w.out.Flush(), w.encryptor.Close())
}

// Backup is a decrypted and verified backup.
type Backup struct {
	Signature identity.FileSignature
	FSM       *raftfsm.FSM      // the restored state machine
	Parts     map[string][]byte // excludes the state and the audit trail
	HasAudit  bool
}

// State returns the state in the backup.
func (b *Backup) State() *state.Store { return b.FSM.Store() }

// SignedByOperator reports whether the signing key belongs to an operator in the backed-up state.
func (b *Backup) SignedByOperator() bool {
	o, err := b.State().Principal(b.Signature.Operator, b.Signature.Key.ID())
	return err == nil && slices.Contains(o.Keys, b.Signature.Key)
}

// Voter returns the voter that signed a scheduled backup on behalf of the schedule's operator,
// or "" for other backups.
func (b *Backup) Voter() fleet.NodeID {
	for _, v := range b.State().Trust().Voters {
		if v.Key == b.Signature.Key {
			return v.Node
		}
	}
	return ""
}

// SignerKnown reports whether the signer is an operator or voter in the backed-up state.
func (b *Backup) SignerKnown() bool { return b.SignedByOperator() || b.Voter() != "" }

// Read decrypts a backup with any matching identity, and verifies that it is complete, that
// its embedded key signed it, and that the state belongs to the fleet it names. The error kind
// is Denied if no identity matches, Corrupt for a corrupt file, and Invalid for a backup from
// a newer release.
func Read(from io.Reader, identities ...age.Identity) (*Backup, error) {
	return read(from, io.Discard, identities)
}

func read(from io.Reader, audit io.Writer, identities []age.Identity) (*Backup, error) {
	plain, err := age.Decrypt(from, identities...)
	if err != nil {
		if _, ok := errors.AsType[*age.NoIdentityMatchError](err); ok {
			return nil, fleet.Errorf(fleet.Denied, "cannot decrypt the backup with this key or passphrase")
		}
		return nil, fleet.Errorf(fleet.Corrupt, "not a fleet backup: %w", err)
	}
	b, err := readPlain(plain, audit)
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
func readPlain(from io.Reader, audit io.Writer) (*Backup, error) {
	return (&reader{r: bufio.NewReaderSize(from, 1<<16), sum: sha256.New()}).read(audit)
}

type reader struct {
	r    io.Reader
	sum  hash.Hash
	size int64
}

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

// frame reads one frame. signed and size describe all preceding bytes, for checking a signature frame.
func (r *reader) frame() (kind byte, body []byte, signed fleet.Digest, size int64, err error) {
	signed, size = fleet.Digest(r.sum.Sum(nil)), r.size
	head, err := r.take(5)
	if err != nil {
		return 0, nil, signed, 0, err
	}
	n := binary.BigEndian.Uint32(head[1:])
	if n > maxData {
		return 0, nil, signed, 0, fmt.Errorf("a frame of %d bytes exceeds the limit of %d", n, maxData)
	}
	if body, err = r.take(int(n)); err != nil {
		return 0, nil, signed, 0, err
	}
	r.addToSum(head)
	r.addToSum(body)
	return head[0], body, signed, size, nil
}

// read parses the whole backup, streaming the state to a stateReader.
func (r *reader) read(audit io.Writer) (_ *Backup, err error) {
	head, err := r.take(len(magic) + 1 + fleetLen)
	if err != nil {
		return nil, err
	}
	if string(head[:len(magic)]) != magic {
		return nil, errors.New("invalid header")
	}
	if v := head[len(magic)]; v > version {
		return nil, fleet.Errorf(fleet.Invalid, "%w", &raftfsm.NewerError{Detail: fmt.Sprintf("it has version %d, this release supports version %d", v, version)})
	} else if v < baseVersion {
		return nil, fmt.Errorf("invalid version %d", v)
	}
	id, err := fleet.ParseID(string(head[len(magic)+1:]))
	if err != nil {
		return nil, err
	}
	r.addToSum(head)
	b := &Backup{Parts: map[string][]byte{}}
	var st *stateReader
	defer func() {
		if st != nil {
			st.stop(err)
		}
	}()
	part := ""
	for {
		kind, body, signed, size, err := r.frame()
		if err != nil {
			return nil, err
		}
		switch kind {
		case framePart:
			part = string(body)
			if _, twice := b.Parts[part]; twice || len(part) > maxName || !partName.MatchString(part) || (st == nil) != (part == StatePart) || len(b.Parts) == maxParts-1 {
				return nil, fmt.Errorf("unexpected part %.70q", part)
			}
			switch part {
			case StatePart:
				st = readState(id)
			case auditPart:
				b.HasAudit = true
			default:
				b.Parts[part] = []byte{}
			}
		case frameData:
			switch {
			case part == "":
				return nil, errors.New("data before the first part")
			case part == StatePart:
				if _, err := st.Write(body); err != nil {
					return nil, err
				}
			case part == auditPart:
				if _, err := audit.Write(body); err != nil {
					return nil, err
				}
			case len(b.Parts[part])+len(body) > maxSmall:
				return nil, fmt.Errorf("part %s exceeds %d bytes", part, maxSmall)
			default:
				b.Parts[part] = append(b.Parts[part], body...)
			}
		case frameSignature:
			if st == nil {
				return nil, errors.New("the state is missing")
			}
			if err := st.end(); err != nil {
				return nil, err
			}
			if b.FSM, err = st.fsm.Unwrap(); err != nil {
				return nil, err
			}
			if _, err := r.take(1); !errors.Is(err, io.ErrUnexpectedEOF) {
				return nil, errors.Join(errors.New("trailing data"), err)
			}
			return b, b.verify(body, signed, size)
		default:
			return nil, fmt.Errorf("unknown frame type %d", kind)
		}
	}
}

// verify checks the signature, and that it names the same fleet as the state.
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

// stateReader restores and verifies a snapshot as it is written.
type stateReader struct {
	fsm  *raftfsm.FSM
	to   *io.PipeWriter
	done chan error // receives the result of Restore
}

func readState(id fleet.ID) *stateReader {
	from, to := io.Pipe()
	s := &stateReader{fsm: raftfsm.New(id), to: to, done: make(chan error, 1)}
	go func() {
		err := s.fsm.Restore(io.NopCloser(from)) // Restore would close the pipe without the error
		from.CloseWithError(err)                 // fails further writes with err
		s.done <- err
	}()
	return s
}

func (s *stateReader) Write(b []byte) (int, error) { return s.to.Write(b) }

// end signals the end of the snapshot and waits for the result.
func (s *stateReader) end() error {
	s.to.Close() //nolint:errcheck // never fails
	err := <-s.done
	s.done <- err
	return err
}

// stop aborts the restore if it is still running, and waits for it.
func (s *stateReader) stop(err error) {
	s.to.CloseWithError(err) //nolint:errcheck // never fails
	<-s.done
}
