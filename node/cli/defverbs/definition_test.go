package defverbs

import (
	"strings"
	"testing"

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
	diff := strings.Join(diffVersions(from, to, document.Readable), "\n")
	if !strings.Contains(diff, "+motd: new") {
		t.Errorf("the diff lacks the changed line of the file:\n%s", diff)
	}
}
