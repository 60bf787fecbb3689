package document

import (
	"fmt"
	"slices"
	"strings"
	"testing"
)

// inspectSteps inspects a document whose steps have the form "ACTION INPUTS", separated by semicolons.
func inspectSteps(t *testing.T, steps string) Inspection {
	t.Helper()
	text := "schemaVersion: '2.2'\nmainSteps:\n"
	for i, step := range strings.Split(steps, "; ") {
		action, inputs, _ := strings.Cut(step, " ")
		text += fmt.Sprintf("- {action: 'fleet:%s', name: s%d, inputs: {%s}}\n", action, i, inputs)
	}
	d, err := Parse([]byte(text))
	if err != nil {
		t.Fatalf("%s: %v", steps, err)
	}
	return Inspect(d, nil)
}

// An edit names what the old version has set up, unless the new one still decides about it.
func TestLeftovers(t *testing.T) {
	const key = "ssh-ed25519 AAAAC3NzaC1lZDI1NTE5AAAAIAEBAQEBAQEBAQEBAQEBAQEBAQEBAQEBAQEBAQEBAQEB"
	for _, c := range []struct{ old, next, want string }{
		{"file path: /a, content: x", "file path: /a, content: y", ""},
		{"file path: /a", "file path: /b", "path /a"},
		{"file path: /a", "file path: /a, state: absent", ""},
		{"file path: /a, state: absent", "file path: /b", ""},
		{"file path: /a, check: true", "file path: /b", ""},
		{"file forEach: [/a, /b]", "file forEach: [/b]", "path /a"},
		{"line path: /a, line: k=1", "line path: /a, line: k=2", "a line in /a"},
		{"line path: /a, line: k=1", "line path: /a, line: k=2, regexp: ^k=", ""},
		{"line path: /a, line: k=1", "file path: /a, content: x", ""},
		{"package name: [a, b]", "package name: b=2", "package a"},
		{"port port: 22, source: 10.1.2.3/8", "port port: 22, source: 10.2.0.0/16", "open 22/tcp from 10.0.0.0/8"},
		{"port port: 22", "port port: 22, state: closed", ""},
		{"user name: ann, groups: [adm, sudo]", "user name: ann, groups: adm", "user ann in group sudo"},
		{"user name: ann, groups: sudo", "user name: ann, removeGroups: sudo", ""},
		{"user name: ann, groups: sudo", "user name: ann, state: absent", ""},
		{"user name: ann, authorizedKeys: " + key, "user name: ann", "SSH key SHA256:RXm/ruZ0eTzRXKwi1AQEDynB0VgHQ2ac9KPSFdf/YnA of user ann"},
		{"user name: ann, authorizedKeys: " + key, "user name: ann, authorizedKeys: restrict " + key, ""},
		{"user name: ann, authorizedKeys: " + key, "user name: ann, exclusiveKeys: true", ""},
	} {
		resources, rules := inspectSteps(t, c.old).Leftovers(inspectSteps(t, c.next))

		if got := strings.Join(slices.Concat(resources, rules), ", "); got != c.want {
			t.Errorf("from %q to %q: got %q, want %q", c.old, c.next, got, c.want)
		}
	}
}

// A host gets the rules of all items and steps in order, except those that only check.
func TestPortRules(t *testing.T) {
	x := inspectSteps(t, "port port: 80, forEach: [80, 53/udp]; port port: 25, check: true; port port: 20-23, state: Closed")

	got := x.PortRules(PlatformLinux)

	if want := []string{"open 80/tcp", "open 53/udp", "closed 20-23/tcp"}; !slices.Equal(got, want) {
		t.Errorf("got %q, want %q", got, want)
	}
}
