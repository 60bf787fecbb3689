package definition

import (
	"slices"
	"strings"
	"testing"

	"fleet/node/fleet"
)

func storedBaselines(texts ...string) (stored []fleet.DefinitionView) {
	for i, text := range texts {
		stored = append(stored, fleet.DefinitionView{Name: string(rune('a' + i)), Version: 1, Content: "ApprovedPatches: [x]\nOperatingSystem: " + text})
	}
	return stored
}

// An older host finds its baseline before any that it cannot parse.
func TestBindBaselinesForOlderHosts(t *testing.T) {
	const newer = "CENTOS" // simulates a system that was added later
	defer func(all []string) { originalSystems = all }(originalSystems)
	originalSystems = slices.DeleteFunc(slices.Clone(originalSystems), func(s string) bool { return s == newer })
	entries, err := BindBaselines(storedBaselines(
		newer+"\nDefaultBaseline: true", newer+"\nPatchGroups: [web]", "DEBIAN\nDefaultBaseline: true", "DEBIAN\nPatchGroups: [web]",
	), map[fleet.NodeID]string{"web1": "web", "db1": ""})
	if err != nil || !IsBound(entries) {
		t.Fatalf("%q is not a bound list: %v", entries, err)
	}
	for _, c := range []struct{ host, system, want string }{
		{"db1", newer, "a:1"}, {"web1", newer, "b:1"}, {"db1", "DEBIAN", "c:1"}, {"web1", "DEBIAN", "d:1"},
		{"web1", "UBUNTU", "AWS-UbuntuDefaultPatchBaseline"},
	} {
		got := ""
		for _, entry := range entries {
			name, hosts, content := Carried(entry)
			stops := strings.Contains(string(content), c.system) || strings.Contains(string(content), newer)
			if stops && (hosts == everyHost || hosts == c.host) {
				got = name
				break
			}
		}
		if got != c.want {
			t.Errorf("%s on %s stops at %q, want %q", c.host, c.system, got, c.want)
		}
	}
}

func TestCheckBaselines(t *testing.T) {
	const group, other = "DEBIAN\nPatchGroups: [web]", "DEBIAN\nPatchGroups: [db]"
	carry := func(name string, hosts ...fleet.NodeID) string {
		return Carry(name, hosts, storedBaselines(group + "\nDefaultBaseline: true")[0].Bytes())
	}
	for name, c := range map[string]struct {
		stored, entries []string
		want            string
	}{
		"nothing stored":       {},
		"nothing applies":      {stored: []string{other}},
		"omitted":              {[]string{group}, nil, "carries none"},
		"current":              {[]string{group}, []string{carry("a:1", "web1", "web2")}, ""},
		"another version":      {[]string{group}, []string{carry("a:2", "web1")}, "out of date"},
		"new group member":     {[]string{group}, []string{carry("a:1", "web2")}, "out of date"},
		"left the group":       {[]string{other}, []string{carry("a:1", "web1")}, "out of date"},
		"--baseline":           {[]string{group}, []string{carry("a:2")}, ""},
		"marked as explicit":   {[]string{group}, []string{carry("a:2", "web1"), ExplicitBaselines}, ""},
		"two claim the group":  {[]string{group, group}, nil, "a and b both apply to patch group web on DEBIAN"},
		"own list, none saved": {nil, []string{carry("mine", "web1")}, ""},
	} {
		err := CheckBaselines(c.entries, storedBaselines(c.stored...), map[fleet.NodeID]string{"web1": "web"})
		if (err == nil) != (c.want == "") || err != nil && !strings.Contains(err.Error(), c.want) {
			t.Errorf("%s: %v, want %q", name, err, c.want)
		}
	}
}

// Every result of BindBaselines must pass CheckBaselines and, unless it is empty, IsBound.
func FuzzBindBaselines(f *testing.F) {
	f.Add("DEBIAN\nPatchGroups: [web]", "UBUNTU\nDefaultBaseline: true")
	f.Fuzz(func(t *testing.T, a, b string) {
		stored, groups := storedBaselines(a, b), map[fleet.NodeID]string{"web1": "web", "db1": ""}
		_ = CheckBaselines([]string{a, b}, stored, groups) // must not panic
		entries, err := BindBaselines(stored, groups)
		if err != nil {
			return
		}
		if err := CheckBaselines(entries, stored, groups); err != nil || IsBound(entries) != (len(entries) > 0) {
			t.Errorf("%q: bound %v, %v", entries, IsBound(entries), err)
		}
	})
}

// Hosts of release 0.2.0 can parse neither a Windows baseline nor its filter keys.
func TestOlderHostsSkipWindowsBaselines(t *testing.T) {
	const rule = "\nDefaultBaseline: true\nApprovalRules: [{MsrcSeverity: Critical}]"
	groups := map[fleet.NodeID]string{"web1": ""}
	if entries, err := BindBaselines(nil, groups); len(entries) > 0 || err != nil {
		t.Errorf("by default, a request carries %q, %v", entries, err)
	}
	entries, err := BindBaselines(storedBaselines(Windows+rule), groups)
	if at := slices.IndexFunc(entries, func(e string) bool { return strings.Contains(e, Windows) }); err != nil || at != len(originalSystems) {
		t.Errorf("the Windows baseline is entry %d, want it after one for each older system: %v", at, err)
	}
	if _, err := ParseBaseline([]byte("OperatingSystem: DEBIAN" + rule)); err == nil {
		t.Error("a Debian baseline accepts MsrcSeverity")
	}
}

// An older host fails on a baseline for a system that it does not know.
func TestUnpatchableBaselinesAreNotCarried(t *testing.T) {
	v := fleet.DefinitionView{Name: "laptops", Version: 1}
	v.SetBytes([]byte("OperatingSystem: MACOS\nDefaultBaseline: true\nPatchGroups: [lab]"))
	if entries, err := BindBaselines([]fleet.DefinitionView{v}, map[fleet.NodeID]string{"host": "lab"}); err != nil || len(entries) > 0 {
		t.Errorf("got %q, %v", entries, err)
	}
}
