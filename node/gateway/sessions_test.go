package gateway

import (
	"context"
	"log"
	"net"
	"net/http"
	"net/url"
	"os"
	"sync/atomic"
	"testing"
	"time"

	"github.com/coder/websocket"

	"fleet/node/feature/session"
	"fleet/node/gateway/accesskey"
	"fleet/node/gateway/model"
	"fleet/node/gateway/shapes"
	"fleet/node/lib/testcheck"
)

// TestMain lets the test binary act as the helper process that a host starts for a session.
func TestMain(m *testing.M) {
	if len(os.Args) == 3 && os.Args[1] == session.ChildCommand {
		if err := session.RunHelper(os.Args[2]); err != nil {
			log.Fatal(err)
		}
		return
	}
	os.Exit(m.Run())
}

// A sessionTest has a session that no client has connected to yet.
type sessionTest struct {
	t          *testing.T
	session    model.StartSessionResponse
	keyRemoved atomic.Bool
}

func newSessionTest(t *testing.T) *sessionTest {
	f, s := startFleet(t), &sessionTest{t: t}
	key := &accesskey.Key{ID: "KEY", Secret: "secret", Connect: connectWith(f.Credential())}
	post := startGatewayWith(t, key, func(string) (*accesskey.Key, error) {
		if s.keyRemoved.Load() {
			return nil, nil
		}
		return key, nil
	})
	testcheck.NoError(t, post("StartSession", shapes.Encode(map[string]any{"Target": f.Nodes()[0].ID()}), &s.session))
	return s
}

func (s *sessionTest) dial() *websocket.Conn {
	socket, _, err := websocket.Dial(s.t.Context(), s.session.StreamUrl, nil)
	testcheck.NoError(s.t, err)
	s.t.Cleanup(func() { socket.CloseNow() })
	return socket
}

// sendToken sends the token and waits for the gateway's handshake request.
func (s *sessionTest) sendToken(socket *websocket.Conn) error {
	hello := shapes.Encode(map[string]string{"TokenValue": s.session.TokenValue})
	if err := socket.Write(s.t.Context(), websocket.MessageText, []byte(hello)); err != nil {
		return err
	}
	_, _, err := socket.Read(s.t.Context())
	return err
}

// evictAnonymous opens enough connections to displace all earlier ones that have no slot.
func (s *sessionTest) evictAnonymous() {
	const maxAnonymous = 256 // as in package inbound

	stream, err := url.Parse(s.session.StreamUrl)
	testcheck.NoError(s.t, err)
	for range maxAnonymous {
		conn, err := net.Dial("tcp", stream.Host)
		testcheck.NoError(s.t, err)
		defer conn.Close()
	}

	// A response on a later connection proves that the gateway has accepted them all.
	res, err := (&http.Client{Transport: new(http.Transport)}).Get("http://" + stream.Host + healthPath)
	testcheck.NoError(s.t, err)
	res.Body.Close()
}

func TestSessionHoldsASlotOnlyAfterItsToken(t *testing.T) {
	testcheck.Long(t)
	s := newSessionTest(t)

	anonymous := s.dial()
	s.evictAnonymous()
	if s.sendToken(anonymous) == nil {
		t.Fatal("the session's ID alone held a slot")
	}

	authenticated := s.dial()
	testcheck.NoError(t, s.sendToken(authenticated))
	s.evictAnonymous()
	if err := authenticated.Ping(authenticated.CloseRead(t.Context())); err != nil {
		t.Errorf("the connection was evicted after its token: %v", err)
	}
}

// The credential stays valid, as it does if "gateway key rm" cannot revoke the lease.
func TestRemovingAKeyDisconnectsItsSessions(t *testing.T) {
	testcheck.Long(t)
	s := newSessionTest(t)
	socket := s.dial()
	testcheck.NoError(t, s.sendToken(socket))

	s.keyRemoved.Store(true)

	ctx, cancel := context.WithTimeout(t.Context(), time.Minute)
	defer cancel()
	if _, _, err := socket.Read(ctx); err == nil || ctx.Err() != nil {
		t.Error("the client is still connected")
	}
}
