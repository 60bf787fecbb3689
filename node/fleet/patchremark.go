package fleet

import (
	"slices"
	"strings"
	"unicode/utf8"

	"fleet/node/storedreason"
)

// PatchRemark describes a successful patch installation on one host. From feature level 8, the host
// signs it with its result.
type PatchRemark struct {
	Canary    bool     `json:"Canary" msgpack:"c,omitempty"`
	Rebooted  bool     `json:"Rebooted" msgpack:"r,omitempty"`
	Unmatched []string `json:"Unmatched" msgpack:"u,omitempty"` // InstallOverrideList patterns that matched nothing
	Left      string   `json:"Left" msgpack:"l,omitempty"`      // what remains to be done

	LeftCode ReasonCode `json:"LeftCode,omitempty" msgpack:"k,omitempty"` // RebootPending, SnapshotIncomplete or ""
}

// Limits that let a remark fit in a signed result, in bytes.
const (
	maxUnmatchedText = 170 // Unmatched, joined with commas
	maxRemarkText    = 256 // that and Left
)

// AwaitsReboot reports whether all packages are in place, and take effect after a reboot.
func (r PatchRemark) AwaitsReboot() bool { return HasReason(RebootPending, r.Left, r.LeftCode) }

// HasSnapshotGap reports whether the host's snapshot could not supply a repository or a patch.
func (r PatchRemark) HasSnapshotGap() bool { return HasReason(SnapshotIncomplete, r.Left, r.LeftCode) }

// String returns the remark as the text of a reason.
func (r PatchRemark) String() string {
	var parts []string
	if r.Canary {
		parts = append(parts, "canary")
	}
	if r.Rebooted {
		parts = append(parts, "rebooted")
	}
	if list := r.unmatchedText(); list != "" {
		parts = append(parts, "nothing matches "+list)
	}
	if r.Left != "" {
		parts = append(parts, "not fully patched: "+r.Left)
	}
	return strings.Join(parts, "; ")
}

func (r PatchRemark) unmatchedText() string {
	return truncateUTF8(strings.Join(r.Unmatched, ","), maxUnmatchedText)
}

// Shortened returns the remark within the limits of a signed result.
func (r PatchRemark) Shortened() PatchRemark {
	list := r.unmatchedText()
	r.Unmatched = nil
	if list != "" {
		r.Unmatched = strings.Split(list, ",")
	}
	r.Left = truncateUTF8(r.Left, maxRemarkText-len(list))
	return r
}

// truncateUTF8 returns at most limit bytes of valid UTF-8.
func truncateUTF8(s string, limit int) string {
	s = strings.ToValidUTF8(s, "\uFFFD")
	return strings.ToValidUTF8(s[:min(len(s), limit)], "") // drops a character that the cut splits
}

func (r PatchRemark) check() error {
	list := strings.Join(r.Unmatched, ",")
	validText := utf8.ValidString(r.Left) && !slices.ContainsFunc(r.Unmatched, func(s string) bool { return !utf8.ValidString(s) })
	if len(list)+len(r.Left) > maxRemarkText || !validText {
		return Errorf(Invalid, "a patch remark must be valid UTF-8 of at most %d bytes", maxRemarkText)
	}
	if r.LeftCode != "" && !r.LeftCode.valid() {
		return Errorf(Invalid, "invalid reason code %.32q", string(r.LeftCode))
	}
	return nil
}

// RemarkOf returns the remark of a successful installation. It looks at the text only if signed is nil.
func RemarkOf(signed *PatchRemark, reason string) PatchRemark {
	if signed != nil {
		return *signed
	}
	return ParsePatchRemark(reason)
}

// Remark returns the remark of a successful patch installation.
func (i *Invocation) Remark() PatchRemark { return RemarkOf(i.PatchRemark, i.Reason) }

// ParsePatchRemark reads a remark in the wording of releases up to 0.5.0. It ignores other text.
func ParsePatchRemark(reason string) PatchRemark {
	r := storedreason.ParsePatchRemark(reason)
	return PatchRemark{Canary: r.Canary, Rebooted: r.Rebooted, Unmatched: r.Unmatched, Left: r.Left}
}
