package cli

import (
	"context"
	"path/filepath"
	"strings"
	"testing"

	"fleet/node/api/localapi"
	"fleet/node/fleet"
	"fleet/node/system/service"
)

// leaver is a fake local agent that supports leaving the fleet.
type leaver struct {
	localapi.Agent
	dir, role string
}

func (l leaver) LocalStatus() fleet.LocalStatus {
	return fleet.LocalStatus{Name: "host1", InstanceId: "mi-0123456789abcdef0", FleetName: "acme", Role: l.role, DataDir: l.dir}
}

func (l leaver) Leave(_ context.Context, req fleet.LeaveRequest) (*fleet.LeaveResult, func(), error) {
	return &fleet.LeaveResult{FleetName: "acme", InstanceId: "mi-0123456789abcdef0", Name: "host1", DataDir: l.dir, At: 1772366400, Unreported: 2}, func() {}, nil
}

// TestLeaveDisablesTheService checks that leave stops the service only if it belongs to the
// host that left.
func TestLeaveDisablesTheService(t *testing.T) {
	for name, c := range map[string]struct {
		role, runs string // runs selects the data directory that the service uses
		installed  bool
		code       int
		calls      string
		want       string // expected in stdout or stderr
	}{
		"its own":         {fleet.RoleNameAgent, "d", true, 0, "disable", "service    stopped and disabled"},
		"another's":       {fleet.RoleNameAgent, "other", true, 0, "", "did not accept 2 results in time"},
		"none":            {fleet.RoleNameAgent, "d", false, 0, "", "left       fleet acme on "},
		"of an eligible":  {fleet.RoleNameEligible, "d", true, 1, "", "is a voter: it cannot leave the fleet"},
		"of a voting one": {fleet.RoleNameVoter, "d", true, 1, "", "is a voter: it cannot leave the fleet"},
	} {
		t.Run(name, func(t *testing.T) {
			f := &fakeService{}
			w, dir := withService(t, f)
			config := filepath.Join(dir, "service.yaml")
			placeFile(t, config, "version: 1\ndata-dir: "+filepath.Join(dir, c.runs)+"\n")
			f.status = service.Status{Installed: c.installed, Running: c.installed, Config: config}
			socket := serveLocal(t, dir, leaver{dir: filepath.Join(dir, "d"), role: c.role})
			code := w.run(t, "leave", "--yes", "--socket", socket)
			if both := w.stdout.String() + w.stderr.String(); code != c.code || !strings.Contains(both, c.want) {
				t.Errorf("exit %d\n%s\nwant %q", code, both, c.want)
			}
			if f.called() != c.calls {
				t.Errorf("calls %q, want %q", f.called(), c.calls)
			}
		})
	}
}
