// Package tagkey converts between the keys of AWS tags and the keys of labels.
//
// A tag key that is a valid label key is that label. "Patch Group" is the label PatchGroup, since
// SSM treats the two alike. Any other key is escaped: "Cost Center" is the label
// tag/Cost_20Center. No other two tag keys share a label, so a role's limits on a label cannot be
// bypassed with another spelling.
//
// Stored labels and runbook records depend on this mapping, so it must not change.
package tagkey

import (
	"fmt"
	"net/url"
	"strings"

	"fleet/node/fleet"
	"fleet/node/lib/lazyregexp"
)

const (
	// EscapedPrefix starts the label of every escaped key.
	EscapedPrefix = "tag/"

	patchGroupTag   = "Patch Group"
	patchGroupLabel = "PatchGroup"
)

var awsKey = lazyregexp.New(`^[\p{L}\p{Z}\p{N}_.:/=+@-]{1,128}$`)

// Label returns the label key for a tag key. The result is not a valid label key if AWS would
// reject the tag key, or if it is too long once escaped.
func Label(tag string) string {
	switch {
	case tag == patchGroupTag:
		return patchGroupLabel
	case !awsKey.MatchString(tag):
		return tag
	case fleet.CheckLabel(tag, "") == nil && Unescape(tag) == tag: // a key that looks escaped is escaped again
		return tag
	}

	label := []byte(EscapedPrefix)
	for _, b := range []byte(tag) {
		switch {
		case 'a' <= b && b <= 'z', 'A' <= b && b <= 'Z', '0' <= b && b <= '9', b == '.', b == '/', b == '-':
			label = append(label, b)
		default:
			label = fmt.Appendf(label, "_%02x", b)
		}
	}
	return string(label)
}

// Tag is the reverse of Label.
func Tag(label string) string {
	if label == patchGroupLabel {
		return patchGroupTag
	}
	return Unescape(label)
}

// Unescape is like Tag, but keeps the spelling PatchGroup.
func Unescape(label string) string {
	escaped, found := strings.CutPrefix(label, EscapedPrefix)
	if !found {
		return label
	}

	// The escapes are those of a URL, with _ in place of %.
	tag, err := url.PathUnescape(strings.ReplaceAll(escaped, "_", "%"))
	if err != nil {
		return label
	}

	// Only what Label produces counts as escaped. For example, tag/env is an ordinary label, because
	// the tag env has the label env. Label calls Unescape in turn, but the key gets shorter each time.
	if Label(tag) != label {
		return label
	}
	return tag
}

// Either returns the label key for a text that is a label key or a tag key.
func Either(key string) string {
	if fleet.CheckLabel(key, "") == nil {
		return key
	}
	return Label(key)
}

// CheckSettable rejects a tag key that can select hosts but cannot be set.
func CheckSettable(tag string) error {
	prefix, _, hasPrefix := strings.Cut(strings.ToLower(tag), ":")
	if hasPrefix && (prefix == "aws" || prefix == "fleet") {
		return fleet.Errorf(fleet.Invalid, "the tag key %.140q has the reserved prefix %s:", tag, prefix)
	}
	return nil
}
