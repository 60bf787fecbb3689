package inventory

import (
	"os"
	"testing"
	"time"

	"github.com/godbus/dbus/v5"

	"fleet/node/lib/testcheck"
	"fleet/node/spec/inventoryspec"
	"fleet/node/system/service"
)

// Old systemd has neither the ByPatterns methods nor the state "alias".
func TestAliasOnOldSystemd(t *testing.T) {
	h := tree(t, map[string]string{"/units/ssh.service": ""})
	testcheck.NoError(t, os.Symlink("ssh.service", h.path("/units/sshd.service")))
	units, files, err := service.ListUnitsWith(func(method string, result any, _ ...any) error {
		switch method {
		case "ListUnits":
			*result.(*[]service.LoadedUnit) = []service.LoadedUnit{{Name: "ssh.service", Description: "SSH", Active: "active"}, {Name: "tmp.mount", Active: "active"}}
		case "ListUnitFiles":
			*result.(*[]service.UnitFile) = []service.UnitFile{{Path: "/units/sshd.service", State: "static"}, {Path: "/units/ssh.service", State: "enabled"}, {Path: "/units/ssh.socket", State: "disabled"}}
		default:
			return dbus.Error{Name: "org.freedesktop.DBus.Error.UnknownMethod"}
		}
		return nil
	})
	testcheck.NoError(t, err)
	equal(t, h.systemdServices(units, files), []inventoryspec.Service{{Name: "ssh.service", DisplayName: "SSH", Status: "Running", StartType: "Automatic"}, {Name: "sshd.service", DisplayName: "SSH", Status: "Running", StartType: "Automatic"}})
}

// A crash loop and a failed mount must show among the services, and a restart long ago must not.
func TestCrashLoopsAndFailedUnits(t *testing.T) {
	units := []service.LoadedUnit{
		{Name: "between.service", Active: "activating", Sub: "auto-restart", Restarts: service.Restarts{Count: 9, AfterFailure: true}},
		{Name: "briefly.service", Active: "active", Sub: "running", Restarts: service.Restarts{Count: 9, SinceStart: time.Second}},
		{Name: "data.mount", Active: "failed"},
		{Name: "home.mount", Active: "active"},
		{Name: "recovered.service", Active: "active", Sub: "running", Restarts: service.Restarts{Count: 9, SinceStart: time.Hour}},
		{Name: "session-1.scope", Active: "failed"},
	}

	got := tree(t, nil).systemdServices(units, nil)

	equal(t, got, []inventoryspec.Service{
		{Name: "between.service", Status: "Failed", Restarts: "9"},
		{Name: "briefly.service", Status: "Running", Restarts: "9"},
		{Name: "data.mount", Status: "Failed"},
		{Name: "recovered.service", Status: "Running"},
	})
}

// Where /bin is a link to /usr/bin, the pattern /bin/* still lists the programs.
func TestFilesBelowALink(t *testing.T) {
	h := tree(t, map[string]string{"/usr/bin/su": "", "/inventory/files": "/bin/*"})
	testcheck.NoError(t, os.Symlink("usr/bin", h.path("/bin")))

	files, err := h.files(t.Context(), h.path("/inventory"))

	testcheck.NoError(t, err)
	if len(files) != 1 || files[0].Path != "/bin/su" {
		t.Errorf("got %v, want /bin/su", files)
	}
}
