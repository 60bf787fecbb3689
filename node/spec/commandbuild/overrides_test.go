package commandbuild

import (
	"strings"
	"testing"
)

// A task or command passes a baseline as a parameter. A blank in it is an error, as it is in a file.
func TestBaselineOverrideWithBlank(t *testing.T) {
	override := func(text string) map[string][]string { return map[string][]string{"BaselineOverride": {text}} }

	err := CheckPatchOverrides(override("OperatingSystem: DEBIAN\nApprovalRules:\n- ApproveAfterDays:\n"))
	if err == nil || !strings.Contains(err.Error(), "ApproveAfterDays is empty") {
		t.Errorf("a blank delay: got the error %v, want one that names it", err)
	}

	// The content of a placeholder is not known yet.
	if err := CheckPatchOverrides(override("{{ssm:/baseline}}")); err != nil {
		t.Errorf("a placeholder: got the error %v, want none", err)
	}
}
