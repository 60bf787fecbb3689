package sshframes

import (
	"bytes"
	"encoding/binary"
	"errors"
	"io"
	"math/rand/v2"
	"net"
	"strings"
	"testing"
	"testing/synctest"

	"golang.org/x/crypto/ssh"

	"fleet/node/lib/testcheck"
)

// framedPair returns a client's connection, and both ends of its channel.
func framedPair(t *testing.T) (conn ssh.Conn, client, host ssh.Channel, requests <-chan *ssh.Request) {
	a, b := net.Pipe()
	conn, _, _ = NewClient(a)
	t.Cleanup(func() { _ = conn.Close() })
	_, channels, _ := startFramed(b, true)
	host, requests, err := (<-channels).Accept()
	testcheck.NoError(t, err)
	client, _, err = conn.OpenChannel("session", nil)
	testcheck.NoError(t, err)
	return conn, client, host, requests
}

// A reader that stalls stops its writer, but neither requests nor keepalives. Data that has
// arrived is still delivered after a disconnect.
func TestFramedFlowControl(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		conn, client, host, requests := framedPair(t)
		data := make([]byte, 3*Window+1)
		_, _ = rand.NewChaCha8([32]byte{}).Read(data)
		written := make(chan error, 1)
		go func() {
			_, err := client.Write(data)
			written <- errors.Join(err, conn.Close())
		}()
		if synctest.Wait(); len(written) > 0 {
			t.Fatal("the writer exceeded the window")
		}
		_, _, err := conn.SendRequest("keepalive@openssh.com", true, nil)
		testcheck.NoError(t, err)
		_, err = client.SendRequest("signal", true, []byte("x"))
		testcheck.NoError(t, err)
		if r := <-requests; r.Type != "signal" || string(r.Payload) != "x" {
			t.Errorf("got the request %+v", r)
		}
		got, err := io.ReadAll(host)
		if err = errors.Join(err, <-written); err != nil || !bytes.Equal(got, data) {
			t.Errorf("got %d of %d bytes, or other bytes: %v", len(got), len(data), err)
		}
		if _, err := host.Write(data); err == nil {
			t.Error("a write succeeded after the disconnect")
		}
	})
}

func TestFramedRejection(t *testing.T) {
	a, b := net.Pipe()
	conn, _, _ := NewClient(a)
	host, channels, _ := startFramed(b, true)
	testcheck.NoError(t, errors.Join((<-channels).Reject(ssh.Prohibited, "expired"), host.Close()))
	_ = conn.Wait() // the reason must survive the disconnect
	_, _, err := conn.OpenChannel("session", nil)
	if rejected, ok := errors.AsType[*ssh.OpenChannelError](err); !ok || rejected.Message != "expired" {
		t.Errorf("got %v", err)
	}
}

// scriptedConn reads fixed input, and keeps what is written.
type scriptedConn struct {
	net.Conn
	io.Reader
	out io.Writer
}

func (c scriptedConn) Read(b []byte) (int, error)  { return c.Reader.Read(b) }
func (c scriptedConn) Write(b []byte) (int, error) { return c.out.Write(b) }
func (scriptedConn) Close() error                  { return nil }

func frame(kind byte, payload string) string {
	return string(binary.BigEndian.AppendUint32(nil, uint32(kind)<<24|uint32(len(payload)))) + payload
}

func TestGoldenFrames(t *testing.T) {
	var out bytes.Buffer
	c := &framedConn{Conn: scriptedConn{out: &out}}
	ch, _, _ := framedChannel{c, frameData}.Accept()
	_, _ = ch.Write([]byte("a"))
	_, _ = ch.Stderr().Write([]byte("b"))
	_, _ = ch.SendRequest("c", true, []byte("d"))
	testcheck.NoError(t, errors.Join(ch.CloseWrite(), ch.Close(), c.send(frameCredit, []byte{0, 0, 0, 1}), c.send(framePing, nil), c.send(framePong, nil)))
	const want = "\x06\x00\x00\x00" + "\x00\x00\x00\x01a" + "\x01\x00\x00\x01b" + "\x03\x00\x00\x0a\x00\x00\x00\x01c\x00\x00\x00\x01d" +
		"\x04\x00\x00\x00" + "\x05\x00\x00\x00" + "\x02\x00\x00\x04\x00\x00\x00\x01" + "\x07\x00\x00\x00" + "\x08\x00\x00\x00"
	if out.String() != want {
		t.Errorf("got %x, want %x", out.Bytes(), want)
	}
}

// receiveAll returns the data that a host accepts from input.
func receiveAll(input string) []byte {
	conn, channels, _ := startFramed(scriptedConn{Reader: strings.NewReader(input), out: io.Discard}, true)
	ch, requests, _ := (<-channels).Accept()
	ssh.DiscardRequests(requests)
	_ = conn.Wait()
	data, _ := io.ReadAll(ch)
	return data
}

func TestInvalidFramesDisconnect(t *testing.T) {
	for name, input := range map[string]string{
		"too long":          frame(frameData, strings.Repeat("x", MaxFrame+1)),
		"beyond the window": strings.Repeat(frame(frameStderr, strings.Repeat("x", MaxFrame)), Window/MaxFrame),
		"unearned credit":   frame(frameCredit, "\x00\x00\x00\x01"),
		"short credit":      frame(frameCredit, ""),
		"empty request":     frame(frameRequest, ""),
		"unknown kind":      frame(framePong+1, ""),
	} {
		if got := receiveAll(frame(frameData, "before") + input + frame(frameData, "after")); string(got) != "before" {
			t.Errorf("%s: got %.20q", name, got)
		}
	}
}

func FuzzFrames(f *testing.F) {
	request := frame(frameRequest, string(ssh.Marshal(requestFrame{"exec", "true"})))
	f.Add(request + frame(frameData, "x") + frame(framePing, "") + frame(frameEOF, ""))
	f.Add(frame(frameClose, "") + frame(frameClose, "") + request + frame(frameOpen, "") + frame(frameOpen, "x"))
	f.Fuzz(func(t *testing.T, input string) {
		if got := receiveAll(input); len(got) > min(len(input), Window) {
			t.Errorf("%d bytes of data from %d of input", len(got), len(input))
		}
	})
}
