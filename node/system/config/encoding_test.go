package config

import (
	"strings"
	"testing"
)

func TestCommentInLegacyCodePageIsIgnored(t *testing.T) {
	entries, err := parseFile([]byte("# B\xfcro\nname: web1 # caf\xe9\n"))

	if err != nil || len(entries) != 1 || entries[0].value != "web1" {
		t.Errorf("got %+v, %v; want only the name web1", entries, err)
	}
}

func TestWrongEncodingIsRejected(t *testing.T) {
	for file, want := range map[string]string{
		"version: 1\nname: caf\xe9\n": "line 2 is not UTF-8 text",
		"a\x00:\x00 \x00b\x00":        "UTF-16 without a byte order mark",
	} {
		if _, err := parseFile([]byte(file)); err == nil || !strings.Contains(err.Error(), want) {
			t.Errorf("%q: got %v, want an error with %q", file, err, want)
		}
	}
}
