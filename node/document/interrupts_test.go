package document

import (
	"testing"

	"fleet/node/lib/testcheck"
)

func TestMayInterrupt(t *testing.T) {
	for _, c := range []struct {
		action, inputs string
		want           bool
	}{
		{"aws:runShellScript", `runCommand: [backup]`, true},
		{"aws:softwareInventory", `applications: Enabled`, false},
		{"fleet:package", `name: nginx`, true},
		{"fleet:package", `name: nginx, check: true`, false},
		{"fleet:service", `name: nginx, state: running`, false},
		{"fleet:service", `name: nginx, state: Stopped`, true},
		{"fleet:service", `forEach: [a, {name: b, state: stopped}]`, true},
		{"fleet:file", `path: /a, content: x, reload: nginx`, false},
		{"fleet:file", `path: /a, content: x, restart: nginx`, true},
		{"fleet:line", `path: /a, line: x, restart: [nginx]`, true},
		{"fleet:user", `name: ann, state: absent`, false},
	} {
		d, err := Parse([]byte("schemaVersion: '2.2'\nmainSteps: [{name: s, action: '" + c.action + "', inputs: {" + c.inputs + "}}]"))
		testcheck.NoError(t, err)
		steps, _, err := ResolveCommand(d, nil, nil)
		testcheck.NoError(t, err)

		if got := steps[0].MayInterrupt(); got != c.want {
			t.Errorf("%s with %s: got %t, want %t", c.action, c.inputs, got, c.want)
		}
	}
}
