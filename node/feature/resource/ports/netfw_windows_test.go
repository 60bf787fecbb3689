package ports

import (
	"os/exec"
	"testing"

	"golang.org/x/sys/windows/registry"
)

func TestWindowsFirewallGroupPolicy(t *testing.T) {
	create := func(parent registry.Key, path string) registry.Key {
		key, _, err := registry.CreateKey(parent, path, registry.ALL_ACCESS)
		if err != nil {
			t.Fatal(err)
		}
		t.Cleanup(func() { key.Close() })
		return key
	}
	const scratch = `Software\fleet-firewall-test`
	t.Cleanup(func() { exec.Command("reg", "delete", `HKCU\`+scratch, "/f").Run() })
	root := create(registry.CURRENT_USER, scratch)
	create(root, firewallPolicyKey+"unset")
	create(root, firewallPolicyKey+"off").SetDWordValue("EnableFirewall", 0)
	create(root, firewallPolicyKey+"on").SetDWordValue("EnableFirewall", 1)
	for _, local := range []bool{false, true} {
		for profile, want := range map[string]bool{"absent": local, "unset": local, "off": false, "on": true} {
			if got, err := firewallEnabled(root, profile, local); got != want || err != nil {
				t.Errorf("policy %s, local %v: got %v, %v", profile, local, got, err)
			}
		}
	}
}
