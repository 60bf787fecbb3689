package session

import (
	"bytes"
	"errors"
	"strings"
	"testing"

	"golang.org/x/crypto/ssh"

	"fleet/node/lib/testcheck"
	"fleet/node/protocol/sshframes"
)

func TestFramedCommand(t *testing.T) {
	var recording, stdout, stderr bytes.Buffer
	h := serve(t, func(c *Config) { c.Framed, c.Record = true, &recording })
	input := strings.Repeat("0123456789", sshframes.Window/4)
	s := h.session(t)
	s.Stdin, s.Stdout, s.Stderr = strings.NewReader(input), &stdout, &stderr
	testcheck.NoError(t, s.Setenv("LANG", "xx"))
	err := s.Run("cat; echo $LANG >&2; kill $$")
	if exit, ok := errors.AsType[*ssh.ExitError](err); !ok || exit.ExitStatus() != 143 || stdout.String() != input || stderr.String() != "xx\n" {
		t.Errorf("got %v, %d of %d bytes, and the errors %q", err, stdout.Len(), len(input), stderr.String())
	}
	testcheck.NoError(t, h.end())
	if h.result.Code != 143 || !strings.Contains(recording.String(), `"exec cat;`) || !strings.Contains(recording.String(), `"stdout.1","MDEy`) {
		t.Errorf("result %+v, recording %.200s", h.result, recording.String())
	}
}

// The client does not wait for its terminal before it sends the command.
func TestFramedCommandNeedsItsTerminal(t *testing.T) {
	h := serve(t, func(c *Config) { c.Framed = true })
	s := h.session(t)
	_, err := s.SendRequest("pty-req", true, []byte("invalid"))
	testcheck.NoError(t, err)
	if exit, ok := errors.AsType[*ssh.ExitError](s.Run("true")); !ok || exit.ExitStatus() != exitSession {
		t.Errorf("got %v", exit)
	}
	if testcheck.NoError(t, h.end()); h.seen() != "" {
		t.Errorf("the host ran %q", h.seen())
	}
}

func TestFramedSessionWithOnlyTunnels(t *testing.T) {
	h := serve(t, func(c *Config) { c.Framed, c.Tunnels = true, []string{"localhost:1"} })
	if _, err := h.client.NewSession(); err == nil || !strings.Contains(h.seen(), "(denied)") {
		t.Errorf("got %v, with the events %q", err, h.seen())
	}
}
