package fleet

import (
	"reflect"
	"strings"
	"testing"
	"unicode/utf8"
)

func FuzzPatchRemark(f *testing.F) {
	f.Add(true, true, "a,b", "x is missing (undone; see), and 2 more")
	f.Add(false, true, "", "")
	f.Add(false, false, "a", "")
	f.Fuzz(func(t *testing.T, canary, rebooted bool, patterns, left string) {
		ParsePatchRemark(patterns)
		want := PatchRemark{Canary: canary, Rebooted: rebooted, Left: left}
		if patterns != "" && len(patterns) < 170 && utf8.ValidString(patterns) && !strings.Contains(patterns, " ") {
			want.Unmatched = strings.Split(patterns, ",")
		}
		if got := ParsePatchRemark(want.String()); !reflect.DeepEqual(got, want) {
			t.Errorf("%q is %#v, want %#v", want, got, want)
		}
	})
}
