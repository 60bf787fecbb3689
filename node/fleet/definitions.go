package fleet

import (
	"strconv"
	"strings"
	"unicode/utf8"
)

// Definition is the committed record of a versioned, operator-signed text, identified by type
// and name. The contents and signed requests are stored separately.
type Definition struct {
	Type     string              `msgpack:"t"`
	Name     string              `msgpack:"n"`
	Versions []DefinitionVersion `msgpack:"v"` // ascending; a removal leaves only the removal marker
	Labels   []DefinitionLabel   `msgpack:"l,omitempty"`

	Annotations []DefinitionAnnotation `msgpack:"a,omitempty"` // sorted by key

	// Unpinned is the index of the last log entry that changed the default version by removing
	// DefaultLabel. It is set from feature level 6.
	Unpinned uint64 `msgpack:"u,omitempty"`

	// Resumed is the stamp at which PausedLabel was last removed from an association. It is set from
	// feature level 8.
	Resumed int64 `msgpack:"rs,omitempty"`
}

// DefinitionAnnotation is a value that belongs to a definition as a whole, such as an SSM
// tag. Changing it creates no version, and it is removed with the definition. It never decides
// what runs or who may read something.
type DefinitionAnnotation struct {
	Key   string `msgpack:"k"`
	Value string `msgpack:"v"`
	Index uint64 `msgpack:"i"` // index of the log entry that set it
}

// Annotation returns the value for a key, or "".
func (d *Definition) Annotation(key string) string {
	for _, a := range d.Annotations {
		if a.Key == key {
			return a.Value
		}
	}
	return ""
}

// Annotations of the AWS API that "fleet status" reports. Their values are JSON.
const (
	WarningsAnnotation = "Warnings" // StoredWarnings
	PoliciesAnnotation = "Policies" // SSM's policies of a parameter; see package parampolicy
)

// StoredWarnings are the warnings about a version that the AWS API could not show to its client.
type StoredWarnings struct {
	Version uint32
	Texts   []string
}

// AnnotationBytes returns the total length of the keys and values.
func AnnotationBytes(all []DefinitionAnnotation) (n int) {
	for _, a := range all {
		n += len(a.Key) + len(a.Value)
	}
	return n
}

// DefinitionVersion is one version of a definition: either content or a removal marker.
type DefinitionVersion struct {
	N          uint32            `msgpack:"n"`
	Removed    bool              `msgpack:"r,omitempty"`
	Content    Digest            `msgpack:"c"` // zero for a removal
	Attributes map[string]string `msgpack:"a,omitempty"`
	Operator   OperatorName      `msgpack:"o"`
	Stamp      int64             `msgpack:"s"`
	Index      uint64            `msgpack:"i"` // log index, which also identifies the signed request
}

// DefinitionLabel attaches a label to a version.
type DefinitionLabel struct {
	Label   string `msgpack:"l"`
	Version uint32 `msgpack:"v"`
	Index   uint64 `msgpack:"i"` // index of the log entry that set the label
}

// Newest is the newest version, which may be a removal.
func (d *Definition) Newest() *DefinitionVersion { return &d.Versions[len(d.Versions)-1] }

// Version returns version n, or nil if it does not exist.
func (d *Definition) Version(n uint32) *DefinitionVersion {
	for i := range d.Versions {
		if d.Versions[i].N == n {
			return &d.Versions[i]
		}
	}
	return nil
}

// Labelled returns the version that has the label, or 0 if there is none.
func (d *Definition) Labelled(label string) uint32 {
	for _, l := range d.Labels {
		if l.Label == label {
			return l.Version
		}
	}
	return 0
}

// DefaultLabel marks the version that is used when none is specified.
const DefaultLabel = "default"

// Special version selectors. The empty selector means the version labeled "default", or else
// the newest.
const (
	SelectNewest  = "$LATEST"
	SelectDefault = "$DEFAULT"
)

// Select returns the version for a selector: a number, a label or a special selector. It
// returns nil if there is no match or the definition was removed.
func (d *Definition) Select(selector string) *DefinitionVersion {
	if d.Newest().Removed {
		return nil
	}
	switch selector {
	case SelectNewest:
		return d.Newest()
	case "", SelectDefault:
		if n := d.Labelled(DefaultLabel); n != 0 {
			return d.Version(n)
		}
		return d.Newest()
	}
	if n, err := strconv.ParseUint(selector, 10, 32); err == nil {
		return d.Version(uint32(n))
	}
	return d.Version(d.Labelled(selector))
}

// CutSelector splits "name:selector".
func CutSelector(text string) (name, selector string) {
	name, selector, _ = strings.Cut(text, ":")
	return name, selector
}

// DefineRequest atomically changes definitions of one type. The operation name is "Define"
// followed by the type.
type DefineRequest struct {
	Items []DefineItem `json:"Items"`
}

// DefineItem is one change: a new version if SHA256 is set, a removal if Remove is set, and
// otherwise only label moves.
type DefineItem struct {
	Name       string            `json:"Name"`
	Expect     uint32            `json:"Expect,omitempty"` // the latest version that the writer saw, including a removal; 0 for none
	SHA256     string            `json:"SHA256,omitempty"`
	Remove     bool              `json:"Remove,omitempty"`
	Attributes map[string]string `json:"Attributes,omitempty"`
	Labels     []LabelMove       `json:"Labels,omitempty"`

	// Annotations are set and DropAnnotations removed; the others remain.
	Annotations     map[string]string `json:"Annotations,omitempty"`
	DropAnnotations []string          `json:"DropAnnotations,omitempty"`
}

// LabelMove moves a label from one version to another; 0 is none.
type LabelMove struct {
	Label string `json:"Label"`
	From  uint32 `json:"From,omitempty"`
	To    uint32 `json:"To,omitempty"`
}

// SignedDefine is the wire format of a DefineRequest: the signed bytes, plus the contents that
// it references by digest, deduplicated and in item order.
type SignedDefine struct {
	Request  []byte   `json:"Request"`
	Contents [][]byte `json:"Contents,omitempty"`
}

// DefineResult lists the versions that the changes created.
type DefineResult struct {
	Items []DefinedItem `json:"Items"`
}

// DefinedItem is the result of one DefineItem.
type DefinedItem struct {
	Name    string `json:"Name"`
	Version uint32 `json:"Version"` // the latest version
}

// MaxNames is how many names one request may ask for.
const MaxNames = 100

// DescribeDefinitionsRequest asks for definitions of one type, either by name, with an
// optional selector, or by path. Only "name:$LATEST" returns a removal marker.
type DescribeDefinitionsRequest struct {
	Type       string   `json:"Type"`
	Names      []string `json:"Names,omitempty"`    // "name", "name:3", "name:label"; at most MaxNames
	Path       string   `json:"Path,omitempty"`     // name prefix, such as "/app/"
	Versions   bool     `json:"Versions,omitempty"` // return all versions; requires Names
	Contents   bool     `json:"Contents,omitempty"`
	MaxResults int      `json:"MaxResults,omitempty"`
	NextToken  string   `json:"NextToken,omitempty"`
}

// DescribeDefinitionsResult is one page.
type DescribeDefinitionsResult struct {
	Definitions []DefinitionView `json:"Definitions"`
	Missing     []string         `json:"Missing,omitempty"` // requested names that were not found
	NextToken   string           `json:"NextToken,omitempty"`

	// Unsupported is set on the first page of a listing, whichever type it lists.
	Unsupported []UnsupportedDefinition `json:"Unsupported,omitempty"`
}

// UnsupportedDefinition is a stored definition whose type is newer than the caller.
type UnsupportedDefinition struct {
	Noun string `json:"Noun"`           // the type's name in messages
	Kind string `json:"Kind,omitempty"` // the value of "kind:" in its file
	Name string `json:"Name"`
}

// DefinitionView is one version of a definition.
type DefinitionView struct {
	Name       string            `json:"Name"`
	Version    uint32            `json:"Version"`
	Newest     uint32            `json:"Newest"`            // the definition's latest version
	Removed    bool              `json:"Removed,omitempty"` // this version is a removal marker
	Labels     []string          `json:"Labels,omitempty"`
	SHA256     string            `json:"SHA256,omitempty"`
	Attributes map[string]string `json:"Attributes,omitempty"`
	Operator   OperatorName      `json:"Operator"`
	Modified   Instant           `json:"Modified"`

	// Annotations belong to the name. In a list of all versions, only the newest has them.
	Annotations map[string]string `json:"Annotations,omitempty"`

	// GrantStatus is GrantActive or GrantDormant for the newest version of a grant.
	// Voters that do not support roles omit it.
	GrantStatus string `json:"GrantStatus,omitempty"`

	// The content is in Content if it is text, and otherwise in Binary.
	Content string `json:"Content,omitempty"`
	Binary  []byte `json:"Binary,omitempty"`
}

// Values of DefinitionView.GrantStatus.
const (
	GrantActive  = "active"
	GrantDormant = "dormant" // its owner may no longer read the secrets that it covers
)

// SetBytes sets the content.
func (v *DefinitionView) SetBytes(b []byte) {
	if utf8.Valid(b) {
		v.Content = string(b)
	} else {
		v.Binary = b
	}
}

// Bytes is the content.
func (v *DefinitionView) Bytes() []byte {
	if v.Binary != nil {
		return v.Binary
	}
	return []byte(v.Content)
}
