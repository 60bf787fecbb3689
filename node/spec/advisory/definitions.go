package advisory

import (
	"encoding/json"
	"fmt"
	"strings"
	"time"

	"fleet/node/fleet"
	"fleet/node/lib/wire"
)

// Limits and defaults of definitions.
const (
	MaxReleases    = 100
	MaxAcceptances = 2000

	DefaultMaxAgeDays = 35 // as for snapshots, which arrive on the same disk
	MaxMaxAgeDays     = 3650
)

// Set is the imported data of the release that it is named after.
type Set struct {
	fleet.FileSet `json:",inline"`

	Newest     string `json:"Newest"` // when the newest record was published, in RFC 3339 format
	Records    int    `json:"Records"`
	MaxAgeDays int    `json:"MaxAgeDays"` // hosts are unknown once Newest is older
}

// Time returns Newest of a valid set.
func (s *Set) Time() time.Time {
	t, _ := time.Parse(time.RFC3339, s.Newest) //nolint:errcheck // ParseSet has validated it
	return t
}

// TooOld returns why the data no longer shows that a host is not affected, or "".
func (s *Set) TooOld(release Release, now time.Time) string {
	if !now.After(s.Time().AddDate(0, 0, s.MaxAgeDays)) {
		return ""
	}
	return fmt.Sprintf("the advisory data for %s ends on %s, more than %d days ago",
		release, s.Time().UTC().Format(time.DateOnly), s.MaxAgeDays)
}

// Acceptance is the decision to leave the CVE that it is named after unfixed for some time.
type Acceptance struct {
	Reason string   `json:"Reason"`
	Until  string   `json:"Until"`            // in RFC 3339 format
	Labels []string `json:"Labels,omitempty"` // KEY or KEY=VALUE; a host must have all
}

// End returns Until of a valid acceptance.
func (a *Acceptance) End() time.Time {
	t, _ := time.Parse(time.RFC3339, a.Until) //nolint:errcheck // ParseAcceptance has validated it
	return t
}

// Covers reports whether a host with these labels is included.
func (a *Acceptance) Covers(labels map[string]string) bool {
	for _, label := range a.Labels {
		key, values, hasValue := strings.Cut(label, "=")
		value, ok := labels[key]
		if !ok {
			return false
		}
		if hasValue && !strings.Contains(","+values+",", ","+value+",") {
			return false
		}
	}
	return true
}

// Encode returns the stored form of a definition.
func Encode[T Set | Acceptance](v *T) []byte {
	b, _ := json.Marshal(v) //nolint:errcheck // the types have only strings and numbers
	return b
}

func invalid(format string, args ...any) error { return fleet.Errorf(fleet.Invalid, format, args...) }

// ParseSet reads the stored form of a set.
func ParseSet(content []byte) (*Set, error) {
	s := new(Set)
	if err := wire.StrictJSON(content, s); err != nil {
		return nil, invalid("%v", err)
	}

	_, notTime := time.Parse(time.RFC3339, s.Newest)
	switch {
	case notTime != nil:
		return nil, invalid("invalid Newest %.80q: expected a time such as 2026-12-01T09:00:00Z", s.Newest)
	case s.MaxAgeDays < 1 || s.MaxAgeDays > MaxMaxAgeDays:
		return nil, invalid("invalid maximum age: expected 1 to %d days", MaxMaxAgeDays)
	}
	return s, s.CheckOnVoters()
}

// ParseAcceptance reads the stored form of an acceptance.
func ParseAcceptance(content []byte) (*Acceptance, error) {
	a := new(Acceptance)
	if err := wire.StrictJSON(content, a); err != nil {
		return nil, invalid("%v", err)
	}

	_, notTime := time.Parse(time.RFC3339, a.Until)
	switch {
	case strings.TrimSpace(a.Reason) == "" || len(a.Reason) > 1024:
		return nil, invalid("the reason must have 1 to 1024 bytes")
	case notTime != nil:
		return nil, invalid("invalid Until %.80q: expected a time such as 2027-03-31T00:00:00Z", a.Until)
	case len(a.Labels) > 16:
		return nil, invalid("%d labels exceed the limit of 16", len(a.Labels))
	}

	for _, label := range a.Labels {
		if key, _, _ := strings.Cut(label, "="); key == "" || len(label) > 512 || strings.ContainsAny(key, "! ") {
			return nil, invalid("invalid label %.80q: expected KEY or KEY=VALUE", label)
		}
	}
	return a, nil
}

// CheckRelease validates the name of a set.
func CheckRelease(name string) error {
	if !Release(name).Valid() {
		return invalid("invalid release %.80q: expected a name such as debian-12, ubuntu-24.04, almalinux-9, rocky-9, rhel-9, sles-15.6, opensuse-leap-15.6 or kev", name)
	}
	return nil
}

// CheckID validates the ID of a CVE, or of an advisory that names none.
func CheckID(id string) error {
	if !IsCVE(id) && (!recordID.MatchString(id) || !securityNotice.MatchString(id)) {
		return invalid("invalid CVE %.80q: expected an ID such as CVE-2024-6387", id)
	}
	return nil
}
