package definition

import (
	"errors"
	"fmt"
	"maps"
	"path"
	"slices"
	"strings"
	"time"

	"fleet/node/document"
	"fleet/node/fleet"
	"fleet/node/lib/datafile"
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

func (r *baselineReader) parse(content []byte) (*Baseline, error) {
	tree, err := document.Tree(content)
	if err != nil {
		return nil, fleet.CodeErrorf(fleet.Invalid, "ValidationException", "baseline: %w", err)
	}

	b := r.readBaseline(r.readMap("the content", tree))
	if len(r.problems) > 0 {
		problems := errors.New(strings.Join(r.problems, "; "))
		return nil, fleet.CodeErrorf(fleet.Invalid, "ValidationException", "baseline: %w", datafile.ExplainSpace(content, problems))
	}
	return b, nil
}

// baselineReader turns a tree into a Baseline and collects what is wrong.
type baselineReader struct {
	problems []string
	keys     []string // valid filter keys; older hosts cannot parse a Linux baseline with Windows keys
	strict   bool     // see ParseNewBaseline
}

func (r *baselineReader) errorf(format string, args ...any) {
	r.problems = append(r.problems, fmt.Sprintf(format, args...))
}

// readMap returns v as a map with normalized keys. Callers remove each key as they read it.
func (r *baselineReader) readMap(what string, v any) map[string]any {
	m, ok := v.(map[string]any)
	if !ok {
		if v != nil {
			r.errorf("%s must be a map", what)
		}
		return map[string]any{}
	}

	if r.strict {
		r.rejectDuplicates(what, m)
	}

	low := make(map[string]any, len(m))
	for _, key := range slices.Sorted(maps.Keys(m)) { // of two spellings, all voters must keep the same
		low[plainKey(key)] = m[key]
	}
	return low
}

// rejectDuplicates reports keys that differ only in spelling, of which readMap keeps only one.
func (r *baselineReader) rejectDuplicates(what string, m map[string]any) {
	spellings := map[string]string{}
	for _, key := range slices.Sorted(maps.Keys(m)) {
		if other, seen := spellings[plainKey(key)]; seen {
			r.errorf("%s: %.64q and %.64q are the same key", what, other, key)
		}
		spellings[plainKey(key)] = key
	}
}

func plainKey(k string) string {
	return strings.NewReplacer("_", "", "-", "", " ", "").Replace(strings.ToLower(k))
}

// take removes a key from m and returns its value, so that rejectUnknown sees only unread keys.
func take(m map[string]any, key string) any {
	v := m[key]
	delete(m, key)
	return v
}

// rejectUnknown reports the keys that remain in m as unknown.
func (r *baselineReader) rejectUnknown(where string, m map[string]any, known string) {
	for _, k := range slices.Sorted(maps.Keys(m)) {
		r.errorf("%sunknown key %.64q: valid keys are %s", where, k, known)
	}
}

// readStrings reads a list of strings, or a single string.
func (r *baselineReader) readStrings(what string, v any, limit int) []string {
	list, isList := v.([]any)
	if !isList && v != nil {
		list = []any{v}
	}

	var all []string
	for _, v := range list {
		switch v.(type) {
		case nil, map[string]any, []any:
			r.errorf("%s must be a list of strings", what)
			return nil
		}
		text := strings.TrimSpace(fmt.Sprint(v))
		if _, err := path.Match(text, ""); err != nil || text == "" || len(text) > 256 {
			r.errorf("%s: invalid name or pattern %.64q", what, text)
			continue
		}
		all = append(all, text)
	}

	if len(all) > limit {
		r.errorf("%s: too many values: %d, the limit is %d", what, len(all), limit)
	}
	return all
}

func (r *baselineReader) readBool(what string, v any) bool {
	b, ok := v.(bool)
	if !ok && v != nil {
		r.errorf("%s must be true or false", what)
	}
	return b
}

// readEnum reads one of the allowed words. It ignores case, and accepts a space or hyphen for an underscore.
func (r *baselineReader) readEnum(what string, v any, allowed []string) string {
	if v == nil {
		return ""
	}
	text := strings.TrimSpace(fmt.Sprint(v))
	toUnderscores := strings.NewReplacer(" ", "_", "-", "_")
	word := strings.ToUpper(toUnderscores.Replace(text))
	if !slices.Contains(allowed, word) {
		r.errorf("%s %.40q is invalid: expected one of %s", what, word, strings.Join(allowed, ", "))
	}
	return word
}

func (r *baselineReader) readBaseline(m map[string]any) *Baseline {
	b := &Baseline{
		OperatingSystem: r.readEnum("OperatingSystem", take(m, "operatingsystem"), patchSystems),
		PatchGroups:     r.readStrings("PatchGroups", take(m, "patchgroups"), 1000),
		Default:         r.readBool("DefaultBaseline", take(m, "defaultbaseline")),
		Approved:        r.readStrings("ApprovedPatches", take(m, "approvedpatches"), maxPatches),
		Rejected:        r.readStrings("RejectedPatches", take(m, "rejectedpatches"), maxPatches),
		Level:           r.readEnum("ApprovedPatchesComplianceLevel", take(m, "approvedpatchescompliancelevel"), Levels),
	}
	action := r.readEnum("RejectedPatchesAction", take(m, "rejectedpatchesaction"), []string{"ALLOW_AS_DEPENDENCY", "BLOCK"})
	b.Block = action == "BLOCK"

	if b.OperatingSystem == "" {
		r.errorf("OperatingSystem is required: expected one of %s", strings.Join(patchSystems, ", "))
	}
	if b.OperatingSystem == Windows {
		r.keys = windowsFilterKeys
	}
	if text := take(m, "description"); text != nil {
		b.Description = fmt.Sprint(text)
	}

	sources := take(m, "sources")
	list, isList := sources.([]any)
	malformed := sources != nil && !isList
	if len(list) > 0 || (r.strict && malformed) {
		r.errorf("Sources is not supported: hosts get patches from their configured repositories")
	}

	b.Global = r.readFilters("GlobalFilters", take(m, "globalfilters"))
	b.Rules = r.readApprovalRules(take(m, "approvalrules"))

	for _, k := range ignoredBaselineKeys {
		delete(m, k)
	}
	r.rejectUnknown("", m, "OperatingSystem, Description, PatchGroups, DefaultBaseline, GlobalFilters, ApprovalRules, ApprovedPatches, RejectedPatches, RejectedPatchesAction")
	return b
}

// readApprovalRules reads a list of rules, or SSM's {PatchRules: [...]}.
func (r *baselineReader) readApprovalRules(v any) (rules []Rule) {
	if wrapped, ok := v.(map[string]any); ok {
		m := r.readMap("ApprovalRules", wrapped)
		v = take(m, "patchrules")
		r.rejectUnknown("ApprovalRules: ", m, "PatchRules")
	}

	list, ok := v.([]any)
	if !ok && v != nil {
		r.errorf("ApprovalRules must be a list of rules")
	}
	if len(list) > maxRules {
		r.errorf("too many rules: %d, the limit is %d", len(list), maxRules)
	}

	for i, item := range list {
		rules = append(rules, r.readRule(fmt.Sprintf("rule %d: ", i+1), item))
	}
	return rules
}

func (r *baselineReader) readRule(where string, v any) Rule {
	m := r.readMap(where+"the rule", v)
	rule := Rule{
		Level:       r.readEnum(where+"ComplianceLevel", take(m, "compliancelevel"), Levels),
		NonSecurity: r.readBool(where+"EnableNonSecurity", take(m, "enablenonsecurity")),
		Filters:     r.readFilters(where+"PatchFilterGroup", take(m, "patchfiltergroup")),
	}

	days := take(m, "approveafterdays")
	if days != nil {
		rule.AfterDays = r.readApproveAfterDays(where, days)
	}

	if until := take(m, "approveuntildate"); until != nil {
		day, err := time.Parse(time.DateOnly, fmt.Sprint(until))
		if err != nil {
			r.errorf("%sinvalid ApproveUntilDate %.20v: expected a date such as 2026-07-01", where, until)
		}
		rule.Until = day.AddDate(0, 0, 1) // the date is inclusive, and Until is not
		if days != nil {
			r.errorf("%sApproveAfterDays and ApproveUntilDate are mutually exclusive", where)
		}
	}

	// The short form has its filters as keys of the rule.
	for _, key := range r.keys {
		_, present := m[plainKey(key)]
		if v := take(m, plainKey(key)); v != nil {
			rule.Filters = append(rule.Filters, Filter{key, r.readStrings(where+key, v, maxValues)})
		} else if r.strict && present {
			r.errorf("%s%s has no values", where, key)
		}
	}
	r.rejectUnknown(where, m, "PatchFilterGroup, ComplianceLevel, ApproveAfterDays, ApproveUntilDate, EnableNonSecurity and "+strings.Join(r.keys, ", "))
	return rule
}

// readApproveAfterDays reads the value of ApproveAfterDays.
func (r *baselineReader) readApproveAfterDays(where string, v any) (days int) {
	text := fmt.Sprint(v)
	_, err := fmt.Sscan(text, &days)
	valid := err == nil && days >= 0 && days <= maxDays

	// Sscan stops after the digits, so it reads "2 weeks" as 2.
	unit := strings.TrimSpace(strings.TrimLeft(text, " +0123456789"))
	exact := slices.Contains([]string{"", ".0", "d", "day", "days"}, strings.ToLower(unit))
	if !valid || (r.strict && !exact) {
		r.errorf("%sinvalid ApproveAfterDays %.20v: expected a number from 0 to %d", where, v, maxDays)
	}
	return days
}

// readFilters reads {PatchFilters: [{Key, Values}]}.
func (r *baselineReader) readFilters(where string, v any) (all []Filter) {
	m := r.readMap(where, v)
	filters := take(m, "patchfilters")
	list, isList := filters.([]any)
	switch {
	case !isList && len(m) > 0:
		r.errorf("%s has no PatchFilters", where)
	case r.strict && !isList && filters != nil:
		r.errorf("%s: PatchFilters must be a list of filters", where)
	case r.strict:
		r.rejectUnknown(where+": ", m, "PatchFilters")
	}
	if len(list) > maxFilters {
		r.errorf("%s: too many filters: %d, the limit is %d", where, len(list), maxFilters)
	}

	for _, item := range list {
		fields := r.readMap(where, item)
		all = append(all, Filter{
			Key:    r.readEnum(where+": Key", take(fields, "key"), r.keys),
			Values: r.readStrings(where+": Values", take(fields, "values"), maxValues),
		})
		r.rejectUnknown(where+": ", fields, "Key and Values")
	}
	return all
}

// BaselineID returns a baseline's ID in SSM's format.
func BaselineID(name string) string {
	return "pb-" + fleet.Sum([]byte("baseline " + name)).String()[:17]
}
