package document

import (
	"encoding/json"
	"os"
	"path/filepath"
	"strings"
	"testing"

	"fleet/node/fleet"
)

// Every released digest still selects its version, and a bare name selects
// version 1, also in a nested step.
func TestCorpus(t *testing.T) {
	files, _ := filepath.Glob("testdata/corpus/*/builtin.json")
	if len(files) == 0 {
		t.Fatal("no corpus")
	}
	for _, file := range files {
		var released map[string]string
		b, err := os.ReadFile(file)
		if err == nil {
			err = json.Unmarshal(b, &released)
		}
		if err != nil {
			t.Fatal(err)
		}
		for key, digest := range released {
			name, version, _ := strings.Cut(key, " ")
			if _, got, _ := BuiltinByDigest(name, digest); got != version {
				t.Errorf("%s: the digest of %s selects version %q", file, key, got)
			}
			names := []string{name + ":" + version}
			if version == "1" {
				names = append(names, name)
			}
			for _, asked := range names {
				outer := parse(t, `{"schemaVersion": "2.2", "mainSteps": [{"action": "aws:downloadContent", "name": "get",
					"inputs": {"sourceType": "SSMDocument", "sourceInfo": {"name": "`+asked+`"}}}]}`)
				bound, err := Bind(outer, nil, nil)
				if err != nil {
					t.Fatal(err)
				}
				if content, _ := CarriedBy(bound)(Documents, asked); fleet.Sum(content).String() != digest {
					t.Errorf("%s: the content of %s changed", file, asked)
				}
			}
		}
	}
}

func TestBuiltinFor(t *testing.T) {
	for parameter, want := range map[string]string{"RebootOption": "1", Stored: "1", "Preview": "2", "AllowRemove": "2", "Via": "3", "Health": "4", "Typo": "4"} {
		if _, got, _ := BuiltinFor("AWS-RunPatchBaseline", map[string][]string{"Operation": {"Scan"}, parameter: {""}}); got != want {
			t.Errorf("with %s: version %q, want %s", parameter, got, want)
		}
	}
	if _, version, ok := Builtin("AWS-RunPatchBaseline:99"); ok {
		t.Errorf("version 99 selects version %s", version)
	}
}
