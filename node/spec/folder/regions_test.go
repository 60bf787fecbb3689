package folder

import (
	"fmt"
	"slices"
	"strings"
	"testing"
)

// In SSM's API, a Parameter's ARN includes its region: each region has its own values and versions.
func TestImportWarnsOfTwoRegions(t *testing.T) {
	const export = `[{"Name": "/url", "Type": "String", "Value": "v%[2]d", "Version": %[2]d, "ARN": "arn:aws:ssm:%[1]s:111122223333:parameter/url"}]`
	namesWinner := func(n Note) bool { return strings.Contains(n.Text, "the value from b.json is used") }

	for region, wantWarning := range map[string]bool{"eu-north-1": false, "us-east-1": true} {
		im := new(Import)
		im.File("b.json", fmt.Appendf(nil, export, region, 2))
		im.File("a.json", fmt.Appendf(nil, export, "eu-north-1", 1))
		if slices.ContainsFunc(im.Warnings, namesWinner) != wantWarning {
			t.Errorf("%s: got %q", region, im.Warnings)
		}
	}
}
