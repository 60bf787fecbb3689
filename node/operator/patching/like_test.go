package patching

import (
	"fmt"
	"slices"
	"strings"
	"testing"

	"fleet/node/spec/patchspec"
)

func TestCarryVersions(t *testing.T) {
	hosts := []referenceHost{
		{"web1", "Debian12", map[string]string{"libc6.amd64": "1", "nginx.amd64": "1"}},
		{"web2", "Debian12", map[string]string{"libc6.amd64": "1", "tzdata.all": "1"}},
		{"arm", "Debian12", map[string]string{"libc6.arm64": "2", "tzdata.all": "2"}},
		{"next", "Debian13", map[string]string{"libc6.amd64": "3"}},
	}
	merged, _ := patchspec.CarryVersions("Debian12/amd64", "web[1-2]", []string{"libc6.amd64 1", "nginx.amd64 1", "tzdata.all 1"})
	if entries, err := mergeReferenceVersions(hosts); err != nil || len(entries) != 3 || !slices.Contains(entries, merged) {
		t.Errorf("got %q, %v; want three platforms, including %q", entries, err, merged)
	}
	hosts[1].versions["libc6.amd64"] = "2"
	if _, err := mergeReferenceVersions(hosts); !strings.Contains(fmt.Sprint(err), "libc6.amd64 is 1 on web1 and 2 on web2") {
		t.Errorf("hosts that disagree: %v", err)
	}
}
