package localapi

import (
	"context"
	"io/fs"
	"log/slog"
	"net"
	"os"
	"path/filepath"
	"runtime"
	"strings"
	"sync"
	"testing"
	"time"

	"fleet/node/api/client"
	"fleet/node/fleet"
	"fleet/node/identity"
	"fleet/node/lib/logging"
	"fleet/node/lib/testcheck"
)

type fakeLocal struct {
	splice func(context.Context) (net.Conn, error)
}

func (l fakeLocal) Splice(ctx context.Context) (net.Conn, error) { return l.splice(ctx) }

func (fakeLocal) Health(context.Context) fleet.Health {
	return fleet.HealthOf(3, 3, true)
}

func (fakeLocal) Appoint(context.Context, fleet.AppointOperatorRequest) (*fleet.CreateOperatorResult, error) {
	return nil, fleet.Errorf(fleet.NoQuorum, "nobody is there")
}

func (fakeLocal) Leave(context.Context, fleet.LeaveRequest) (*fleet.LeaveResult, func(), error) {
	return &fleet.LeaveResult{Name: "web1"}, func() {}, nil
}

func (fakeLocal) Version() string { return "1.2.3" }

func (fakeLocal) Started() time.Time { return time.Time{} }

func (fakeLocal) Levels() *logging.Levels { return logging.NewLevels(slog.LevelInfo) }

func (fakeLocal) Log(string) *slog.Logger { return slog.New(slog.DiscardHandler) }

func (fakeLocal) LocalStatus() fleet.LocalStatus {
	return fleet.LocalStatus{Name: "web1", HeartbeatAge: -1}
}

func (fakeLocal) LocalWarnings(context.Context) fleet.WarningList {
	return fleet.WarningList{FleetWide: true}
}

func (fakeLocal) LocalNodes() fleet.LocalNodes {
	return fleet.LocalNodes{AsOf: 1, Nodes: []fleet.LocalNode{{Name: "web1"}}}
}

func TestLocal(t *testing.T) {
	path := filepath.Join(t.TempDir(), "run", "fleet.sock")
	l, err := Listen(path)
	testcheck.NoError(t, err)
	if _, err := Listen(path); fleet.KindOf(err) != fleet.Conflict {
		t.Errorf("a second agent: got %v, want a conflict", err)
	}
	ctx, cancel := context.WithCancel(t.Context())
	var parts sync.WaitGroup
	parts.Go(func() {
		if err := Serve(ctx, l, fakeLocal{}, slog.New(slog.DiscardHandler)); err != nil {
			t.Errorf("serve: %v", err)
		}
	})
	defer parts.Wait()
	defer cancel()

	c := client.OpenLocal(path)
	status, err := c.Status(t.Context())
	if err != nil || status.Name != "web1" {
		t.Errorf("status: got %+v, %v", status, err)
	}
	nodes, err := c.Nodes(t.Context())
	if err != nil || len(nodes.Nodes) != 1 {
		t.Errorf("nodes: got %+v, %v", nodes, err)
	}
	tests := []struct {
		name, request string
		status        string
	}{
		{"right", "GET /v1/LocalStatus HTTP/1.1\r\nHost: local.fleet\r\n\r\n", "200"},
		{"another host's name", "GET /v1/LocalStatus HTTP/1.1\r\nHost: evil.example\r\n\r\n", "403"},
		{"a page's request", "GET /v1/LocalStatus HTTP/1.1\r\nHost: local.fleet\r\nOrigin: https://evil.example\r\n\r\n", "403"},
		{"an operator's operation", "POST /v1/SendCommand HTTP/1.1\r\nHost: local.fleet\r\nContent-Length: 0\r\n\r\n", "404"},
		{"a splice that is none", "POST /v1/Splice HTTP/1.1\r\nHost: local.fleet\r\nContent-Length: 0\r\n\r\n", "400"},
		{"a page's splice", "POST /v1/Splice HTTP/1.1\r\nHost: local.fleet\r\nOrigin: https://evil.example\r\n" +
			"Connection: Upgrade\r\nUpgrade: fleet-splice\r\nContent-Length: 0\r\n\r\n", "403"},
		{"a splice got", "GET /v1/Splice HTTP/1.1\r\nHost: local.fleet\r\nConnection: Upgrade\r\nUpgrade: fleet-splice\r\n\r\n", "4"},
		{"a read of the fleet", "POST /v1/DescribeNodes HTTP/1.1\r\nHost: local.fleet\r\nContent-Length: 0\r\n\r\n", "404"},
	}
	for _, tt := range tests {
		t.Run(tt.name, func(t *testing.T) {
			conn, err := net.Dial("unix", path)
			testcheck.NoError(t, err)
			defer conn.Close()
			if _, err := conn.Write([]byte(tt.request)); err != nil {
				t.Fatal(err)
			}
			buf := make([]byte, 512)
			n, err := conn.Read(buf)
			testcheck.NoError(t, err)
			if !strings.HasPrefix(string(buf[:n]), "HTTP/1.1 "+tt.status) {
				t.Errorf("got %s, want %s", buf[:n], tt.status)
			}
		})
	}
}

func TestLocalSocketOfADeadAgent(t *testing.T) {
	path := filepath.Join(t.TempDir(), "fleet.sock")
	l, err := net.ListenUnix("unix", &net.UnixAddr{Name: path, Net: "unix"})
	testcheck.NoError(t, err)
	l.SetUnlinkOnClose(false)
	testcheck.NoError(t, l.Close())
	again, err := Listen(path)
	if err != nil {
		t.Fatalf("stale socket: %v", err)
	}
	if err := again.Close(); err != nil {
		t.Error(err)
	}
	_, err = client.OpenLocal(filepath.Join(t.TempDir(), "none")).Status(t.Context())
	testcheck.Error(t, err, fleet.Unavailable, "no agent runs on this host")
}

// In a world-writable directory, another user could replace the agent's socket.
func TestLocalSocketInWorldWritableDir(t *testing.T) {
	if runtime.GOOS == "windows" {
		t.Skip("directories have no modes here")
	}
	for mode, refused := range map[fs.FileMode]bool{0o777: true, 0o702: true, 0o777 | fs.ModeSticky: false, 0o775: false, 0o755: false} {
		dir := t.TempDir()
		testcheck.NoError(t, os.Chmod(dir, mode))
		l, err := Listen(filepath.Join(dir, "fleet.sock"))
		if err == nil {
			if err := l.Close(); err != nil {
				t.Error(err)
			}
		}
		if (fleet.KindOf(err) == fleet.Denied) != refused || (err != nil) != refused {
			t.Errorf("a directory of mode %v: %v", mode, err)
		}
	}
}

func (fakeLocal) Trust() *identity.Trust { return &identity.Trust{} }

func (fakeLocal) ConfirmRootKey(fleet.ConfirmRootKeyRequest) (*fleet.RootKeyConfirmation, error) {
	return &fleet.RootKeyConfirmation{}, nil
}
