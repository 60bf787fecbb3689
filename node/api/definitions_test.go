package api

import (
	"net/http"
	"strings"
	"testing"

	"fleet/node/api/client"
)

func TestBaselinesForAnOlderClient(t *testing.T) {
	f := newFixture(t)
	f.define("Baseline", "debian", []byte("OperatingSystem: DEBIAN"))
	f.define("Baseline", "laptops", []byte("OperatingSystem: MACOS"))
	for level, listed := range map[string]bool{"": false, "6": true} {
		_, body := f.post("DescribeDefinitions", `{"Type": "Baseline"}`, http.Header{client.LevelHeader: {level}})
		if !strings.Contains(body, "debian") || strings.Contains(body, "laptops") != listed {
			t.Errorf("client at level %q: got %s", level, body)
		}
	}
}
