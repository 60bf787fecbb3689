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

	frameHeaderLen = 5 // the kind and the length
	maxData        = 1 << 20
	maxName        = 64

	// maxParts and maxSmall limit the memory that a reader uses for parts other than the state.
	maxParts = 32 // the state included
	maxSmall = 64 << 10
)

// StatePart is the name of the mandatory first part.
const StatePart = "state"

var partName = lazyregexp.New(`^[a-z][a-z0-9./-]*$`)

func validPartName(name string) bool { return len(name) <= maxName && partName.MatchString(name) }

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
	header := append([]byte(magic), baseVersion)
	header = append(header, id...)
	return &Writer{encryptor: encryptor, out: bufio.NewWriterSize(encryptor, 1<<16), header: header, sum: sha256.New()}
}

func (w *Writer) write(b []byte) error {
	w.sum.Write(b)
	w.size += int64(len(b))
	_, err := w.out.Write(b)
	return err
}

// writeFrame writes one frame. The first call also writes the file's header, which is held back until
// State has chosen the version.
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
// snapshot first, because the header depends on its feature level.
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

	// The version byte follows the magic. It is as low as possible, for older releases.
	if w.Audit != nil {
		w.header[len(magic)] = version
	} else if st.fsm.Store().Features() >= entry.RoleLevel {
		w.header[len(magic)] = roleVersion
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
	if !validPartName(name) || name == StatePart || w.parts == 0 || w.parts == maxParts {
		return fmt.Errorf("a backup cannot have the part %q here", name)
	}
	return w.part(name, from)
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
	r := &reader{r: bufio.NewReaderSize(from, 1<<16), sum: sha256.New()}
	return r.read(audit)
}

// A reader reads the plaintext, and hashes it for the signature.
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
func (r *reader) read(audit io.Writer) (_ *Backup, err error) {
	id, err := r.readHeader()
	if err != nil {
		return nil, err
	}

	b := &Backup{Parts: map[string][]byte{}}
	parts := &partReceiver{fleet: id, backup: b, audit: audit}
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
		case frameSignature:
			if err := parts.finish(); err != nil {
				return nil, err
			}
			// The signature covers only the bytes before it, so nothing may follow.
			if _, err := r.take(1); !errors.Is(err, io.ErrUnexpectedEOF) {
				return nil, errors.Join(errors.New("trailing data"), err)
			}
			return b, b.verify(body, signed, size)
		default:
			return nil, fmt.Errorf("unknown frame type %d", kind)
		}
	}
}

// A partReceiver fills in a Backup from its parts. It streams the state and the audit trail, and
// keeps the other parts in memory.
type partReceiver struct {
	fleet  fleet.ID
	backup *Backup
	audit  io.Writer

	current string       // the name of the part that is being read
	state   *stateReader // nil before the first part
}

// accepts reports whether a part of this name may come next.
func (p *partReceiver) accepts(name string) bool {
	if p.state == nil {
		return name == StatePart
	}
	if _, seen := p.backup.Parts[name]; seen || name == StatePart {
		return false
	}
	return validPartName(name) && len(p.backup.Parts) < maxParts-1
}

// begin starts the next part.
func (p *partReceiver) begin(name string) error {
	if !p.accepts(name) {
		return fmt.Errorf("unexpected part %.70q", name)
	}

	p.current = name
	switch name {
	case StatePart:
		p.state = readState(p.fleet)
	case auditPart:
		p.backup.HasAudit = true
	default:
		p.backup.Parts[name] = []byte{}
	}
	return nil
}

// add appends data to the current part.
func (p *partReceiver) add(data []byte) error {
	switch p.current {
	case "":
		return errors.New("data before the first part")
	case StatePart:
		_, err := p.state.Write(data)
		return err
	case auditPart:
		_, err := p.audit.Write(data)
		return err
	}

	part := p.backup.Parts[p.current]
	if len(part)+len(data) > maxSmall {
		return fmt.Errorf("part %s exceeds %d bytes", p.current, maxSmall)
	}
	p.backup.Parts[p.current] = append(part, data...)
	return nil
}

// finish waits until the state is verified, and adds it to the backup.
func (p *partReceiver) finish() (err error) {
	if p.state == nil {
		return errors.New("the state is missing")
	}
	if err := p.state.end(); err != nil {
		return err
	}
	p.backup.FSM, err = p.state.fsm.Unwrap()
	return err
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

// consume writes a whole snapshot, and waits for the result.
func (s *stateReader) consume(from io.Reader) error {
	if _, err := io.Copy(s, from); err != nil {
		return err
	}
	return s.end()
}

// end signals the end of the snapshot and waits for the result.
func (s *stateReader) end() error {
	s.to.Close() //nolint:errcheck // never fails
	err := <-s.done
	s.done <- err // stop waits for it too
	return err
}

// stop aborts the restore if it is still running, and waits for it.
func (s *stateReader) stop(err error) {
	s.to.CloseWithError(err) //nolint:errcheck // never fails
	<-s.done
}
