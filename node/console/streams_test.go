package console

import (
	"encoding/json"
	"runtime"
	"strings"
	"testing"
	"testing/synctest"
	"time"

	"github.com/coder/websocket"

	"fleet/node/lib/testcheck"
)

// The terminal starts on a WebSocket, which is cut, and continues by polling.
func (c *team) testResume(t *testing.T) {
	if runtime.GOOS == "windows" {
		t.Skip("the terminal needs sh")
	}
	token := c.logIn(t, "roaming", "web-team")
	conn := c.greet(t, token, "terminal", fields{"ID": "one", "Request": terminalRequest{Host: "node02", Columns: 80, Rows: 24}})
	count := frame{Bytes: []byte("unset HISTFILE; n=$((n+1))\n")}
	testcheck.NoError(t, conn.Write(t.Context(), websocket.MessageBinary, count.Bytes))
	readUntil(t, conn, `"Opened"`)
	_ = conn.CloseNow()

	other := c.logIn(t, "roaming", "web-team")
	readUntil(t, c.greet(t, other, "terminal", fields{"ID": "one"}), "interrupted for too long")

	// The page repeats the frame that it has no confirmation for.
	h := hello{ID: "one", Route: "terminal", Wait: true}
	h.Frames = []frame{count, {Bytes: []byte("echo counted=$n.; exit\n")}}
	var output string
	for done := false; !done; {
		b := succeed[batch](t, c, token, "poll", h)
		h.First, h.Frames, h.Received = b.Received, nil, b.First+int64(len(b.Frames))
		for _, f := range b.Frames {
			var m message
			if output += string(f.Bytes); f.Text == "" {
				h.Frames = append(h.Frames, frame{Text: `{"Shown":true}`})
			} else if err := json.Unmarshal([]byte(f.Text), &m); err != nil || m.Error != nil {
				t.Fatalf("%s: %v", f.Text, err)
			}
			done = done || m.Done
		}
	}
	if !strings.Contains(output, "counted=1.") {
		t.Errorf("the shell must get each line once:\n%s", output)
	}
}

func TestSocketWaitsForItsPage(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		s := newSocket(t.Context())
		sent := 0
		go func() {
			for s.sendEvent("event") == nil {
				sent++
			}
		}()
		synctest.Wait()
		s.confirm(10)
		synctest.Wait()
		if b, _ := s.pending(0); sent != maxUnconfirmedFrames+10 || b.First != 10 || len(b.Frames) != maxUnconfirmedFrames {
			t.Errorf("sent %d frames; %d are kept, from %d", sent, len(b.Frames), b.First)
		}
		for range 3 {
			time.Sleep(resumeWithin - time.Second)
			s.touch()
		}
		if s.ctx.Err() != nil {
			t.Error("a socket in use was closed")
		}
		if time.Sleep(resumeWithin + time.Second); s.ctx.Err() == nil {
			t.Error("an abandoned socket is open")
		}
	})
}
