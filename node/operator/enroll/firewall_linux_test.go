package enroll

import (
	"os"
	"os/exec"
	"path/filepath"
	"testing"
)

// fakeFirewallCmd lists zones as firewalld 1.3 does, and prints the arguments of other calls.
const fakeFirewallCmd = `#!/bin/sh
case $1 in
--get-default-zone) echo public ;;
--get-active-zones) printf 'drop\n  sources: 192.0.2.0/24\ninternal\n  interfaces: eth0\n' ;;
*) echo "$*" ;;
esac
`

func TestFirewalldZones(t *testing.T) {
	dir := t.TempDir()
	if err := os.WriteFile(filepath.Join(dir, "firewall-cmd"), []byte(fakeFirewallCmd), 0o700); err != nil {
		t.Fatal(err)
	}
	t.Setenv("PATH", dir+":"+os.Getenv("PATH"))

	const want = `--zone=public --add-port=7790/tcp --add-port=7790/udp --permanent
--zone=public --add-port=7790/tcp --add-port=7790/udp
--zone=internal --add-port=7790/tcp --add-port=7790/udp --permanent
--zone=internal --add-port=7790/tcp --add-port=7790/udp
`
	got, err := exec.CommandContext(t.Context(), "sh", "-c", "port=7790; "+firewalldScript).CombinedOutput()
	if err != nil || string(got) != want {
		t.Errorf("got %v and the calls:\n%swant:\n%s", err, got, want)
	}
}
