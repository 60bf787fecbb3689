package definition

import (
	"maps"
	"slices"

	"fleet/node/fleet"
)

// predefined holds SSM's default baselines by operating system. They apply to hosts that have
// no other baseline.
var predefined = map[string]struct{ name, rules string }{
	"DEBIAN":                  {"AWS-DebianDefaultPatchBaseline", securityOnly},
	"UBUNTU":                  {"AWS-UbuntuDefaultPatchBaseline", securityOnly},
	"RASPBIAN":                {"AWS-DefaultRaspbianPatchBaseline", securityOnly},
	"REDHAT_ENTERPRISE_LINUX": {"AWS-RedHatDefaultPatchBaseline", importantOrBugfix},
	"ROCKY_LINUX":             {"AWS-RockyLinuxDefaultPatchBaseline", importantOrBugfix},
	"ALMA_LINUX":              {"AWS-AlmaLinuxDefaultPatchBaseline", importantOrBugfix},
	"AMAZON_LINUX_2022":       {"AWS-AmazonLinux2022DefaultPatchBaseline", importantOrBugfix},
	"AMAZON_LINUX_2023":       {"AWS-AmazonLinux2023DefaultPatchBaseline", importantOrBugfix},
	"ORACLE_LINUX":            {"AWS-OracleLinuxDefaultPatchBaseline", moderateOrBugfix},
	"CENTOS":                  {"AWS-CentOSDefaultPatchBaseline", everything},
	"AMAZON_LINUX_2":          {"AWS-AmazonLinux2DefaultPatchBaseline", importantOrBugfix},
	"AMAZON_LINUX":            {"AWS-AmazonLinuxDefaultPatchBaseline", importantOrBugfix},
	"MACOS":                   {"AWS-MacOSDefaultPatchBaseline", securityOrCurrent},
	"SUSE":                    {"AWS-SuseDefaultPatchBaseline", important},
	"FEDORA":                  {"Fleet-FedoraDefaultPatchBaseline", everything}, // SSM has none
	Windows:                   {"AWS-DefaultPatchBaseline", windowsOS},
}

// optional are the predefined baselines that apply only where they are chosen.
var optional = map[string]struct{ system, rules string }{
	"AWS-WindowsPredefinedPatchBaseline-OS":              {Windows, windowsOS},
	"AWS-WindowsPredefinedPatchBaseline-OS-Applications": {Windows, windowsOSAndApplications},
	"Fleet-DebianUnattendedUpgrades":                     {"DEBIAN", securityOrRelease},
	"Fleet-UbuntuUnattendedUpgrades":                     {"UBUNTU", securityOrRelease},
}

// OptionalBaseline reports whether a baseline is predefined, but not its system's default.
func OptionalBaseline(name string) bool { return optional[name].system != "" }

// UnattendedUpgradesBaseline reports whether a baseline is one of those that release 0.6.0 adds.
func UnattendedUpgradesBaseline(name string) bool { return optional[name].rules == securityOrRelease }

// These are the approval rules of the predefined baselines, as YAML.
const (
	securityOnly = `ApprovalRules:
  - Priority: [Required, Important, Standard, Optional, Extra]
    ApproveAfterDays: 0
`
	securityOrRelease = `ApprovalRules:
  - Classification: Security
  - Repository: "` + ReleaseRepository + `"
    EnableNonSecurity: true
`
	important = `ApprovalRules:
  - Classification: Security
    Severity: [Critical, Important]
    ApproveAfterDays: 7
`
	importantOrBugfix = `ApprovalRules:
  - Classification: Security
    Severity: [Critical, Important]
    ApproveAfterDays: 7
  - Classification: Bugfix
    ApproveAfterDays: 7
`
	moderateOrBugfix = `ApprovalRules:
  - Classification: Security
    Severity: [Critical, Important, Moderate]
    ApproveAfterDays: 7
  - Classification: Bugfix
    ApproveAfterDays: 7
`
	windowsOS = `ApprovalRules:
  - Classification: [CriticalUpdates, SecurityUpdates]
    MsrcSeverity: [Critical, Important]
    ApproveAfterDays: 7
`
	windowsOSAndApplications = `ApprovalRules:
  - Classification: [CriticalUpdates, SecurityUpdates]
    MsrcSeverity: [Critical, Important]
    ApproveAfterDays: 7
  - PatchSet: APPLICATION
    ApproveAfterDays: 7
`
	securityOrCurrent = `ApprovalRules:
  - Classification: Security
  - Product: "*"
    EnableNonSecurity: true
`
	everything = `ApprovalRules:
  - EnableNonSecurity: true
    ApproveAfterDays: 7
`
)

// PredefinedBaselines returns the names of the built-in baselines.
func PredefinedBaselines() (names []string) {
	names = slices.Collect(maps.Keys(optional))
	for _, p := range predefined {
		names = append(names, p.name)
	}
	slices.Sort(names)
	return names
}

// PredefinedBaseline returns the content of a built-in baseline.
func PredefinedBaseline(name string) ([]byte, bool) {
	if p, ok := optional[name]; ok {
		return baselineYAML(p.system, p.rules), true
	}
	for system, p := range predefined {
		if p.name == name {
			return baselineYAML(system, p.rules), true
		}
	}
	return nil, false
}

func baselineYAML(system, rules string) []byte {
	return []byte("kind: baseline\nOperatingSystem: " + system + "\n" + rules)
}

// DefaultBaseline returns the predefined default baseline for an operating system.
func DefaultBaseline(system string) (name string, b *Baseline, err error) {
	p, ok := predefined[system]
	if !ok {
		return "", nil, fleet.Errorf(fleet.NotFound, "no predefined patch baseline for %s", system)
	}
	content, _ := PredefinedBaseline(p.name)
	b, err = ParseBaseline(content)
	return p.name, b, err
}
