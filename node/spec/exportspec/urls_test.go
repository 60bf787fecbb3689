package exportspec

import "testing"

func TestExpandVariables(t *testing.T) {
	variables := map[string]string{"major": "10", "minor": "2", "empty": ""}
	for text, want := range map[string]string{
		"yum$empty.example.com/${major}": "yum.example.com/10",
		"epel${minor:+-z}${empty:+s}":    "epel-z",
		"$major${minor:+.$minor}":        "10.2",
		"${empty:-${major}}/${minor:-0}": "10/2",
		"$basearch/${undefined:-x}":      "$basearch/${undefined:-x}",
	} {
		if got := ExpandVariables(text, variables); got != want {
			t.Errorf("%s: got %s, want %s", text, got, want)
		}
	}
}

func FuzzExpandVariables(f *testing.F) {
	f.Add("$a${b:+.${c}}${")
	f.Fuzz(func(t *testing.T, text string) {
		if got := ExpandVariables(text, nil); got != text {
			t.Errorf("without variables, %q became %q", text, got)
		}
	})
}
