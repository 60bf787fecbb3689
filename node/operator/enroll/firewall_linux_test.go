package enroll

import (
	"os"
	"path/filepath"
	"slices"
	"testing"

	"fleet/node/lib/testcheck"
	"fleet/node/operator"
	"fleet/node/protocol/bootstrap"
	"fleet/node/system/openssh"
)

// fakeFirewallCmd lists zones as firewalld 1.3 does.
const fakeFirewallCmd = `case $1 in
--get-default-zone) echo public ;;
--get-active-zones) printf 'drop\n  sources: 192.0.2.0/24\ninternal\n  interfaces: eth0\n' ;;
esac
`

// localHost returns a host whose shell runs on this machine, with scripts in place of some programs.
func localHost(t *testing.T, scripts map[string]string) *host {
	t.Helper()
	dir := t.TempDir()
	scripts["ssh"], scripts["id"] = "exec /bin/sh", "echo 0"
	for name, script := range scripts {
		testcheck.NoError(t, os.WriteFile(filepath.Join(dir, name), []byte("#!/bin/sh\n"+script), 0o700))
	}
	t.Setenv("PATH", dir+":"+os.Getenv("PATH"))

	h := &host{Target: Target{SSH: openssh.Destination{Host: "web1", Program: filepath.Join(dir, "ssh")}}}
	testcheck.NoError(t, h.logIn(t.Context()))
	t.Cleanup(h.shell.Close)
	return h
}

// The zone drop has only sources, so it may be a block list.
func TestFirewalldZones(t *testing.T) {
	h := localHost(t, map[string]string{"firewall-cmd": fakeFirewallCmd})
	h.system.firewall, h.facts.Port = bootstrap.Firewalld, 7790

	rules, err := h.firewallRules(t.Context())
	testcheck.NoError(t, err)

	want := []string{
		"firewall-cmd --zone=internal --add-port=7790/tcp --permanent",
		"firewall-cmd --zone=internal --add-port=7790/tcp",
		"firewall-cmd --zone=internal --add-port=7790/udp --permanent",
		"firewall-cmd --zone=internal --add-port=7790/udp",
		"firewall-cmd --zone=public --add-port=7790/tcp --permanent",
		"firewall-cmd --zone=public --add-port=7790/tcp",
		"firewall-cmd --zone=public --add-port=7790/udp --permanent",
		"firewall-cmd --zone=public --add-port=7790/udp",
	}
	if got := operator.Map(rules, bootstrap.FirewallRule.AddCommand); !slices.Equal(got, want) {
		t.Errorf("got the commands %q, want %q", got, want)
	}
}
