package cmdenv

import (
	"strings"
	"testing"
)

func TestParseCompletionCache(t *testing.T) {
	for name, text := range map[string]string{
		"nothing": "", "another version": `{"version":2,"values":{}}`, "unknown member": `{"version":1,"values":{},"x":1}`,
		"too long": `{"version":1,"values":{"nodes":["` + strings.Repeat("a", maxCompleteFile) + `"]}}`,
	} {
		if o, err := parseCompletionCache([]byte(text)); err == nil {
			t.Errorf("%s: got %+v", name, o)
		}
	}
}
