// Package snapshot validates the definitions for patching without repositories: snapshots, their
// labels, the fleet's default, and the signers of bundles.
package snapshot

import (
	"cmp"
	"encoding/json"
	"slices"
	"strings"
	"time"

	"fleet/node/fleet"
	"fleet/node/lib/lazyregexp"
	"fleet/node/lib/wire"
)

// HostLabel is the host label that names the snapshot that a host uses by default. It overrides
// the fleet's default.
const HostLabel = "patch-snapshot"

// None is the name that selects the host's own repositories, despite any default.
const None = "none"

// DefaultName is the name of the definition that holds the fleet's default. Its content is a Label,
// which can also name another label.
const DefaultName = "default"

// CheckDefaultName accepts only DefaultName, so that a fleet cannot have two defaults.
func CheckDefaultName(name string) error {
	if name != DefaultName {
		return fleet.Errorf(fleet.Invalid, "invalid name %.80q: a fleet has one snapshot default, named %q", name, DefaultName)
	}
	return nil
}

// DefaultOf returns the snapshot or snapshot label that a host uses by default, or "".
func DefaultOf(hostLabels map[string]string, fleetDefault string) string {
	name := cmp.Or(hostLabels[HostLabel], fleetDefault)
	if name == None {
		return ""
	}
	return name
}

// Limits and defaults.
const (
	Max       = 100 // snapshots, labels or signers in a fleet
	MaxStores = 8
	MaxSkip   = 32

	DefaultMaxAgeDays = 35 // a monthly disk, and a few days to test it
	MaxMaxAgeDays     = 3650
)

// Snapshot is a set of package indexes and packages as they were at one time. Only its stores and
// MaxAgeDays can change.
type Snapshot struct {
	fleet.FileSet `json:",inline"`

	Created    string   `json:"Created"` // when the indexes were downloaded, in RFC 3339 format
	Size       int64    `json:"Size"`
	MaxAgeDays int      `json:"MaxAgeDays"`     // hosts that use an older snapshot are unknown
	Skip       []string `json:"Skip,omitempty"` // repositories that were left out; see Skips
	Origin     string   `json:"Origin"`         // the signer of the bundle, or the peer
}

// Label is a movable name for a snapshot.
type Label struct {
	Snapshot string `json:"Snapshot"`
}

// Signer is a key whose bundles the fleet imports.
type Signer struct {
	Key string `json:"Key"`
}

// Time returns Created of a valid snapshot.
func (s *Snapshot) Time() time.Time {
	t, _ := time.Parse(time.RFC3339, s.Created) //nolint:errcheck // Parse has validated it
	return t
}

// Expires returns when the snapshot becomes too old to establish compliance.
func (s *Snapshot) Expires() time.Time { return s.Time().AddDate(0, 0, s.MaxAgeDays) }

// SameFiles reports whether two snapshots differ at most in what can change.
func (s *Snapshot) SameFiles(o *Snapshot) bool {
	return s.Manifest == o.Manifest &&
		s.Created == o.Created &&
		s.Size == o.Size &&
		s.Origin == o.Origin &&
		slices.Equal(s.Skip, o.Skip)
}

// Skips reports whether a list names a repository, by its ID or by the start of its URL.
func Skips(list []string, id, url string) bool {
	return slices.ContainsFunc(list, func(entry string) bool { return entry == id || HasURLPrefix(url, entry) })
}

// HasURLPrefix reports whether url is prefix, or a path below it.
func HasURLPrefix(url, prefix string) bool {
	return strings.Contains(prefix, ":/") && strings.HasPrefix(url+"/", strings.TrimRight(prefix, "/")+"/")
}

var namePattern = lazyregexp.New(`^[A-Za-z0-9][A-Za-z0-9_.-]{0,63}$`)

// CheckName validates the name of a snapshot, label or signer.
func CheckName(name string) error {
	if !namePattern.MatchString(name) || name == None {
		return fleet.Errorf(fleet.Invalid, "invalid name %.80q: expected 1 to 64 letters, digits and _.-, starting with a letter or digit, and not %q", name, None)
	}
	return nil
}

// Encode returns the stored form of a definition.
func Encode[T Snapshot | Label | Signer](v *T) []byte {
	b, _ := json.Marshal(v) //nolint:errcheck // the types have only strings and numbers
	return b
}

func decode[T any](content []byte, check func(*T) error) (*T, error) {
	v := new(T)
	err := wire.StrictJSON(content, v)
	if err == nil {
		err = check(v)
	}
	if err != nil {
		return nil, fleet.Errorf(fleet.Invalid, "%v", err)
	}
	return v, nil
}

// Parse reads the stored form of a snapshot.
func Parse(content []byte) (*Snapshot, error) { return decode(content, (*Snapshot).check) }

func (s *Snapshot) check() error {
	invalid := func(format string, args ...any) error { return fleet.Errorf(fleet.Invalid, format, args...) }
	for i, id := range s.Stores {
		if _, err := fleet.ParseNodeID(string(id)); err != nil || slices.Contains(s.Stores[:i], id) {
			return invalid("invalid store %.80q: expected distinct host IDs", id)
		}
	}

	digest, notDigest := fleet.ParseDigest(s.Manifest)
	_, notTime := time.Parse(time.RFC3339, s.Created)
	switch {
	case notDigest != nil || digest.IsZero():
		return invalid("invalid Manifest %.80q: expected a SHA-256", s.Manifest)
	case notTime != nil:
		return invalid("invalid Created %.80q: expected a time such as 2026-12-01T09:00:00Z", s.Created)
	case len(s.Stores) > MaxStores:
		return invalid("%d store hosts exceed the limit of %d", len(s.Stores), MaxStores)
	case s.MaxAgeDays < 1 || s.MaxAgeDays > MaxMaxAgeDays:
		return invalid("invalid maximum age: expected 1 to %d days", MaxMaxAgeDays)
	case s.Size < 0 || len(s.Origin) > 300:
		return invalid("invalid Size or Origin")
	}
	return CheckSkip(s.Skip)
}

var skipPattern = lazyregexp.New(`^[!-?A-~]{1,200}$`) // without @, which can follow a password

// CheckSkip validates a list of repositories to leave out.
func CheckSkip(list []string) error {
	if len(list) > MaxSkip || slices.ContainsFunc(list, func(entry string) bool { return !skipPattern.MatchString(entry) }) {
		return fleet.Errorf(fleet.Invalid, "invalid repository to skip: expected up to %d IDs or URLs, without spaces or a user name", MaxSkip)
	}
	return nil
}

// ParseLabel reads the stored form of a label.
func ParseLabel(content []byte) (*Label, error) {
	return decode(content, func(l *Label) error { return CheckName(l.Snapshot) })
}

// ParseSigner reads the stored form of a signer.
func ParseSigner(content []byte) (*Signer, error) {
	return decode(content, func(s *Signer) error {
		_, err := fleet.ParsePublicKey(s.Key)
		return err
	})
}
