package scap

// Groups say which hosts must pass which profile. Exceptions say which failures are accepted, and
// until when. Neither changes the results of a scan.

import (
	"encoding/json"
	"slices"
	"strings"
	"time"

	"fleet/node/fleet"
	"fleet/node/lib/wire"
)

// Limits of groups and exceptions.
const (
	MaxGroups     = 100
	MaxExceptions = 400 // the names of this many rules fit into one query

	maxLabels = 16
	maxReason = 1024 // bytes
)

// Labels selects the hosts of a group or exception. Each is KEY, KEY=VALUE or KEY=A,B, and a host must
// match all. Without any, every host is selected.
//
// Hosts cannot be named, because a role that hides a host can still read groups and exceptions.
type Labels []string

// Match reports whether a host with these labels is selected.
func (l Labels) Match(host map[string]string) bool {
	for _, label := range l {
		key, values, hasValues := strings.Cut(label, "=")
		value, ok := host[key]
		if !ok || (hasValues && !slices.Contains(strings.Split(values, ","), value)) {
			return false
		}
	}
	return true
}

func (l Labels) check() error {
	if len(l) > maxLabels {
		return invalid("%d labels exceed the limit of %d", len(l), maxLabels)
	}
	for _, label := range l {
		key, values, hasValues := strings.Cut(label, "=")
		if strings.HasSuffix(key, "!") || (hasValues && slices.Contains(strings.Split(values, ","), "")) {
			return invalid("invalid label %.80q: expected KEY, KEY=VALUE or KEY=A,B", label)
		}
		for value := range strings.SplitSeq(values, ",") {
			if err := fleet.CheckLabel(key, value); err != nil {
				return err
			}
		}
	}
	return nil
}

// Group assigns a profile to hosts.
type Group struct {
	Content   string `json:"Content"`             // the name of stored content
	Tailoring string `json:"Tailoring,omitempty"` // the name of a stored tailoring file
	Profile   string `json:"Profile"`             // of the tailoring file if there is one; see ShortID
	Labels    Labels `json:"Labels,omitempty"`
}

// ParseGroup reads the stored form of a group.
func ParseGroup(content []byte) (*Group, error) {
	g := new(Group)
	if err := wire.StrictJSON(content, g); err != nil {
		return nil, invalid("%v", err)
	}
	if err := checkField("Content", g.Content); err != nil {
		return nil, err
	}
	if err := checkField("Profile", g.Profile); err != nil {
		return nil, err
	}
	if g.Tailoring != "" {
		if err := checkField("Tailoring", g.Tailoring); err != nil {
			return nil, err
		}
	}
	return g, g.Labels.check()
}

// Exception accepts the failure of a rule for some time.
type Exception struct {
	Rule    string `json:"Rule"`              // see ShortID
	Profile string `json:"Profile,omitempty"` // empty is every profile
	Reason  string `json:"Reason"`
	Until   string `json:"Until"` // in RFC 3339 format
	Labels  Labels `json:"Labels,omitempty"`
}

// ParseException reads the stored form of an exception.
func ParseException(content []byte) (*Exception, error) {
	e := new(Exception)
	if err := wire.StrictJSON(content, e); err != nil {
		return nil, invalid("%v", err)
	}
	if err := checkField("Rule", e.Rule); err != nil {
		return nil, err
	}
	if e.Profile != "" {
		if err := checkField("Profile", e.Profile); err != nil {
			return nil, err
		}
	}
	if strings.TrimSpace(e.Reason) == "" || len(e.Reason) > maxReason {
		return nil, invalid("the reason must have 1 to %d bytes", maxReason)
	}
	if _, err := time.Parse(time.RFC3339, e.Until); err != nil {
		return nil, invalid("invalid Until %.80q: expected a time such as 2027-03-31T00:00:00Z", e.Until)
	}
	return e, e.Labels.check()
}

// End returns Until of a valid exception.
func (e *Exception) End() time.Time {
	t, _ := time.Parse(time.RFC3339, e.Until) //nolint:errcheck // ParseException has validated it
	return t
}

// IsFor reports whether the exception is about a rule of a profile.
func (e *Exception) IsFor(profile, rule string) bool {
	return SameID(e.Rule, rule) && (e.Profile == "" || SameID(e.Profile, profile))
}

// SameID reports whether two names refer to the same profile or rule.
func SameID(a, b string) bool { return strings.EqualFold(ShortID(a), ShortID(b)) }

// Encode returns the stored form of a group or exception.
func Encode[T Group | Exception](definition *T) []byte {
	b, _ := json.Marshal(definition) //nolint:errcheck // it has only strings
	return b
}

func checkField(field, name string) error {
	if name == "" {
		return invalid("%s is required", field)
	}
	if err := CheckName(name); err != nil {
		return invalid("%s: %v", field, err)
	}
	return nil
}

func invalid(format string, args ...any) error { return fleet.Errorf(fleet.Invalid, format, args...) }
