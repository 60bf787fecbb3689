package config

import (
	"os"
	"regexp"
	"runtime"
	"strings"
	"testing"
)

// The reference has one row for each key, with its variable, flag and default, and no other keys.
func TestReferencePage(t *testing.T) {
	page, err := os.ReadFile("../../../docs/reference/config.md")
	if err != nil {
		t.Fatal(err)
	}
	rows := map[string][]string{} // key -> default, variable and flag
	for _, m := range regexp.MustCompile("(?m)^\\| `([a-z.-]+)` \\|([^|]*)\\|([^|]*)\\|").FindAllStringSubmatch(string(page), -1) {
		rows[m[1]] = []string{strings.TrimSpace(m[2]), strings.TrimSpace(m[3])}
	}
	for _, key := range keys() {
		row, ok := rows[key]
		if !ok {
			t.Errorf("%s is not documented", key)
			continue
		}
		delete(rows, key)
		set := settingOf(key)
		if set == nil { // version
			continue
		}
		want := "`" + set.env + "`"
		if set.flag != "" {
			want += ", `--" + set.flag + "`"
		}
		if row[1] != want {
			t.Errorf("%s: the page has %s, want %s", key, row[1], want)
		}
		// The page gives the defaults of Linux.
		if value := *set.field(Default()); runtime.GOOS == "linux" && value != "" && row[0] != "`"+value+"`" {
			t.Errorf("%s: the page has the default %s, want %s", key, row[0], value)
		}
	}
	for key := range rows {
		t.Errorf("%s is documented, but is not a key", key)
	}
}
