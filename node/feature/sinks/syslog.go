package sinks

import (
	"bytes"
	"cmp"
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"io"
	"net"
	"os"
	"strings"
	"time"
	"unicode/utf16"

	"fleet/node/fleet"
	"fleet/node/lib/sleep"
)

const (
	// maxSyslog is the maximum message size in bytes. It is below rsyslog's default limit, beyond
	// which rsyslog splits a message in two.
	maxSyslog = 8000

	// An event that exceeds maxSyslog is shortened by limiting the bytes of each string in it. The
	// limit is halved until the event fits. Lists get one item for every bytesPerListItem of that limit.
	firstStringLimit = 2048
	lastStringLimit  = 32
	bytesPerListItem = 32

	syslogError = 3<<3 | 3 // daemon.err
	syslogInfo  = 3<<3 | 6 // daemon.info

	// refusalTime is how long to wait after sending for the server to refuse or close the connection.
	refusalTime = 200 * time.Millisecond

	// closeTime is how long to wait for the server to close its side of the connection.
	closeTime = 5 * time.Second
)

// syslog sends each batch over a new connection.
type syslog struct {
	cfg              Config
	network, address string
	closeTime        time.Duration
	closes           bool // the server has confirmed a batch by closing the connection
}

func newSyslog(cfg Config) (Sink, error) {
	network, _, address, err := parseServer(cfg.Syslog.Server, map[string]string{"tls": "6514", "tcp": "514", "udp": "514"})
	return &syslog{cfg: cfg, network: network, address: address, closeTime: closeTime}, err
}

func (*syslog) Close() {}

func (s *syslog) Send(ctx context.Context, m *Message) error {
	conn, err := s.cfg.route().Dial(ctx, s.network, s.address)
	if err != nil {
		return err
	}
	defer conn.Close()
	stop := context.AfterFunc(ctx, func() { conn.Close() })
	defer stop()

	err = s.write(ctx, conn, m)
	if err != nil && s.network == "tls" && ctx.Err() == nil {
		// In TLS 1.3, the server checks the client after the client's handshake has ended.
		return fmt.Errorf("%w; if the server requires a client certificate, check --client-cert", err)
	}
	return err
}

func (s *syslog) write(ctx context.Context, conn net.Conn, m *Message) error {
	host := ownName("-")
	for _, e := range m.Events {
		line, err := syslogLine(host, s.cfg.Name, e)
		if err != nil {
			return &Error{Err: err, Rejected: true}
		}
		switch {
		case s.network == "udp":
			sleep.For(ctx, time.Millisecond) // a burst would overflow the server's buffer
		case s.cfg.Syslog.Framing == fleet.FramingNewline:
			line = append(line, '\n')
		default:
			line = fmt.Appendf(nil, "%d %s", len(line), line) // octet counting (RFC 6587)
		}
		if _, err := conn.Write(line); err != nil {
			return err
		}
	}

	if err := s.confirmRead(conn); err != nil {
		return fmt.Errorf("%s did not confirm the messages: %w", s.address, err)
	}
	return nil
}

// confirmRead infers whether the server read the messages. Syslog has no acknowledgements, and
// a write can succeed even if the server is gone. Success means that the server closes the
// stream after the client does; an earlier close or a reset is a failure. Some servers never
// close, so for those it is enough that TCP has acknowledged everything. Over UDP, only a closed
// port can be detected.
func (s *syslog) confirmRead(conn net.Conn) error {
	// A server that accepts the messages stays silent, so the good outcome here is a timeout.
	conn.SetReadDeadline(time.Now().Add(refusalTime))
	if _, err := io.Copy(io.Discard, conn); !errors.Is(err, os.ErrDeadlineExceeded) {
		return cmp.Or(err, errors.New("the server closed the connection early"))
	}

	stream, ok := conn.(interface{ CloseWrite() error })
	if !ok {
		return nil // UDP
	}
	if err := stream.CloseWrite(); err != nil {
		return err
	}

	// If the server neither closes nor acknowledges, Send closes conn when its context ends.
	for {
		conn.SetReadDeadline(time.Now().Add(s.closeTime))
		n, err := io.Copy(io.Discard, conn)
		switch {
		case n > 0:
			return errors.New("the server sent a reply, so it is not a syslog server")
		case err == nil: // EOF
			s.closes = true
			return nil
		case !errors.Is(err, os.ErrDeadlineExceeded):
			return err
		}

		// A server that has closed before is expected to do so again. If it does not, it has
		// stopped reading, whatever TCP has acknowledged.
		if !s.closes && acknowledged(conn) {
			return nil
		}
	}
}

// syslogHeader returns the start of an RFC 5424 message, in which "-" is an absent field. Its MSGID
// is the notification's name, which is "ops" here:
//
//	<30>1 2026-01-02T15:04:05Z voter1 fleet - ops -
func syslogHeader(host, name string, e fleet.Event) string {
	priority := syslogInfo
	if e.Failure() {
		priority = syslogError
	}
	stamp := "-"
	if at, err := time.Parse(time.RFC3339, e.Time); err == nil {
		stamp = at.UTC().Format(time.RFC3339)
	}
	name = strings.Map(func(r rune) rune {
		if r <= ' ' || r > '~' || r == '<' {
			return '_'
		}
		return r
	}, cmp.Or(name, "-"))
	return fmt.Sprintf("<%d>1 %s %s fleet - %.32s - ", priority, stamp, host, name)
}

// syslogLine returns a message of printable ASCII: a header, followed by the event as JSON.
func syslogLine(host, name string, e fleet.Event) ([]byte, error) {
	header := syslogHeader(host, name, e)
	isFailure := e.Failure()

	// Shorten the values and not the line, so that the message remains valid JSON.
	for limit := firstStringLimit; limit >= lastStringLimit; limit /= 2 {
		text, err := json.Marshal(e) // it escapes "<", so no part of it can pass for a header
		if err != nil {
			return nil, err
		}
		if line := appendASCII([]byte(header), text); len(line) <= maxSyslog {
			return line, nil
		}

		if err := shortenEvent(&e, text, limit); err != nil {
			return nil, err
		}
	}

	// The event is still too long, so send only its summary.
	e.Resources = []string{}
	e.Detail = map[string]any{
		fleet.EventSummary: e.Summary(),
		fleet.EventFailure: isFailure,
		"truncated":        true,
	}
	text, err := json.Marshal(e)
	return appendASCII([]byte(header), text), err
}

// shortenEvent limits the strings and lists of e, and marks it as truncated. encoded is its JSON.
func shortenEvent(e *fleet.Event, encoded []byte, limit int) error {
	// e.Detail can hold any Go type. Decoding gives a copy that has only maps, lists and scalars.
	var plain fleet.Event
	decoder := json.NewDecoder(bytes.NewReader(encoded))
	decoder.UseNumber()
	if err := decoder.Decode(&plain); err != nil {
		return err
	}

	e.Resources = e.Resources[:min(len(e.Resources), limit/bytesPerListItem)]
	e.Detail = shorten(plain.Detail, limit).(map[string]any)
	e.Detail["truncated"] = true
	return nil
}

// shorten returns a JSON value with strings of at most limit bytes, and proportionally short lists.
func shorten(value any, limit int) any {
	switch v := value.(type) {
	case string:
		return clip(v, limit)
	case []any:
		v = v[:min(len(v), limit/bytesPerListItem)]
		for i := range v {
			v[i] = shorten(v[i], limit)
		}
		return v
	case map[string]any:
		short := map[string]any{}
		for key := range v {
			short[key] = shorten(v[key], limit)
		}
		return short
	}
	return value
}

// appendASCII appends JSON text, escaping characters other than printable ASCII.
func appendASCII(b, text []byte) []byte {
	for _, r := range string(text) {
		if r <= '~' {
			b = append(b, byte(r))
			continue
		}
		for _, unit := range utf16.AppendRune(nil, r) {
			b = fmt.Appendf(b, `\u%04x`, unit)
		}
	}
	return b
}
