package softwarepkg

import (
	"math"
	"os"
	"path/filepath"
	"strings"
	"testing"

	"fleet/node/fleet"
	"fleet/node/lib/testcheck"
)

func withPort(port string) inputs {
	return inputs{"version": "1", "additionalArguments": inputs{"SSM_PORT": port}}
}

// storeService stores version 1, which writes its port to the file "service" and rejects the port "bad".
func (h *testHost) storeService() (digest string) {
	logPort := `printf '%s ' "$SSM_PORT" >>` + h.File("log") + "\n"
	configure := logPort + `[ "$SSM_PORT" != bad ] && echo "$SSM_PORT" >` + h.File("service")
	return h.store("1", map[string]string{
		"install.sh":   configure,
		"update.sh":    configure,
		"uninstall.sh": logPort,
		"validate.sh":  `grep -qx "$SSM_PORT" ` + h.File("service"),
	})
}

func TestChangedArguments(t *testing.T) {
	h := newHost(t)
	h.storeService()
	h.expect(withPort("80"), "", "install-1 80 validate-1", "1 installed")
	h.expect(withPort("81"), "", "uninstall-1 80 install-1 81 validate-1", "1 installed")
	h.expect(withPort("81"), "", "validate-1", "1 installed")
	h.expect(inputs{"version": "1"}, "", "validate-1", "1 installed")

	updated := withPort("82")
	updated["installationType"] = inPlace
	h.expect(updated, "", "update-1 82 validate-1", "1 installed")

	const rolledBack = "uninstall-1 82 install-1 bad uninstall-1 bad install-1 82 validate-1"
	h.expect(withPort("bad"), "rolled back to 1", rolledBack, "1 installed")
	h.attempt = math.MaxUint32 // a scheduled run
	h.expect(withPort("bad"), "do not try again", "", "1 installed")
}

func TestDeletedFilesAreInstalledAgain(t *testing.T) {
	h := newHost(t)
	digest := h.storeService()
	h.expect(withPort("80"), "", "install-1 80 validate-1", "1 installed")

	testcheck.NoError(t, os.Remove(h.File("service")))
	h.expect(inputs{"version": "1"}, "", "validate-1 install-1 80 validate-1", "1 installed")

	testcheck.NoError(t, os.RemoveAll(filepath.Join(h.part.dir("agent"), digest)))
	h.expect(inputs{"version": "1"}, "", "install-1 80 validate-1", "1 installed")
}

// An empty script would succeed.
func TestDamagedScriptsDoNotRun(t *testing.T) {
	h := newHost(t)
	folder := filepath.Join(h.part.dir("agent"), h.storeService())
	h.expect(withPort("80"), "", "install-1 80 validate-1", "1 installed")

	testcheck.NoError(t, os.Truncate(filepath.Join(folder, "validate.sh"), 0))
	h.expect(withPort("80"), "", "install-1 80 validate-1", "1 installed")

	testcheck.NoError(t, os.Truncate(filepath.Join(folder, "uninstall.sh"), 0))
	h.expect(inputs{"action": "Uninstall"}, "is damaged", "", "1 installed")
	h.expect(withPort("80"), "", "install-1 80 validate-1", "1 installed")
	h.expect(inputs{"action": "Uninstall"}, "", "uninstall-1 80", "")
}

func TestCheckChangesNothing(t *testing.T) {
	h := newHost(t)
	h.storeService()
	h.store("2", nil)
	check := func(in inputs, scripts, installed, want string) {
		t.Helper()
		in["check"] = "True"
		h.output.Reset()
		h.expect(in, "", scripts, installed)

		_, got, _ := strings.Cut(h.output.String(), fleet.WouldChangePrefix)
		if strings.TrimSpace(got) != want {
			t.Errorf("got %q, want the change %q", h.output.String(), want)
		}
	}

	check(withPort("80"), "", "", "install agent 1")
	if _, err := os.Stat(h.File(DirName)); err == nil {
		t.Error("the check stored files")
	}

	h.expect(withPort("80"), "", "install-1 80 validate-1", "1 installed")
	check(withPort("80"), "validate-1", "1 installed", "")
	check(withPort("81"), "", "1 installed", "reinstall agent 1: additionalArguments changed")
	check(inputs{"version": "2"}, "", "1 installed", "install agent 2, replacing 1")
	check(inputs{"action": "Uninstall"}, "", "1 installed", "uninstall agent 1")

	testcheck.NoError(t, os.Remove(h.File("service")))
	check(withPort("80"), "validate-1", "1 installed", "reinstall agent 1: validate.sh failed with exit code 2")
	h.expect(inputs{"version": "2", "check": "maybe"}, "check must be true or false", "", "1 installed")
}
