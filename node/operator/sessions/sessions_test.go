package sessions

import (
	"context"
	"crypto/ed25519"
	"errors"
	"io"
	"net"
	"sync/atomic"
	"testing"
	"testing/synctest"
	"time"

	"golang.org/x/crypto/ssh"

	"fleet/node/fleet"
)

func TestNotStarted(t *testing.T) {
	for _, c := range []struct{ status, recorded, want string }{
		{"Pending", "", "not-started unknown"},
		{"Pending", "no", "open 1m0s"},
		{"InProgress", "", "open 1m0s"},
	} {
		s := View{Status: c.status, Began: 1000}
		s.addSummary(fleet.SessionSummary{Recorded: c.recorded})
		if got := s.EndingText() + " " + s.Took(time.Unix(1060, 0)); got != c.want {
			t.Errorf("%+v: got %q", c, got)
		}
	}
}

// A stallingWriter holds data back during an outage, as TCP does.
type stallingWriter struct {
	io.Writer
	until atomic.Int64
}

func (w *stallingWriter) Write(b []byte) (int, error) {
	time.Sleep(time.Until(time.Unix(0, w.until.Load())))
	return w.Writer.Write(b)
}

func TestSilence(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		signer, err := ssh.NewSignerFromKey(ed25519.NewKeyFromSeed(make([]byte, ed25519.SeedSize)))
		if err != nil {
			t.Fatal(err)
		}
		local, a := net.Pipe()
		b, remote := net.Pipe()
		defer a.Close()
		defer b.Close()
		link := &stallingWriter{Writer: a}
		go func() { _, _ = io.Copy(link, b) }()
		go func() { _, _ = io.Copy(b, a) }()
		go func() {
			config := &ssh.ServerConfig{NoClientAuth: true}
			config.AddHostKey(signer)
			_, channels, requests, err := ssh.NewServerConn(remote, config)
			if err != nil {
				return // Client fails too
			}
			go ssh.DiscardRequests(requests)
			for n := range channels {
				if flood, _, err := n.Accept(); err == nil {
					_, _ = flood.Write(make([]byte, 3<<20)) // more than the window
				}
			}
		}()
		reports := make(chan bool, 100)
		s := &Session{Conn: local, HostKey: signer.PublicKey(), Silent: func(silent bool) { reports <- silent }}
		conn, err := s.Client(t.Context(), func(err error) { t.Error(err) })
		if err != nil {
			t.Fatal(err)
		}
		time.Sleep(5 * time.Minute)
		if _, err := conn.NewSession(); err != nil { // nothing reads its output
			t.Fatal(err)
		}
		if time.Sleep(5*time.Minute + time.Second); len(reports) > 0 {
			t.Fatal("an idle or throttled host was reported as silent")
		}
		link.until.Store(time.Now().Add(time.Minute).UnixNano())
		if time.Sleep(silenceWarning + time.Second); len(reports) != 1 || !<-reports {
			t.Fatal("the outage was not reported")
		}
		if time.Sleep(time.Minute - silenceWarning + time.Second); len(reports) != 1 || <-reports {
			t.Fatal("the end of the outage was not reported")
		}
	})
}

func TestDialAnyRoute(t *testing.T) {
	silent := func(ctx context.Context) (string, error) { // a firewall that drops packets
		select {
		case <-time.After(10 * time.Second):
			return "", errors.New("timeout")
		case <-ctx.Done():
			return "", context.Cause(ctx)
		}
	}
	for _, c := range []struct {
		name        string
		direct      bool
		opens       time.Duration // when the route through the quorum starts working
		heard       bool
		want        string
		least, most time.Duration
	}{
		{"the host itself", true, 0, true, "direct", 0, 0},
		{"a direct dial that hangs keeps nobody waiting", false, 0, true, "quorum", directHeadStart, directHeadStart},
		{"a port that was closed just now", false, 5 * time.Second, true, "quorum", 5 * time.Second, 15 * time.Second},
		{"a host that is off", false, time.Hour, false, "", 10 * time.Second, 11 * time.Second},
		{"a host that is heard and never reached", false, time.Hour, true, "", sessionDelivery, sessionDelivery},
	} {
		t.Run(c.name, func(t *testing.T) {
			synctest.Test(t, func(t *testing.T) {
				ctx, cancel := context.WithTimeout(t.Context(), sessionDelivery)
				defer cancel()
				began := time.Now()
				got, err := dialAnyRoute(ctx, 2, func(ctx context.Context, i int) (string, error) {
					switch {
					case i == 0 && c.direct:
						return "direct", nil
					case i == 1 && time.Since(began) >= c.opens:
						return "quorum", nil
					}
					return silent(ctx)
				}, func(context.Context) bool { return c.heard })
				if got != c.want || (err == nil) != (c.want != "") {
					t.Errorf("%q, %v; want %q", got, err, c.want)
				}
				if took := time.Since(began); took < c.least || took > c.most {
					t.Errorf("it took %s, want %s to %s", took, c.least, c.most)
				}
			})
		})
	}
}
