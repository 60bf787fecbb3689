package resource

import (
	"fmt"
	"os"
	"path/filepath"
	"testing"

	"golang.org/x/sys/windows"
	"golang.org/x/sys/windows/svc"
	"golang.org/x/sys/windows/svc/mgr"

	"fleet/node/document"
	"fleet/node/feature/resource/domainjoin"
	"fleet/node/feature/resource/ports"
	"fleet/node/fleet"
)

func TestMain(m *testing.M) {
	if len(os.Args) == 3 && os.Args[1] == "service" {
		svc.Run("test", configuredService(os.Args[2]))
		return
	}
	m.Run()
}

// configuredService is a test service that copies its configuration file to PATH.loaded on
// startup. If the content is "bad", it exits with code 0 instead.
type configuredService string

func (path configuredService) Execute(_ []string, requests <-chan svc.ChangeRequest, status chan<- svc.Status) (bool, uint32) {
	content, _ := os.ReadFile(string(path))
	if string(content) == "bad" {
		return false, 0
	}
	os.WriteFile(string(path)+".loaded", content, 0o600)
	status <- svc.Status{State: svc.Running, Accepts: svc.AcceptStop}
	for (<-requests).Cmd != svc.Stop {
	}
	return false, 0
}

func TestWindowsService(t *testing.T) {
	m, err := mgr.Connect()
	if err == windows.ERROR_ACCESS_DENIED {
		t.Skip("requires an administrator")
	}
	r, name, config := newRig(t), "fleet test$"+fleet.RandomID(), filepath.Join(t.TempDir(), "config")
	r.must(err)
	defer m.Disconnect()
	r.system.services.DaemonSettle = 0
	program, _ := os.Executable()
	s, err := m.CreateService(name, program, mgr.Config{StartType: mgr.StartDisabled, DisplayName: "The " + name}, "service", config)
	r.must(err)
	defer func() { s.Control(svc.Stop); s.Delete(); s.Close() }()
	snapshot := func() string {
		var c struct {
			windows.QUERY_SERVICE_CONFIG
			_ [4096]byte
		}
		r.must(windows.QueryServiceConfig(s.Handle, &c.QUERY_SERVICE_CONFIG, 4096, new(uint32)))
		st, err := s.Query()
		r.must(err)
		loaded, _ := os.ReadFile(config + ".loaded")
		return fmt.Sprintln(st.State, c.StartType, string(loaded))
	}
	want := func(state ...any) {
		t.Helper()
		if got := snapshot(); got != fmt.Sprintln(state...) {
			t.Fatalf("got %s, want %v", got, state)
		}
	}
	r.refuses(ensureService, rigInputs{"name": name}, "is disabled", snapshot)
	r.refuses(ensureService, rigInputs{"name": name + "x"}, "does not exist", snapshot)
	r.refuses(ensureService, rigInputs{"name": "The " + name, "state": "stopped"}, "display name", snapshot)
	r.refuses(ensureService, rigInputs{"name": "Fleet", "state": "stopped", "check": true}, "refusing", snapshot)
	r.reports(ensureService, rigInputs{"name": name + "x", "state": "stopped"}, "unchanged")
	r.reports(ensureService, rigInputs{"name": name + "x", "check": true}, "does not exist yet")
	r.converges(ensureService, rigInputs{"name": name, "state": "running", "enabled": true}, snapshot)
	want(svc.Running, mgr.StartAutomatic, "")

	r.converges(ensureFile, rigInputs{"path": config, "content": "one", "reload": name}, snapshot)
	r.refuses(ensureFile, rigInputs{"path": config, "content": "bad", "restart": name, "guard": true}, "rolled back", snapshot)
	want(svc.Running, mgr.StartAutomatic, "one")
	if got := r.run(t.Context(), ensureFile, rigInputs{"path": config, "content": "bad", "restart": name}); got.State != fleet.Failed {
		t.Errorf("a failed restart: %+v", got)
	}
	r.converges(ensureFile, rigInputs{"path": config, "content": "two", "restart": name}, snapshot)
	r.converges(ensureService, rigInputs{"name": name, "enabled": false}, snapshot)
	want(svc.Running, mgr.StartManual, "two")

	r.converges(ensureService, rigInputs{"name": name, "state": "stopped"}, snapshot)
	r.reports(ensureFile, rigInputs{"path": config, "content": "three", "restart": name}, "set the content")
	want(svc.Stopped, mgr.StartManual, "two")
}

func TestWindowsUnsupported(t *testing.T) {
	r := newRig(t)
	for _, action := range []string{document.ActionPackage, document.ActionUser} {
		if got := r.run(t.Context(), action, nil); got.Reason != action+" is not supported on windows" {
			t.Errorf("%s: %+v", action, got)
		}
	}
	r.refuses(document.ActionPort, rigInputs{"port": "23", "backend": "ufw", "check": true}, "not available on Windows", func() string { return "" })
}

// Wine implements the firewall API only as stubs, which must not be mistaken for an empty policy.
func TestWindowsFirewallRead(t *testing.T) {
	p, err := ports.SystemFirewall().Read()
	if (err != nil) != underWine() || err == nil && p.Profiles == 0 {
		t.Errorf("got %+v, %v", p, err)
	}
	t.Log(err)
}

func TestWindowsMembership(t *testing.T) {
	if domain, _, err := domainjoin.SystemAction().NetSetup.Membership(); err != nil || underWine() && domain != "" {
		t.Errorf("got %q, %v", domain, err)
	}
}

func underWine() bool {
	return windows.NewLazySystemDLL("ntdll.dll").NewProc("wine_get_version").Find() == nil
}
