package definition

import (
	"strings"
	"testing"
)

// A value in the rules is blank, for example because it was commented out. New input is rejected, but a
// stored baseline stays readable.
func TestBlankValuesInRules(t *testing.T) {
	for text, want := range map[string]string{
		"ApprovalRules:\n- # Section: web":                            "rule 1 is empty",
		"ApprovalRules:\n- Section: web\n-":                           "rule 2 is empty",
		"ApprovalRules:\n- ApproveAfterDays:":                         "ApproveAfterDays is empty",
		"ApprovalRules:\n- approve_until_date:":                       "ApproveUntilDate is empty",
		"ApprovalRules:\n- ApproveAfterDays:\n  ApproveUntilDate:":    "ApproveAfterDays is empty",
		"ApprovalRules:\n- EnableNonSecurity:":                        "EnableNonSecurity is empty",
		"ApprovalRules:\n- ComplianceLevel:":                          "ComplianceLevel is empty",
		"ApprovalRules:\n- PatchFilterGroup:":                         "PatchFilterGroup is empty",
		"ApprovalRules:\n- PatchFilterGroup:\n    PatchFilters:":      "PatchFilters is empty",
		"ApprovalRules:\n- PatchFilterGroup: {PatchFilters: [null]}":  "filter 1 is empty",
		"ApprovalRules:\n  PatchRules:":                               "PatchRules is empty",
		"ApprovalRules:":                                              "ApprovalRules is empty",
		"GlobalFilters:\nApprovalRules: [{Classification: Security}]": "GlobalFilters is empty",
	} {
		content := []byte("OperatingSystem: DEBIAN\n" + text + "\n")

		if _, err := ParseNewBaseline(content); err == nil || !strings.Contains(err.Error(), want) {
			t.Errorf("new input %q: got the error %v, want %q", text, err, want)
		}
		if _, err := ParseBaseline(content); err != nil {
			t.Errorf("stored baseline %q: got the error %v, want none", text, err)
		}
	}
}

// Programs write null for the date that a rule does not use. The other date leaves no doubt.
func TestUnusedDateMayBeNull(t *testing.T) {
	for _, rule := range []string{
		`{"ApproveAfterDays": 7, "ApproveUntilDate": null}`,
		`{"ApproveAfterDays": null, "ApproveUntilDate": "2026-07-01"}`,
	} {
		if _, err := ParseNewBaseline([]byte(`{"OperatingSystem": "DEBIAN", "ApprovalRules": [` + rule + `]}`)); err != nil {
			t.Errorf("%s: got the error %v, want none", rule, err)
		}
	}
}
