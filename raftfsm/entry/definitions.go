package entry

import (
	"bytes"
	"encoding/hex"
	"encoding/json"
	"maps"
	"regexp"
	"slices"
	"strings"
	"sync"
	"time"
	"unicode/utf8"

	"fleet/node/fleet"
	"fleet/node/lib/lazyregexp"
)

// Define changes definitions (named, versioned, operator-signed text) of one type. This
// package does not interpret the type. The request is a DefineV1, and the proof's operation is
// "Define" followed by the type.
type Define struct {
	Authority

	Type string `msgpack:"t"`

	// Contents holds the contents that the request names by digest, deduplicated and in item
	// order. Only the digests are signed, so a request can be kept for one remaining item without
	// keeping all of its contents.
	Contents [][]byte `msgpack:"c"`
}

// Kind returns KindDefine.
func (*Define) Kind() Kind { return KindDefine }

// DefineOperation is the prefix of the operation name for each definition type.
const DefineOperation = "Define"

// Types that Apply knows by name, besides fleet.RoleType and fleet.GrantType.
const (
	DocumentType  = "Document"
	ParameterType = "Parameter"
)

// Operation returns the operation name that the proof must carry.
func (d *Define) Operation() string { return DefineOperation + d.Type }

var definitionTypePattern = lazyregexp.New(`^[A-Z][a-zA-Z0-9]{1,31}$`)

// Check validates the fields.
func (d *Define) Check() error {
	if !definitionTypePattern.MatchString(d.Type) {
		return fleet.Errorf(fleet.Invalid, "unknown definition type %.40q", d.Type)
	}
	for _, b := range d.Contents {
		if err := checkBytes("content", b, MaxDocument); err != nil {
			return err
		}
	}
	return d.check(withoutID)
}

// Limits of definitions.
const (
	MaxDefineItems      = 100
	MaxDefinitionName   = 1011 // bytes, as for SSM parameters
	MaxAttributes       = 32 << 10
	MaxDefinitionLabels = 100 // per definition
	KeptVersions        = 100 // per definition, in addition to labeled versions
	MaxDefined          = 256 << 20
	MaxAnnotations      = 500 // per definition
	MaxAnnotationBytes  = 96 << 10
	maxAttributeKey     = 128
	maxAnnotationKey    = 1024
	maxVersion          = 1_000_000_000

	// KeptRemoval is how long the tombstone of a removed definition is kept.
	KeptRemoval = 30 * 24 * time.Hour
)

// DefineV1 is the signed request to change definitions atomically.
type DefineV1 struct {
	Items []DefineItemV1 `json:"Items"`
}

// DefineItemV1 is one change: a new version, a removal, or only a change of labels or annotations.
type DefineItemV1 struct {
	Name       string            `json:"Name"`
	Expect     uint32            `json:"Expect,omitempty"` // the latest version that the client read, for compare-and-swap
	SHA256     string            `json:"SHA256,omitempty"` // lower-case hex
	Remove     bool              `json:"Remove,omitempty"`
	Attributes map[string]string `json:"Attributes,omitempty"`
	Labels     []LabelMoveV1     `json:"Labels,omitempty"`

	// These require Level5.
	Annotations     map[string]string `json:"Annotations,omitempty"`
	DropAnnotations []string          `json:"DropAnnotations,omitempty"`
}

// Annotates reports whether the item has a field for annotations, even an empty one.
func (i *DefineItemV1) Annotates() bool { return i.Annotations != nil || i.DropAnnotations != nil }

// LabelMoveV1 moves a label from one version to another; 0 is none.
type LabelMoveV1 struct {
	Label string `json:"Label"`
	From  uint32 `json:"From,omitempty"`
	To    uint32 `json:"To,omitempty"`
}

// NamesRoleFields reports whether any item names an owner or changes annotations.
func (r *DefineV1) NamesRoleFields() bool {
	return slices.ContainsFunc(r.Items, func(item DefineItemV1) bool {
		return item.Attributes[fleet.OwnerAttribute] != "" || item.Annotates()
	})
}

// ParseDefine reads the request of a Define.
func ParseDefine(b []byte) (*DefineV1, error) {
	// Voters of different releases must agree on whether a request is valid. Releases from before
	// Level5 reject the two annotation keys as unknown, even with a null value.
	// This release would decode null as an absent field and accept it, so look for null explicitly.
	// Malformed JSON is left for parse to report.
	var raw struct {
		Items []struct{ Annotations, DropAnnotations json.RawMessage }
	}
	if bytes.Contains(b, []byte("null")) && json.Unmarshal(b, &raw) == nil {
		for _, item := range raw.Items {
			if string(item.Annotations) == "null" || string(item.DropAnnotations) == "null" {
				return nil, invalidf(validation, "Annotations and DropAnnotations cannot be null")
			}
		}
	}
	return parse[DefineV1](b)
}

var (
	definitionNamePattern = regexp.MustCompile(`^/?[a-zA-Z0-9_.-]+(/[a-zA-Z0-9_.-]+)*$`)
	labelPattern          = sync.OnceValue(func() *regexp.Regexp { return regexp.MustCompile(`^[a-zA-Z_.-][a-zA-Z0-9_.-]{0,99}$`) })
)

func (r *DefineV1) check() error {
	if len(r.Items) == 0 || len(r.Items) > MaxDefineItems {
		return invalidf(validation, "%d items specified: expected 1 to %d", len(r.Items), MaxDefineItems)
	}

	seen := make(map[string]bool, len(r.Items))
	for i := range r.Items {
		item := &r.Items[i]
		if seen[item.Name] {
			return invalidf(validation, "%.140q occurs twice", item.Name)
		}
		seen[item.Name] = true
		if err := item.check(); err != nil {
			return err
		}
	}
	return nil
}

// CheckDefinitionName validates a name, which consists of segments joined by "/".
func CheckDefinitionName(name string) error {
	if len(name) > MaxDefinitionName {
		return invalidf(validation, "a name of %d bytes exceeds the limit of %d", len(name), MaxDefinitionName)
	}
	const form = "letters, digits and _.- in segments separated by a single /"
	if err := checkPattern("name", name, definitionNamePattern, form); err != nil {
		return err
	}

	for segment := range strings.SplitSeq(name, "/") {
		if segment == "." || segment == ".." {
			return invalidf(validation, "invalid name %.140q: a segment cannot be %s", name, segment)
		}
	}
	return nil
}

func (i *DefineItemV1) check() error {
	if err := CheckDefinitionName(i.Name); err != nil {
		return err
	}
	if i.Expect >= maxVersion {
		return invalidf(validation, "%.140q has no version %d", i.Name, i.Expect)
	}

	changesMetadata := len(i.Labels) > 0 || len(i.Annotations) > 0 || len(i.DropAnnotations) > 0
	switch {
	case i.SHA256 != "" && i.Remove:
		return invalidf(validation, "%.140q cannot be changed and removed in the same request", i.Name)
	case i.Remove && len(i.Labels) > 0:
		return invalidf(validation, "%.140q cannot be labelled and removed in the same request", i.Name)
	case i.SHA256 == "" && len(i.Attributes) > 0:
		return invalidf(validation, "%.140q has attributes but no content", i.Name)
	case i.Remove && i.Annotates():
		return invalidf(validation, "%.140q cannot be annotated and removed in the same request", i.Name)
	case i.SHA256 == "" && !i.Remove && !changesMetadata:
		return invalidf(validation, "no change specified for %.140q", i.Name)
	}

	if i.SHA256 != "" && !isDigest(i.SHA256) {
		return invalidf(validation, "invalid SHA256 for %.140q: expected lower-case hex", i.Name)
	}
	if err := i.checkAttributes(); err != nil {
		return err
	}
	if err := i.checkAnnotations(); err != nil {
		return err
	}
	return i.checkLabels()
}

func (i *DefineItemV1) checkAnnotations() error {
	invalid := func(key string) bool { return key == "" || len(key) > maxAnnotationKey }
	keys := slices.Collect(maps.Keys(i.Annotations))
	if len(i.DropAnnotations) > MaxAnnotations || slices.ContainsFunc(keys, invalid) {
		return invalidf(validation, "an annotation key of %.140q is empty or exceeds %d bytes, or more than %d are removed",
			i.Name, maxAnnotationKey, MaxAnnotations)
	}
	return nil
}

// checkAttributes validates attributes. Keys that start with "fleet:" are reserved for future
// feature levels, except fleet.OwnerAttribute, which requires Level5.
func (i *DefineItemV1) checkAttributes() error {
	size := 0
	for k, v := range i.Attributes {
		size += len(k) + len(v)

		namesOwner := k == fleet.OwnerAttribute && v != ""
		reserved := strings.HasPrefix(k, "fleet:") && !namesOwner
		isText := utf8.ValidString(k) && utf8.ValidString(v)
		if k == "" || len(k) > maxAttributeKey || reserved || !isText {
			// The error must not depend on which key the map yields first.
			return invalidf(validation, "an attribute key of %.140q is empty, exceeds 128 bytes or starts with fleet:", i.Name)
		}
	}

	if size > MaxAttributes {
		return invalidf(validation, "%d bytes of attributes for %.140q exceed the limit of %d", size, i.Name, MaxAttributes)
	}
	return nil
}

func (i *DefineItemV1) checkLabels() error {
	if len(i.Labels) > MaxDefinitionLabels {
		return invalidf(validation, "%d labels exceed the limit of %d", len(i.Labels), MaxDefinitionLabels)
	}

	seen := map[string]bool{}
	for _, l := range i.Labels {
		if err := CheckDefinitionLabel(l.Label); err != nil {
			return err
		}
		if seen[l.Label] || l.From == l.To {
			return invalidf(validation, "label %q of %.140q is specified twice or does not change version", l.Label, i.Name)
		}
		seen[l.Label] = true
	}
	return nil
}

// CheckDefinitionLabel validates a version label, which cannot start with a digit.
func CheckDefinitionLabel(label string) error {
	return checkPattern("label", label, labelPattern(), "1 to 100 letters, digits and _.-, not starting with a digit")
}

// Digest returns the content's digest, or zero if the item has no content.
func (i *DefineItemV1) Digest() fleet.Digest { return digestOf(i.SHA256) }

// Next returns the latest version number after the change.
func (i *DefineItemV1) Next() uint32 {
	if i.SHA256 != "" || i.Remove {
		return i.Expect + 1
	}
	return i.Expect
}

func isDigest(s string) bool {
	b, err := hex.DecodeString(s)
	return err == nil && len(b) == len(fleet.Digest{}) && s == strings.ToLower(s)
}

// digestOf parses a hex digest. It returns zero if s is invalid.
func digestOf(s string) (d fleet.Digest) {
	if isDigest(s) {
		b, _ := hex.DecodeString(s) //nolint:errcheck // isDigest has read it
		copy(d[:], b)
	}
	return d
}

// DefinedRemedy is the hint shown when definitions approach or reach MaxDefined bytes.
const DefinedRemedy = "remove unused documents and parameters, with all their versions: fleet document rm NAME, fleet param rm NAME"

// MaxUses is how many definitions a command may use.
const MaxUses = 32

// UseV1 identifies a definition that a command uses: the selector that the operator gave, and
// the version and digest that it resolved to.
type UseV1 struct {
	Type     string `json:"Type"`
	Name     string `json:"Name"`
	Selector string `json:"Selector,omitempty"` // see fleet.Definition.Select
	Version  uint32 `json:"Version"`
	SHA256   string `json:"SHA256"`
}

// Digest returns the digest of the content.
func (u *UseV1) Digest() fleet.Digest { return digestOf(u.SHA256) }

var selectorPattern = sync.OnceValue(func() *regexp.Regexp {
	return regexp.MustCompile(`^([$]LATEST|[$]DEFAULT|[1-9][0-9]{0,8}|[a-zA-Z_.-][a-zA-Z0-9_.-]{0,99})?$`)
})

func checkUses(uses []UseV1) error {
	if len(uses) > MaxUses {
		return invalidf(validation, "%d Uses exceed the limit of %d", len(uses), MaxUses)
	}
	for _, u := range uses {
		if !definitionTypePattern.MatchString(u.Type) || !isDigest(u.SHA256) || !selectorPattern().MatchString(u.Selector) {
			return invalidf(validation, "the Uses entry for %.140q is missing a type, selector or SHA256", u.Name)
		}
		if err := CheckDefinitionName(u.Name); err != nil {
			return err
		}
	}
	return nil
}

// CheckDigests rejects a new version whose SHA256 is all zeros. That digest needs no content, and
// Restore rejects a version without one, so no later snapshot or backup could be loaded.
//
// It is not part of ParseDefine, because voters below Level7 accept such a request.
func (r *DefineV1) CheckDigests() error {
	for _, item := range r.Items {
		if item.SHA256 != "" && item.Digest().IsZero() {
			return fleet.Errorf(fleet.Invalid, "the SHA256 of %s is all zeros", item.Name)
		}
	}
	return nil
}
