package inventory

import (
	"os"
	"testing"

	"github.com/godbus/dbus/v5"

	"fleet/node/lib/testcheck"
)

// Old systemd has neither the ByPatterns methods nor the state "alias".
func TestAliasOnOldSystemd(t *testing.T) {
	h := tree(t, map[string]string{"/units/ssh.service": ""})
	testcheck.NoError(t, os.Symlink("ssh.service", h.path("/units/sshd.service")))
	got, err := h.systemdServices(func(method string, result any, _ ...any) error {
		switch method {
		case "ListUnits":
			*result.(*[]unit) = []unit{{Name: "ssh.service", Description: "SSH", Active: "active"}, {Name: "tmp.mount", Active: "active"}}
		case "ListUnitFiles":
			*result.(*[]unitFile) = []unitFile{{"/units/sshd.service", "static"}, {"/units/ssh.service", "enabled"}, {"/units/ssh.socket", "disabled"}}
		default:
			return dbus.Error{Name: "org.freedesktop.DBus.Error.UnknownMethod"}
		}
		return nil
	})
	testcheck.NoError(t, err)
	equal(t, got, []Service{{"ssh.service", "SSH", "Running", "Automatic"}, {"sshd.service", "SSH", "Running", "Automatic"}})
}
