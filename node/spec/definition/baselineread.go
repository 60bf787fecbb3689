package definition

// This file converts parsed YAML or JSON into a patch Baseline.
//
// Keys ignore case, underscores, hyphens and spaces, so ApproveAfterDays and approve_after_days are
// both looked up as "approveafterdays". Each key is removed from its map as it is read, and those that
// remain are reported as unknown. Reading continues after a problem, so that all are reported at once.
// The arguments what and where name the current place in those messages.
//
// Some checks apply only in strict mode, which is for new input. Stored baselines may predate those
// checks, and must remain readable.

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

// baselineReader turns a tree into a Baseline and collects what is wrong.
type baselineReader struct {
	problems []string
	keys     []string // valid filter keys; older hosts cannot parse a Linux baseline with Windows keys
	strict   bool     // see ParseNewBaseline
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

	// If a key has two spellings, the last one wins. Sorting makes that the same one on every voter.
	normalized := make(map[string]any, len(m))
	for _, key := range slices.Sorted(maps.Keys(m)) {
		normalized[plainKey(key)] = m[key]
	}
	return normalized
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

// rejectBlanks reports those of keys that m has without a value. In a stored baseline they count as
// absent, which can approve updates that the author meant to delay or exclude.
func (r *baselineReader) rejectBlanks(where string, m map[string]any, keys ...string) {
	for _, key := range keys {
		if v, present := m[plainKey(key)]; r.strict && present && v == nil {
			r.errorf("%s%s is empty: give it a value, or remove the key", where, key)
		}
	}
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
	for _, item := range list {
		switch item.(type) {
		case nil, map[string]any, []any:
			r.errorf("%s must be a list of strings", what)
			return nil
		}
		text := strings.TrimSpace(fmt.Sprint(item))
		_, syntaxErr := path.Match(text, "") // only validates the pattern
		if syntaxErr != nil || text == "" || len(text) > maxPatternLength {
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
		PatchGroups:     r.readStrings("PatchGroups", take(m, "patchgroups"), maxPatchGroups),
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

	r.rejectSources(take(m, "sources"))
	r.rejectBlanks("", m, "GlobalFilters", "ApprovalRules")
	b.Global = r.readFilters("GlobalFilters", take(m, "globalfilters"))
	b.Rules = r.readApprovalRules(take(m, "approvalrules"))

	for _, k := range ignoredBaselineKeys {
		delete(m, k)
	}
	r.rejectUnknown("", m, "OperatingSystem, Description, PatchGroups, DefaultBaseline, GlobalFilters, ApprovalRules, ApprovedPatches, RejectedPatches, RejectedPatchesAction")
	return b
}

// rejectSources reports a baseline that names its own repositories. An empty list names none.
func (r *baselineReader) rejectSources(sources any) {
	list, isList := sources.([]any)
	malformed := sources != nil && !isList
	if len(list) > 0 || (r.strict && malformed) {
		r.errorf("Sources is not supported: hosts get patches from their configured repositories")
	}
}

// readApprovalRules reads a list of rules, or SSM's {PatchRules: [...]}.
func (r *baselineReader) readApprovalRules(v any) (rules []Rule) {
	if wrapped, ok := v.(map[string]any); ok {
		m := r.readMap("ApprovalRules", wrapped)
		r.rejectBlanks("ApprovalRules: ", m, "PatchRules")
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
		if r.strict && item == nil {
			r.errorf("rule %d is empty, so it would approve every security fix at once: complete it, or remove its dash", i+1)
		}
		rules = append(rules, r.readRule(fmt.Sprintf("rule %d: ", i+1), item))
	}
	return rules
}

func (r *baselineReader) readRule(where string, v any) Rule {
	m := r.readMap(where+"the rule", v)
	r.rejectBlanks(where, m, "ComplianceLevel", "EnableNonSecurity", "PatchFilterGroup")
	if m["approveafterdays"] == nil && m["approveuntildate"] == nil { // programs write null for the unused one
		r.rejectBlanks(where, m, "ApproveAfterDays", "ApproveUntilDate")
	}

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

	rule.Filters = append(rule.Filters, r.takeShortFilters(where, m)...)
	r.rejectUnknown(where, m, "PatchFilterGroup, ComplianceLevel, ApproveAfterDays, ApproveUntilDate, EnableNonSecurity and "+strings.Join(r.keys, ", "))
	return rule
}

// takeShortFilters reads the filters that are keys of the rule itself, as in {Severity: Critical}.
func (r *baselineReader) takeShortFilters(where string, rule map[string]any) (filters []Filter) {
	for _, key := range r.keys {
		if _, present := rule[plainKey(key)]; !present {
			continue
		}

		if v := take(rule, plainKey(key)); v != nil {
			values := r.readStrings(where+key, v, maxValues)
			filters = append(filters, Filter{Key: key, Values: values})
		} else if r.strict {
			r.errorf("%s%s has no values", where, key)
		}
	}
	return filters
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
	r.rejectBlanks(where+": ", m, "PatchFilters")
	filters := take(m, "patchfilters")
	list, isList := filters.([]any)
	hasOtherKeys := len(m) > 0
	switch {
	case !isList && hasOtherKeys:
		r.errorf("%s has no PatchFilters", where)
	case r.strict && !isList && filters != nil:
		r.errorf("%s: PatchFilters must be a list of filters", where)
	case r.strict:
		r.rejectUnknown(where+": ", m, "PatchFilters")
	}
	if len(list) > maxFilters {
		r.errorf("%s: too many filters: %d, the limit is %d", where, len(list), maxFilters)
	}

	for i, item := range list {
		if r.strict && item == nil {
			r.errorf("%s: filter %d is empty: complete it, or remove its dash", where, i+1)
		}
		fields := r.readMap(where, item)
		all = append(all, Filter{
			Key:    r.readEnum(where+": Key", take(fields, "key"), r.keys),
			Values: r.readStrings(where+": Values", take(fields, "values"), maxValues),
		})
		r.rejectUnknown(where+": ", fields, "Key and Values")
	}
	return all
}
