package folders

import (
	"fmt"
	"strings"
	"testing"

	"fleet/node/api/client"
	"fleet/node/lib/testcheck"
	"fleet/node/operator/definitions"
	"fleet/node/spec/folder"
)

// A baseline with a part that the parser drops is rejected as new input, but stays readable once stored.
func TestBaselineWithDroppedPart(t *testing.T) {
	for _, c := range []struct{ fields, want string }{
		{"ApprovalRules: [{PatchFilterGroup: {PatchFilters: {Key: NAME, Values: [a]}}}]", "PatchFilters must be a list"},
		{"GlobalFilters: {PatchFilters: nginx}", "PatchFilters must be a list"},
		{"GlobalFilters: {PatchFilters: [], Severity: Low}", `unknown key "severity"`},
		{"ApprovalRules: [{Severity: null}]", "SEVERITY has no values"},
		{"ApprovalRules: [{ApproveAfterDays: 2 weeks}]", "invalid ApproveAfterDays"},
		{"ApprovalRules: [{ApproveAfterDays: 0.5}]", "invalid ApproveAfterDays"},
		{"Sources: {Name: mirror}", "Sources is not supported"},
		{"RejectedPatches: [a]\nrejected_patches: [b]", "are the same key"},
	} {
		t.Run(c.want, func(t *testing.T) {
			content := "OperatingSystem: SUSE\n" + c.fields
			item := &folder.Item{Type: folder.Baseline, Name: "web", File: "web.yaml", Content: []byte(content)}
			voter := new(newerVoter)
			compare := func() (*Plan, error) {
				return Compare(t.Context(), client.InProcess(voter), "", []*folder.Item{item}, Scope{}, false)
			}

			if _, _, err := definitions.CheckBaseline(item.File, item.Content); !strings.Contains(fmt.Sprint(err), c.want) {
				t.Errorf("put: got %v", err)
			}
			if _, err := compare(); !strings.Contains(fmt.Sprint(err), c.want) {
				t.Errorf("apply: got %v", err)
			}

			voter.store(item.Type, item.Name, content, nil)
			testcheck.NoError(t, check(item))
			plan, err := compare()
			testcheck.NoError(t, err)
			if len(plan.Skipped) > 0 || !strings.Contains(fmt.Sprint(plan.Warnings()), c.want) {
				t.Errorf("apply without a change: skipped %v, warnings %v", plan.Skipped, plan.Warnings())
			}
		})
	}
}
