package folder

import (
	"os"
	"path/filepath"
	"strings"
	"testing"

	"fleet/node/fleet"
	"fleet/node/lib/testcheck"
)

func TestGrants(t *testing.T) {
	dir := t.TempDir()
	text := "kind: grants\r\ngrants:\r\n  /app/:\r\n    label: role=web\r\n  /motd:\r\n    - hosts: all\r\n    - {label: [role=db, env=prod], user: [app, www]}\r\n" +
		"  /one: {owner: nightly, hosts: all}\r\n  /two: {Owner: nightly, readers: [{hosts: all, user: app}, {label: a=b}]}\r\n"
	testcheck.NoError(t, os.WriteFile(filepath.Join(dir, "who.yaml"), []byte(text), 0o600))
	items, err := Read(dir)
	if err != nil || len(items) != 4 {
		t.Fatalf("%d grants, %v", len(items), err)
	}
	for i, want := range []string{
		`/app {"Readers":[{"Labels":{"role":"web"}}]}`,
		`/motd {"Readers":[{"Labels":{"env":"prod","role":"db"},"Users":["app","www"]},{}]}`,
	} {
		if got := items[i].Name + " " + string(items[i].Content); items[i].Type != fleet.GrantType || got != want {
			t.Errorf("got %s, want %s", got, want)
		}
	}
	for i, want := range []string{"", "", "nightly", "nightly"} {
		if got := items[i].Attributes[fleet.OwnerAttribute]; got != want {
			t.Errorf("owner of %s: got %q, want %q", items[i].Name, got, want)
		}
	}
	other := t.TempDir()
	if _, err := save(t, other, items); err != nil {
		t.Fatal(err)
	}
	again, err := Read(other)
	if err != nil || !same(items, again) {
		t.Errorf("written and read again: %v, %v", again, err)
	}
	for wrong, want := range map[string]string{
		"kind: grants\n":                                          "no grants defined",
		"kind: grants\ngrants:\n":                                 "no grants defined",
		"kind: grants\ngrants: {}\n/a: {hosts: all}\n":            "no grants defined",
		"kind: grants\ngrants:\n  /: {hosts: all}\n":              "line 3: cannot grant",
		"kind: grants\ngrants:\n  /a: {hosts: all, owner: }\n":    "invalid owner",
		"kind: grants\ngrants:\n  /a: [{hosts: all, owner: x}]\n": "belongs to the whole grant",
		"kind: grants\ngrants:\n  /a: {user: app}\n":              "specify the hosts",
		"kind: grants\ngrants:\n  /a: {label: role}\n":            "expected KEY=VALUE",
		"kind: grants\ngrants:\n  /a: {labl: role=web}\n":         `unknown key "labl"`,
		"kind: grants\ngrants:\n  /a: {hosts: some}\n":            "expected all",
		"kind: grants\ngrants:\n  /a: {hosts: all, label: a=b}\n": "specify the hosts",
	} {
		testcheck.NoError(t, os.WriteFile(filepath.Join(dir, "who.yaml"), []byte(wrong), 0o600))
		if _, err := Read(dir); err == nil || !strings.Contains(err.Error(), want) {
			t.Errorf("%q: %v; want %q", wrong, err, want)
		}
	}
}

func TestGrantWithRepeatedLabel(t *testing.T) {
	parse := func(reader string) error {
		_, err := parseFile("who.yaml", "who.yaml", []byte("kind: grants\ngrants:\n  /a: "+reader))
		return err
	}

	for _, reader := range []string{"{label: [role=web, role=db]}", "{label: role=web, labels: role=db}"} {
		if err := parse(reader); err == nil || !strings.Contains(err.Error(), "more than one value") {
			t.Errorf("%s: got %v, want an error about the label's values", reader, err)
		}
	}

	testcheck.NoError(t, parse("{label: [role=web, role=web]}"))
	testcheck.NoError(t, parse("[{label: role=web}, {label: role=db}]"))
}
