package cmdenv

import (
	"testing"

	"github.com/goccy/go-yaml"
)

func TestYAMLOutputKeepsLeadingTab(t *testing.T) {
	text, err := EncodeResult(map[string]string{"Value": "\tone\ntwo"}, FormYAML)
	var back map[string]string
	if err != nil || yaml.Unmarshal([]byte(text), &back) != nil || back["Value"] != "\tone\ntwo" {
		t.Errorf("%q, %v is read as %q", text, err, back)
	}
}
