package ec2

import (
	"maps"
	"regexp"
	"slices"
	"strconv"
	"strings"

	"fleet/node/fleet"
	"fleet/node/spec/tagkey"
)

const (
	maxValues      = 1000 // in all filters of a request
	maxValueLength = 256
)

// A Filter matches if one of its values does. Values can contain * and ?.
type Filter struct {
	Name   string   `json:"Name"`
	Values []string `json:"Values"`
}

// A Source is where the value that a filter tests comes from.
type Source int

// The sources.
const (
	Committed  Source = iota
	Heartbeats        // whether the host is online
	Enrollment        // the name and address that the host chose
	Inventory
)

type field struct {
	source Source
	values func(*Instance) []string
}

// singleValueField returns a field with one value. An empty value is absent, so not even * matches it.
func singleValueField(source Source, value func(*Instance) string) field {
	return field{source, func(i *Instance) []string {
		if v := value(i); v != "" {
			return []string{v}
		}
		return nil
	}}
}

// tagField returns a field with a value for each tag for which value returns true.
func tagField(value func(Tag) (string, bool)) field {
	return field{Committed, func(i *Instance) (all []string) {
		for _, t := range i.Tags {
			if v, ok := value(t); ok {
				all = append(all, v)
			}
		}
		return all
	}}
}

var fields = map[string]field{
	"architecture":        singleValueField(Inventory, func(i *Instance) string { return i.Architecture }),
	"availability-zone":   singleValueField(Committed, func(i *Instance) string { return i.Placement.AvailabilityZone }),
	"instance-id":         singleValueField(Committed, func(i *Instance) string { return i.InstanceId }),
	"instance-state-code": singleValueField(Heartbeats, func(i *Instance) string { return strconv.Itoa(i.State.Code) }),
	"instance-state-name": singleValueField(Heartbeats, func(i *Instance) string { return i.State.Name }),
	"launch-time":         singleValueField(Committed, func(i *Instance) string { return i.LaunchTime }),
	"platform":            singleValueField(Inventory, func(i *Instance) string { return i.Platform }),
	"platform-details":    singleValueField(Inventory, func(i *Instance) string { return i.PlatformDetails }),
	"private-dns-name":    singleValueField(Enrollment, func(i *Instance) string { return i.PrivateDnsName }),
	"private-ip-address":  singleValueField(Enrollment, func(i *Instance) string { return i.PrivateIpAddress }),
	"tag-key":             tagField(func(t Tag) (string, bool) { return t.Key, true }),
	"tag-value":           tagField(func(t Tag) (string, bool) { return t.Value, true }),
}

type condition struct {
	field
	pattern *regexp.Regexp
}

// A Query is a list of filters, all of which must match.
type Query []condition

// Compile validates filters.
func Compile(filters []Filter) (q Query, _ error) {
	count := 0
	for _, f := range filters {
		field, known := fields[f.Name]
		if key, isTag := strings.CutPrefix(f.Name, "tag:"); isTag {
			key = tagkey.Tag(tagkey.Label(key)) // PatchGroup is shown as Patch Group
			field = tagField(func(t Tag) (string, bool) { return t.Value, t.Key == key })
			known = true
		}

		count += len(f.Values)
		switch {
		case !known:
			supported := strings.Join(slices.Sorted(maps.Keys(fields)), ", ")
			return nil, fleet.Errorf(fleet.Invalid, "The filter '%.140s' is invalid: fleet supports tag:KEY, %s", f.Name, supported)
		case len(f.Values) == 0:
			return nil, fleet.Errorf(fleet.Invalid, "the filter %.140q has no values", f.Name)
		case count > maxValues || slices.ContainsFunc(f.Values, func(v string) bool { return len(v) > maxValueLength }):
			return nil, fleet.Errorf(fleet.Invalid, "the filters exceed the limit of %d values, or of %d bytes in one", maxValues, maxValueLength)
		}

		var options []string
		for _, v := range f.Values {
			if f.Name == "tag-key" {
				v = tagkey.Tag(tagkey.Label(v))
			}
			options = append(options, wildcardToRegexp(v))
		}
		pattern, err := regexp.Compile(`^(?s:` + strings.Join(options, "|") + `)$`)
		if err != nil {
			return nil, fleet.Errorf(fleet.Invalid, "the values of the filter %.140q are too complex", f.Name)
		}
		q = append(q, condition{field, pattern})
	}
	return q, nil
}

// wildcardToRegexp converts a value to a regular expression. As in EC2, ? also matches nothing, and a
// backslash escapes the next character.
func wildcardToRegexp(value string) string {
	var out strings.Builder
	escaped := false
	for i, r := range value {
		special := strings.ContainsRune(`\*?`, r)
		trailingBackslash := value[i:] == `\`
		switch {
		case escaped, !special, trailingBackslash:
			out.WriteString(regexp.QuoteMeta(string(r)))
			escaped = false
		case r == '\\':
			escaped = true
		default: // * becomes .* and ? becomes .?
			out.WriteString("." + string(r))
		}
	}
	return out.String()
}

// Uses reports whether a filter tests a value from a source.
func (q Query) Uses(source Source) bool {
	return slices.ContainsFunc(q, func(c condition) bool { return c.source == source })
}

func (c condition) matches(i *Instance) bool {
	return slices.ContainsFunc(c.values(i), c.pattern.MatchString)
}

// matchesState applies only the filters on the instance's state.
func (q Query) matchesState(i *Instance) bool {
	for _, c := range q {
		if c.source == Heartbeats && !c.matches(i) {
			return false
		}
	}
	return true
}

// matchesExceptState applies all other filters.
func (q Query) matchesExceptState(i *Instance) bool {
	for _, c := range q {
		if c.source != Heartbeats && !c.matches(i) {
			return false
		}
	}
	return true
}
