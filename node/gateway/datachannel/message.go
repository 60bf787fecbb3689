package datachannel

import (
	"bytes"
	"crypto/rand"
	"crypto/sha256"
	"encoding/binary"
	"encoding/json"
	"errors"
	"fmt"
	"time"
)

// Message types.
const (
	typeInput       = "input_stream_data"
	typeOutput      = "output_stream_data"
	typeAcknowledge = "acknowledge"
	typeClosed      = "channel_closed"
)

// Payload types of input and output.
const (
	payloadData              = 1
	payloadSize              = 3
	payloadHandshakeRequest  = 5
	payloadHandshakeResponse = 6
	payloadHandshakeComplete = 7
	payloadFlag              = 10
)

// Payloads of the type payloadFlag.
const (
	flagTerminate    = "\x00\x00\x00\x02"
	flagConnectError = "\x00\x00\x00\x03"
)

// Bits of header.Flags.
const (
	firstMessage = 1 << iota
	lastMessage
)

const (
	headerSize   = 120
	headerLength = headerSize - 4 // the value of header.Length

	// MaxPayload is the most output that one message carries. The plugin sends at most 1 KiB.
	MaxPayload = 32 << 10
)

// A header precedes each payload, in big-endian byte order.
type header struct {
	Length        uint32   // excludes PayloadLength
	Type          [32]byte // padded with spaces or zeros
	SchemaVersion uint32
	Created       int64 // Unix milliseconds
	Sequence      int64
	Flags         uint64
	ID            messageID
	Digest        [sha256.Size]byte // of the payload
	PayloadType   uint32
	PayloadLength uint32
}

// A messageID is a UUID with its two halves swapped.
type messageID [16]byte

func (id messageID) String() string {
	return fmt.Sprintf("%x-%x-%x-%x-%x", id[8:12], id[12:14], id[14:], id[:2], id[2:8])
}

type message struct {
	typ         string
	sequence    int64
	id          messageID
	payloadType uint32
	payload     []byte
}

// An acknowledgement is the payload of a message of the type typeAcknowledge.
type acknowledgement struct {
	Type       string `json:"AcknowledgedMessageType"`
	ID         string `json:"AcknowledgedMessageId"`
	Sequence   int64  `json:"AcknowledgedMessageSequenceNumber"`
	Sequential bool   `json:"IsSequentialMessage"`
}

func newMessage(typ string, payloadType uint32, payload []byte) message {
	m := message{typ: typ, payloadType: payloadType, payload: payload}
	_, _ = rand.Read(m.id[:]) // it never fails
	return m
}

func (m message) acknowledgement() message {
	ack := acknowledgement{Type: m.typ, ID: m.id.String(), Sequence: m.sequence, Sequential: true}
	return newMessage(typeAcknowledge, 0, mustJSON(ack))
}

func (m message) marshal() []byte {
	h := header{
		Length:        headerLength,
		SchemaVersion: 1,
		Created:       time.Now().UnixMilli(),
		Sequence:      m.sequence,
		ID:            m.id,
		Digest:        sha256.Sum256(m.payload),
		PayloadType:   m.payloadType,
		PayloadLength: uint32(len(m.payload)),
	}
	copy(h.Type[:], m.typ+string(bytes.Repeat([]byte(" "), len(h.Type))))
	switch {
	case m.typ != typeOutput:
		h.Flags = firstMessage | lastMessage
	case m.sequence == 0:
		h.Flags = firstMessage
	}

	b := make([]byte, 0, headerSize+len(m.payload))
	b, _ = binary.Append(b, binary.BigEndian, &h) // it fails only for types without a fixed size
	return append(b, m.payload...)
}

// parseMessage parses untrusted input. The payload refers to b.
//
// Like the SSM Agent, it ignores the digest, which some clients send as hexadecimal text. A digest
// without a key adds nothing to the integrity of the connection.
func parseMessage(b []byte) (message, error) {
	var h header
	if _, err := binary.Decode(b, binary.BigEndian, &h); err != nil || h.Length != headerLength {
		return message{}, errors.New("invalid message header")
	}

	payload := b[headerSize:]
	switch {
	case int64(h.PayloadLength) != int64(len(payload)):
		return message{}, fmt.Errorf("the message has %d bytes of payload instead of %d", len(payload), h.PayloadLength)
	case h.Sequence < 0:
		return message{}, errors.New("negative sequence number")
	}

	return message{
		typ:         string(bytes.Trim(h.Type[:], " \x00")),
		sequence:    h.Sequence,
		id:          h.ID,
		payloadType: h.PayloadType,
		payload:     payload,
	}, nil
}

// mustJSON encodes a value that consists of text, numbers, lists and structures.
func mustJSON(value any) []byte {
	b, err := json.Marshal(value)
	if err != nil {
		panic(err)
	}
	return b
}
