package backup

// This file receives the named parts of a backup. The first is always a snapshot of the fleet's
// state. It can be large, so it is piped to a goroutine that restores it as it arrives.

import (
	"errors"
	"fmt"
	"io"

	"fleet/node/fleet"
	"fleet/raftfsm"
)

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
