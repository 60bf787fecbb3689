package softwarepkg

import (
	"slices"
	"strings"
	"testing"
)

// SSM's agent, checkAlreadyInstalled in plugins/configurepackage: a package that was being installed
// is validated first, and installed again only if that fails.
func TestValidateDecidesAfterAReboot(t *testing.T) {
	for _, test := range []struct{ name, install, afterReboot string }{
		{"always reboots", "touch done; exit 194", "validate-1"},
		{"two phases", "[ -e begun ] && exec touch done; touch begun; exit 194", "validate-1 install-1 validate-1"},
	} {
		t.Run(test.name, func(t *testing.T) {
			h := newHost(t)
			h.store("1", map[string]string{"install.sh": test.install, "validate.sh": "[ -e done ]"})
			step := inputs{"version": "1"}

			h.expect(step, "exit code 194", "install-1", "incomplete")
			h.check(h.again(t.Context(), step), "", test.afterReboot, "1 installed")
		})
	}
}

// SSM's agent, getEnvVars in plugins/configurepackage/ssminstaller.
func TestScriptsGetDistributorVariables(t *testing.T) {
	h := newHost(t)
	h.store("1", map[string]string{"install.sh": `echo "$BWS_ACTION_NAME on $BWS_INSTANCE_ID, ${BWS_PLATFORM_NAME:?}"`})
	h.expect(inputs{"version": "1"}, "", "install-1", "1 installed")
	if want := "install on " + string(h.ID()); !strings.Contains(h.output.String(), want) {
		t.Errorf("got %q, want %q", h.output.String(), want)
	}

	agentEnv := map[string]string{"HTTPS_PROXY": "http://proxy.example.com", "no_proxy": "localhost"}
	got := proxyEnv(func(name string) string { return agentEnv[name] })
	if want := []string{"https_proxy=http://proxy.example.com", "no_proxy=localhost"}; !slices.Equal(got, want) {
		t.Errorf("got %q, want %q", got, want)
	}
}
