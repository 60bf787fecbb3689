package datachannel

import (
	"bytes"
	"context"
	"errors"
	"io"
	"net/http"
	"net/http/httptest"
	"reflect"
	"strings"
	"testing"
	"testing/synctest"
	"time"

	"github.com/coder/websocket"
)

func input(sequence int64, payloadType uint32, payload string) []byte {
	m := newMessage(typeInput, payloadType, []byte(payload))
	m.sequence = sequence
	return m.marshal()
}

func acknowledging(sequence int64) []byte {
	return message{typ: typeOutput, sequence: sequence}.acknowledgement().marshal()
}

func newChannel(t *testing.T) *Channel {
	ctx, abort := context.WithCancelCause(t.Context())
	c := New(ctx, abort, time.Minute)
	t.Cleanup(func() { c.Finish("id", "") })
	return c
}

func mustReceive(t *testing.T, c *Channel, b []byte) {
	t.Helper()
	if err := c.receive(b); err != nil {
		t.Error(err)
	}
}

func FuzzMessage(f *testing.F) {
	f.Add(input(0, payloadData, "ls\r"))
	f.Add(input(0, payloadSize, `{"cols":80,"rows":24}`))
	f.Add(input(0, payloadHandshakeResponse, `{"ProcessedClientActions":[{"ActionStatus":1}]}`))
	f.Add(input(7, payloadFlag, flagTerminate))
	f.Add(acknowledging(0))
	f.Fuzz(func(t *testing.T, b []byte) {
		if m, err := parseMessage(b); err == nil {
			if again, err := parseMessage(m.marshal()); err != nil || !reflect.DeepEqual(m, again) {
				t.Fatalf("%+v became %+v: %v", m, again, err)
			}
		}
		// Most fuzzed headers are invalid, so also send each one with a valid header.
		for _, payloadType := range []uint32{payloadSize, payloadHandshakeResponse, payloadFlag} {
			newChannel(t).receive(input(0, payloadType, string(b[min(len(b), headerSize):])))
		}
	})
}

func TestDamagedMessagesAreRejected(t *testing.T) {
	valid := input(1, payloadData, "abc")
	for name, offset := range map[string]int{"header length": 3, "sequence number": 48, "payload length": 119} {
		damaged := bytes.Clone(valid)
		damaged[offset] ^= 0x80
		if _, err := parseMessage(damaged); err == nil {
			t.Errorf("accepted a wrong %s", name)
		}
	}
	for n := range valid {
		if _, err := parseMessage(valid[:n]); err == nil {
			t.Errorf("accepted the first %d bytes", n)
		}
	}
}

func TestInputIsOrderedAndDeliveredOnce(t *testing.T) {
	c := newChannel(t)
	for _, sequence := range []int64{2, 0, 2, 0, 1, 1, 3} {
		mustReceive(t, c, input(sequence, payloadData, "abcd"[sequence:sequence+1]))
	}
	if got := c.input.String(); got != "abcd" || len(c.replies) != 7 || c.earlyBytes != 0 {
		t.Errorf("got %q with %d acknowledgements and %d bytes left", got, len(c.replies), c.earlyBytes)
	}
	if err := c.receive(input(4, payloadFlag, flagTerminate)); !errors.Is(err, ErrTerminated) {
		t.Errorf("the terminate flag returned %v", err)
	}
}

func TestOutputWaitsForTheWindow(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		c := newChannel(t)
		go io.Copy(c, bytes.NewReader(make([]byte, 2*window*MaxPayload)))
		synctest.Wait()
		mustReceive(t, c, acknowledging(window)) // acknowledges a message that has not been sent yet
		mustReceive(t, c, acknowledging(9))
		synctest.Wait()
		if len(c.unacknowledged) != window || c.nextOutput != window+10 {
			t.Errorf("%d of %d messages are unacknowledged", len(c.unacknowledged), c.nextOutput)
		}
	})
}

func TestInputIsBounded(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		c, payload := newChannel(t), strings.Repeat("x", MaxPayload)
		for i := range int64(maxEarly/MaxPayload + 10) {
			mustReceive(t, c, input(1000+i, payloadData, payload))
		}
		if c.earlyBytes > maxEarly+headerSize+MaxPayload || len(c.replies) != len(c.early) {
			t.Errorf("kept %d bytes in %d messages, and acknowledged %d", c.earlyBytes, len(c.early), len(c.replies))
		}
		const fits = maxInput / MaxPayload
		go func() {
			for i := range int64(fits + 1) {
				mustReceive(t, c, input(i, payloadData, payload))
			}
		}()
		synctest.Wait()
		if c.input.Len() != maxInput {
			t.Errorf("buffered %d bytes", c.input.Len())
		}
		if _, err := io.CopyN(io.Discard, c, (fits+1)*MaxPayload); err != nil {
			t.Error(err)
		}
	})
}

func TestChannelEndsWithoutClient(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		if err := newChannel(t).Open(Handshake{}); err == nil || err.Error() != "no client was connected for 1m0s" {
			t.Errorf("Open returned %v", err)
		}
	})
}

func TestChannelEndsUnlessResumed(t *testing.T) {
	c := newChannel(t)
	c.timeout = time.Millisecond // applies from the first disconnection
	socket := connect(t, c)
	socket.Close(websocket.StatusNormalClosure, "")
	if _, err := c.Read(make([]byte, 1)); err == nil || err.Error() != "no client was connected for 1ms" {
		t.Errorf("Read returned %v", err)
	}
}

// The npm library ssm-session sends its digest as text, and the terminal's size instead of an answer to
// the handshake. As in SSM, that opens a shell, but not a session that needs the handshake.
func TestClientWithoutHandshake(t *testing.T) {
	size := input(0, payloadSize, `{"cols":197,"rows":34}`)
	const digestOffset = 80
	copy(size[digestOffset:], strings.Repeat("e4", 16))

	for _, optional := range []bool{true, false} {
		c := newChannel(t)
		if !optional {
			c.timeout = 200 * time.Millisecond
		}
		socket := connect(t, c)
		socket.Write(t.Context(), websocket.MessageBinary, size)
		go acknowledgeOutput(t.Context(), socket)

		err := c.Open(Handshake{Optional: optional})

		if opened := err == nil; opened != optional {
			t.Errorf("with an optional handshake %v, Open returned %v", optional, err)
		}
	}
}

// connect returns a client's connection to c, after sending the token.
func connect(t *testing.T, c *Channel) *websocket.Conn {
	server := httptest.NewServer(http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) {
		c.Serve(w, r, func(token string) bool { return token == "t" })
	}))
	t.Cleanup(server.Close)

	socket, _, err := websocket.Dial(t.Context(), server.URL, nil)
	if err != nil {
		t.Fatal(err)
	}
	t.Cleanup(func() { socket.CloseNow() })
	socket.Write(t.Context(), websocket.MessageText, []byte(`{"TokenValue":"t"}`))
	return socket
}

func acknowledgeOutput(ctx context.Context, socket *websocket.Conn) {
	for {
		_, b, err := socket.Read(ctx)
		if err != nil {
			return
		}
		if m, err := parseMessage(b); err == nil && m.typ == typeOutput {
			socket.Write(ctx, websocket.MessageBinary, m.acknowledgement().marshal())
		}
	}
}
