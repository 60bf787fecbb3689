package querycmd

import (
	"encoding/json"
	"fmt"
	"slices"
	"strings"
	"testing"
	"time"

	"fleet/node/cli/cmdenv"
	"fleet/node/operator/compliance"
	"fleet/node/operator/patching"
	"fleet/node/spec/findingspec"
)

func TestASFFRequestsHoldAHundredFindings(t *testing.T) {
	s := &compliance.Standing{Rule: "ssl", Severity: "HIGH"}
	for i := range 201 {
		s.Hosts = append(s.Hosts, compliance.Verdict{Name: fmt.Sprint("web", i), Status: patching.Unknown, Rows: []map[string]any{{"Path": "confidential"}}})
	}
	var out strings.Builder
	env := &cmdenv.Env{Out: &out, Now: time.Now}
	err := printASFF(env, compliance.NewReport([]*compliance.Standing{s}), findingspec.Account{})
	var sizes []int
	for line := range strings.Lines(out.String()) {
		var request struct{ Findings []any }
		if err := json.Unmarshal([]byte(line), &request); err != nil {
			t.Fatal(err)
		}
		sizes = append(sizes, len(request.Findings))
	}
	if err != nil || !slices.Equal(sizes, []int{100, 100, 1}) {
		t.Errorf("requests of %v findings, %v", sizes, err)
	}
	if strings.Contains(out.String(), "PASSED") || strings.Contains(out.String(), "confidential") {
		t.Error("an unknown host passed, or a row is in the findings")
	}
}
