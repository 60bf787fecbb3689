package inventory

import (
	"os"
	"testing"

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
