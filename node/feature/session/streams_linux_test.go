package session

import (
	"errors"
	"io"
	"net"
	"os"
	"path/filepath"
	"strings"
	"testing"
	"time"

	"github.com/pkg/sftp"
	"golang.org/x/crypto/ssh"
	"golang.org/x/crypto/ssh/agent"

	"fleet/node/lib/testcheck"
	"fleet/node/protocol/sessionwire"
)

const openSSH = "SSH-2.0-OpenSSH_9.2"

func must[T any](v T, err error) T {
	if err != nil {
		panic(err)
	}
	return v
}

func TestLateOutput(t *testing.T) {
	silence, total := execSilence, execDrain
	t.Cleanup(func() { execSilence, execDrain = silence, total })
	for name, c := range map[string]struct {
		client, command string
		silence, total  time.Duration
		cut             bool
	}{
		"late":          {sessionwire.ClientVersion, "(sleep .2; echo result) &", silence, total, false},
		"silent_daemon": {sessionwire.ClientVersion, "echo result; sleep 5 &", time.Millisecond, total, true},
		"noisy_daemon":  {sessionwire.ClientVersion, "echo result; while echo; do sleep .01; done &", silence, time.Millisecond, true},
		"ssh":           {openSSH, "(sleep .2; echo result) &", time.Millisecond, time.Millisecond, false},
	} {
		t.Run(name, func(t *testing.T) {
			execSilence, execDrain = c.silence, c.total
			h := serveClient(t, c.client, nil)
			s := h.session(t)
			var stderr strings.Builder
			s.Stderr = &stderr
			out, err := s.Output(c.command)
			if err != nil || strings.TrimSpace(string(out)) != "result" || strings.Contains(stderr.String(), "incomplete") != c.cut {
				t.Errorf("stdout %q, stderr %q, %v", out, &stderr, err)
			}
			h.kill(KillCause(io.EOF))
		})
	}
}

func TestKilledCommandDoesNotSucceed(t *testing.T) {
	h := serve(t, nil)
	s := h.session(t)
	out, err := s.StdoutPipe()
	if err == nil {
		err = s.Start(`trap "exit 0" TERM; echo; while :; do sleep 40 & wait; done`)
	}
	if err == nil {
		_, err = out.Read(make([]byte, 1))
	}
	if err != nil {
		t.Fatal(err)
	}
	h.kill(KillCause(io.EOF))
	if err := s.Wait(); err == nil {
		t.Error("the client received exit status 0")
	}
}

func TestClosedStdoutSignalsTheCommand(t *testing.T) {
	h := serveClient(t, openSSH, nil)
	s := h.session(t)
	testcheck.NoError(t, s.Start("exec yes"))
	must(s.SendRequest("eow@openssh.com", false, nil))
	if exit, ok := errors.AsType[*ssh.ExitError](s.Wait()); !ok || exit.Signal() != "PIPE" {
		t.Errorf("ended with %v", exit)
	}
	if err := h.end(); err != nil || h.result != (Result{sessionwire.Closed, 141, "PIPE"}) {
		t.Errorf("result %+v, %v", h.result, err)
	}
}

// A target that has half-closed still receives data, and a silent one does not keep the
// session open.
func TestForwardEndings(t *testing.T) {
	l := must(net.Listen("tcp", "127.0.0.1:0"))
	defer l.Close()
	h := serve(t, nil)
	client, target := must(h.client.Dial("tcp", l.Addr().String())), must(l.Accept()).(*net.TCPConn)
	defer target.Close()
	target.CloseWrite()
	must(io.ReadAll(client))
	must(client.Write(make([]byte, 10000)))
	client.Close()
	if n := len(must(io.ReadAll(target))); n != 10000 {
		t.Errorf("%d of 10000 bytes arrived", n)
	}
	must(h.client.Dial("tcp", l.Addr().String()))
	h.client.Close()
	eventually(t, "the session to end", func() bool { return len(h.served) == 1 })
}

func TestRemoteAndAgentForwarding(t *testing.T) {
	h := serve(t, func(c *Config) { c.RemoteForwarding, c.AgentForwarding = true, true })
	for network, address := range map[string]string{"tcp": "127.0.0.1:0", "unix": filepath.Join(t.TempDir(), "s")} {
		l := must(h.client.Listen(network, address))
		host, client := must(net.Dial(network, l.Addr().String())), must(l.Accept())
		io.WriteString(host, "hello")
		host.Close()
		if got := string(must(io.ReadAll(client))); got != "hello" || !strings.Contains(h.seen(), "listen "+l.Addr().String()) {
			t.Errorf("%s: read %q, events %q", network, got, h.seen())
		}
		l.Close()
		// The login process may not have closed its copy of the listener yet.
		eventually(t, "the cancelled listener to close", func() bool {
			conn, err := net.Dial(network, l.Addr().String())
			if err == nil {
				conn.Close()
			}
			return err != nil
		})
	}
	s := h.session(t)
	testcheck.NoError(t, errors.Join(agent.ForwardToAgent(h.client, agent.NewKeyring()), agent.RequestAgentForwarding(s)))
	socket := string(must(s.Output(`printf %s "$SSH_AUTH_SOCK"`)))
	conn := must(net.Dial("unix", socket))
	defer conn.Close()
	if _, err := agent.NewClient(conn).List(); err != nil {
		t.Error(err)
	}
	h.end()
	if _, err := os.Stat(filepath.Dir(socket)); !os.IsNotExist(err) {
		t.Errorf("the socket's directory after the session: %v", err)
	}
}

func TestRestrictedShellRefusesSFTP(t *testing.T) {
	h := serve(t, func(c *Config) { c.Account.Shell = "/bin/false" })
	if _, err := sftp.NewClient(h.client); err == nil {
		t.Error("SFTP was served")
	}
}
