package folder

import (
	"strings"
	"testing"
)

func TestHardeningLabelsSplitAtComma(t *testing.T) {
	_, err := ParseHardeningGroup([]byte("kind: hardening-group\nContent: a.xml\nProfile: p\nLabels: [role=web,db]\n"))
	if err == nil || !strings.Contains(err.Error(), `write "role=web,db" in quotes`) {
		t.Errorf("got %v, want an error about the comma", err)
	}
}
