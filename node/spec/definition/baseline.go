package definition

import (
	"slices"
	"strings"
	"time"

	"fleet/node/fleet"
)

// Baseline defines which patches hosts must have. It is SSM's patch baseline, in the format of
// "aws ssm get-patch-baseline". A rule also has a short form, with its filters as top-level
// keys: {Classification: Security, ApproveAfterDays: 3}.
type Baseline struct {
	OperatingSystem string // DEBIAN, UBUNTU, ...
	Description     string
	PatchGroups     []string // applies to hosts whose PatchGroup label is one of these
	Default         bool     // applies to hosts of this system whose patch group has no baseline

	Global   []Filter // rules approve only patches that match these filters
	Rules    []Rule
	Approved []string // names, advisories or CVEs; "*" and "?" are wildcards
	Rejected []string
	Level    string // compliance level of Approved
	Block    bool   // a rejected patch is not installed as a dependency either
}

// Rule approves patches.
type Rule struct {
	Filters     []Filter // all must match
	Level       string   // compliance level; "" is UNSPECIFIED
	AfterDays   int
	Until       time.Time // approves patches released before this; if zero, AfterDays applies
	NonSecurity bool      // also approves non-security updates
}

// Filter matches patches whose property Key is one of Values.
type Filter struct {
	Key    string // PRODUCT, CLASSIFICATION, SEVERITY, ...
	Values []string
}

// Levels of compliance, the highest first.
var Levels = []string{"CRITICAL", "HIGH", "MEDIUM", "LOW", "INFORMATIONAL", "UNSPECIFIED"}

// PatchGroup is the label that selects a host's baseline. Of SSM's two spellings, it is the
// one without a space.
const PatchGroup = "PatchGroup"

// ReleaseRepository is a value of the filter REPOSITORY. It selects the suite of the host's release of
// Debian or Ubuntu, which receives Debian's point releases. A pattern with wildcards does not stand for it.
const ReleaseRepository = "fleet:release"

// NamesRelease reports whether a filter has the value ReleaseRepository.
func (f Filter) NamesRelease() bool {
	isKeyword := func(value string) bool { return strings.EqualFold(value, ReleaseRepository) }
	return f.Key == "REPOSITORY" && slices.ContainsFunc(f.Values, isKeyword)
}

// NamesRelease reports whether any filter of a baseline has the value ReleaseRepository.
func (b *Baseline) NamesRelease() bool {
	inRule := func(r Rule) bool { return slices.ContainsFunc(r.Filters, Filter.NamesRelease) }
	return slices.ContainsFunc(b.Global, Filter.NamesRelease) || slices.ContainsFunc(b.Rules, inRule)
}

// Windows is the OperatingSystem of Windows hosts.
const Windows = "WINDOWS"

// Patchable reports whether fleet patches the hosts of an OperatingSystem. Baselines for the
// other systems can be stored, but no host uses them.
func Patchable(system string) bool { return system != "AMAZON_LINUX" && system != "MACOS" }

var (
	patchSystems = []string{
		"DEBIAN", "UBUNTU", "RASPBIAN", "REDHAT_ENTERPRISE_LINUX", "ROCKY_LINUX", "ALMA_LINUX", "CENTOS", "ORACLE_LINUX",
		"AMAZON_LINUX_2023", "AMAZON_LINUX_2022", "AMAZON_LINUX_2", "SUSE", "FEDORA", Windows, "AMAZON_LINUX", "MACOS",
	}
	filterKeys = []string{
		"PRODUCT", "CLASSIFICATION", "SEVERITY", "PRIORITY", "SECTION", "NAME", "ARCH", "VERSION", "ADVISORY_ID", "CVE_ID", "REPOSITORY",
	}
	windowsFilterKeys = []string{"PATCH_SET", "PRODUCT_FAMILY", "PRODUCT", "CLASSIFICATION", "MSRC_SEVERITY", "PATCH_ID"}
	// Keys in SSM's output that fleet ignores.
	ignoredBaselineKeys = []string{
		"kind", "baselineid", "name", "createddate", "modifieddate", "approvedpatchesenablenonsecurity", "availablesecurityupdatescompliancestatus",
	}
)

// Limits of a baseline, as in SSM.
const (
	maxRules   = 10
	maxFilters = 4
	maxValues  = 20
	maxPatches = 50
	maxDays    = 360
)

// Limits of the lists of names in a baseline.
const (
	maxPatchGroups   = 1000
	maxPatternLength = 256
)

func checkBaseline(name string, content []byte, _ map[string]string) error {
	if err := CheckBaselineName(name); err != nil {
		return err
	}
	_, err := ParseBaseline(content)
	return err
}

// CheckBaselineName validates the name of a custom baseline.
func CheckBaselineName(name string) error { return checkName("baseline", name) }

// ParseBaseline reads a baseline, JSON or YAML. The error has all problems.
//
// It ignores some malformed parts, and must keep doing so: stored baselines can have them, and
// voters of all releases must read those alike. Use ParseNewBaseline for new input.
func ParseBaseline(content []byte) (*Baseline, error) {
	r := &baselineReader{keys: filterKeys}
	return r.parse(content)
}

// ParseNewBaseline is like ParseBaseline, but rejects the malformed parts that it ignores.
func ParseNewBaseline(content []byte) (*Baseline, error) {
	r := &baselineReader{keys: filterKeys, strict: true}
	return r.parse(content)
}

// BaselineID returns a baseline's ID in SSM's format.
func BaselineID(name string) string {
	return "pb-" + fleet.Sum([]byte("baseline " + name)).String()[:17]
}
