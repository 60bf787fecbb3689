package patch

import (
	"fmt"
	"testing"

	"fleet/node/spec/patchspec"
)

func TestSummaryCounts(t *testing.T) {
	s := (&Saved{Last: &patchspec.Report{Format: patchspec.ScanFormat, Product: "RockyLinux9", RebootOption: "NoReboot", Stale: "changed", Patches: []patchspec.Patch{
		{State: patchspec.Missing, Classification: patchspec.SecurityClass, Severity: "Critical", Level: "HIGH"},
		{State: patchspec.Failed, Classification: patchspec.SecurityClass},
		{State: patchspec.Missing, Classification: "Bugfix"},
		{State: patchspec.InstalledOther, Classification: patchspec.SecurityClass},
	}}}).summary()
	same(t, "critical, security, other", fmt.Sprintln(s.CriticalNonCompliantCount, s.SecurityNonCompliantCount, s.OtherNonCompliantCount), "1 2 1\n")
	same(t, "severity, reboot option, problem", fmt.Sprintln(s.NonCompliantSeverity, s.RebootOption, s.Problem), "HIGH NoReboot stale: changed\n")
}
