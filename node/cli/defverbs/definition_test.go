package defverbs

import (
	"strings"
	"testing"

	"fleet/node/cli/cmdenv"
	"fleet/node/document"
	"fleet/node/fleet"
	"fleet/node/lib/testcheck"
)

func documentWithMotd(t *testing.T, motd string) *fleet.DefinitionView {
	t.Helper()
	text := []byte(`schemaVersion: "2.2"
mainSteps:
  - {action: "fleet:file", name: motd, inputs: {path: /etc/motd, source: motd}}
`)
	d, err := document.Parse(text)
	testcheck.NoError(t, err)
	whole, err := d.WithSources(text, map[string]document.SourceFile{"motd": {Type: document.SourceRegular, Content: motd}})
	testcheck.NoError(t, err)
	return &fleet.DefinitionView{Content: string(whole)}
}

func TestDiffExpandsEmbeddedFiles(t *testing.T) {
	from := documentWithMotd(t, "hello\nold\n")
	to := documentWithMotd(t, "hello\nnew\n")
	for _, terminal := range []bool{true, false} {
		diff := strings.Join(diffVersions(&cmdenv.Env{OutTTY: terminal}, from, to), "\n")
		if expanded := strings.Contains(diff, "+motd: new"); expanded != terminal {
			t.Errorf("terminal: %t, diff:\n%s", terminal, diff)
		}
	}
}
