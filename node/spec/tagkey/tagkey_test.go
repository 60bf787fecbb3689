package tagkey

import (
	"strings"
	"testing"

	"fleet/node/fleet"
)

var labels = map[string]string{
	"role":                  "role",
	"kubernetes.io/role_1":  "kubernetes.io/role_1",
	"Patch Group":           "PatchGroup",
	"patch group":           "tag/patch_20group",
	"Cost Center":           "tag/Cost_20Center",
	"Cost_20Center":         "Cost_20Center",
	"team:owner":            "tag/team_3aowner",
	"_größe":                "tag/_5fgr_c3_b6_c3_9fe",
	"tag/Cost_20Center":     "tag/tag/Cost_5f20Center",
	"tag/role":              "tag/role", // not a second spelling of role, nor are the next three of other keys
	"tag/team_3Aowner":      "tag/team_3Aowner",
	"tag/Patch_20Group":     "tag/Patch_20Group",
	"tag/_43ost_20Center":   "tag/_43ost_20Center",
	"aws:autoscaling:group": "tag/aws_3aautoscaling_3agroup",
}

func TestMapping(t *testing.T) {
	for tag, label := range labels {
		if Label(tag) != label || Tag(label) != tag || Either(label) != label || fleet.CheckLabel(label, "") != nil {
			t.Errorf("%q is the label %q, and %q is the tag %q", tag, Label(tag), label, Tag(label))
		}
	}
	for _, tag := range []string{"", "a,b", "a\n", "\xff", strings.Repeat("a", 129), strings.Repeat("a:", 40)} {
		if fleet.CheckLabel(Label(tag), "") == nil {
			t.Errorf("%q is the valid label %q", tag, Label(tag))
		}
	}
}

func FuzzRoundTrip(f *testing.F) {
	for tag, label := range labels {
		f.Add(tag)
		f.Add(label)
	}
	f.Fuzz(func(t *testing.T, key string) {
		if fleet.CheckLabel(key, "") == nil && Label(Tag(key)) != key {
			t.Errorf("the label %q returns as %q", key, Label(Tag(key)))
		}
		if label := Label(key); fleet.CheckLabel(label, "") == nil && Tag(label) != key && key != patchGroupLabel {
			t.Errorf("the tag %q returns as %q", key, Tag(label))
		}
	})
}
