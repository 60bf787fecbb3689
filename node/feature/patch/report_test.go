package patch

import (
	"fmt"
	"testing"
)

func TestSummaryCounts(t *testing.T) {
	s := (&Saved{Last: &Report{Format: ScanFormat, Product: "RockyLinux9", RebootOption: "NoReboot", Stale: "changed", Patches: []Patch{
		{State: Missing, Classification: SecurityClass, Severity: "Critical", Level: "HIGH"},
		{State: Failed, Classification: SecurityClass},
		{State: Missing, Classification: "Bugfix"},
		{State: InstalledOther, Classification: SecurityClass},
	}}}).summary()
	same(t, "critical, security, other", fmt.Sprintln(s.CriticalNonCompliantCount, s.SecurityNonCompliantCount, s.OtherNonCompliantCount), "1 2 1\n")
	same(t, "severity, reboot option, problem", fmt.Sprintln(s.NonCompliantSeverity, s.RebootOption, s.Problem), "HIGH NoReboot stale: changed\n")
}
