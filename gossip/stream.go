package gossip

import (
	"bytes"
	"encoding/binary"
	"errors"
	"fmt"
	"io"
	"net"
	"sync"
)

// A stream carries one message in each direction, framed as: version (1 byte), label length (1
// byte), label, message length (4 bytes, big-endian), message. Streams run inside TLS and are
// not encrypted again.
const streamVersion = 1

// bytesPerMember is the per-member allowance in the size limit of a state exchange. A member
// needs about 190 bytes.
const bytesPerMember = 256

// stream adapts the framed format to the net.Conn that memberlist expects. memberlist sends a
// message in a single Write but reads in arbitrary pieces, so the first Read buffers and
// filters the whole message, up to the size limit. It supports one reader and one writer.
type stream struct {
	net.Conn
	label  string
	limit  int
	filter func(message []byte) ([]byte, error)

	wrote bool
	read  bool
	rest  bytes.Reader

	once    sync.Once
	onClose func()
}

// Write sends the message.
func (s *stream) Write(message []byte) (int, error) {
	if s.wrote {
		return 0, errors.New("gossip stream: only one message may be sent")
	}
	s.wrote = true
	if len(message) > s.limit {
		return 0, fmt.Errorf("gossip stream: a message of %d bytes is over the limit of %d", len(message), s.limit)
	}

	frame := make([]byte, 0, 2+len(s.label)+4+len(message))
	frame = append(frame, streamVersion, byte(len(s.label)))
	frame = append(frame, s.label...)
	frame = binary.BigEndian.AppendUint32(frame, uint32(len(message)))
	frame = append(frame, message...)
	if _, err := s.Conn.Write(frame); err != nil {
		return 0, err
	}
	return len(message), nil
}

// Read returns the peer's message, then io.EOF.
func (s *stream) Read(b []byte) (int, error) {
	if !s.read {
		s.read = true
		message, err := readMessage(s.Conn, s.label, s.limit)
		if err == nil {
			message, err = s.filter(message)
		}
		if err != nil {
			return 0, err
		}
		s.rest.Reset(message)
	}
	return s.rest.Read(b)
}

// readMessage reads one message of at most limit bytes. It allocates as data arrives instead
// of trusting the declared length.
func readMessage(r io.Reader, label string, limit int) ([]byte, error) {
	var head [2]byte
	if _, err := io.ReadFull(r, head[:]); err != nil {
		return nil, err
	}
	if head[0] != streamVersion {
		return nil, fmt.Errorf("gossip stream: unsupported version %d", head[0])
	}

	theirs := make([]byte, head[1])
	if _, err := io.ReadFull(r, theirs); err != nil {
		return nil, err
	}
	if string(theirs) != label {
		return nil, fmt.Errorf("gossip stream: wrong fleet or cell: label is %q, expected %q", theirs, label)
	}

	var size [4]byte
	if _, err := io.ReadFull(r, size[:]); err != nil {
		return nil, err
	}
	n := binary.BigEndian.Uint32(size[:])
	if int64(n) > int64(limit) {
		return nil, fmt.Errorf("gossip stream: a message of %d bytes is over the limit of %d", n, limit)
	}

	var message bytes.Buffer
	if _, err := io.CopyN(&message, r, int64(n)); err != nil {
		return nil, fmt.Errorf("gossip stream: %w", err)
	}
	return message.Bytes(), nil
}

// Close closes the connection and releases its slot.
func (s *stream) Close() error {
	err := s.Conn.Close()
	s.once.Do(s.onClose)
	return err
}
