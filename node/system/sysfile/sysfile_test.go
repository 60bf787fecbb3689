package sysfile

import (
	"fmt"
	"testing"
)

// FuzzParsers checks known lines, and that no other input causes a panic.
func FuzzParsers(f *testing.F) {
	known := map[string]string{
		"#A=1\nB=\"x \\\"y\\\"\"\r\nC='\\$\"'\nD=\"open\nE":         `map[B:x "y" C:\$" D:open]`,
		`1 0 8:1 /a\040b /c\134 rw shared:1 - ext4 /dev/d\043 ro`:   `{8:1 /a b /c\ rw ext4 /dev/d# ro}`,
		`1 0 8:1 / /c\9 rw - tmpfs none`:                            `{8:1 / /c\9 rw tmpfs none }`,
		"0: 01000001:1F90 00000000:0000 0A 0:0 00:0 0 33 0 12345 1": "{tcp 1.0.0.1 8080 33 12345 true}",
		"0: 01000001:1F90 01000001:0016 01 0:0 00:0 0 33 0 12345 1": "{tcp 1.0.0.1 8080 33 12345 false}",
		"0: 010001:1F90 00000000:0000 0A 0:0 00:0 0 33 0 12345 1":   "map[]",

		"a /b\\040c xfs nofail\n#a /d xfs\na /e xfs ro,noauto\na none swap\na /f nfs": "[/b c /f]",
	}
	for text := range known {
		f.Add(text)
	}
	f.Fuzz(func(t *testing.T, text string) {
		var got any = OSRelease(text)
		if m, ok := ParseMount(text); ok {
			got = m
		}
		if s, ok := ParseSocket("tcp6", text); ok {
			got = s
		}
		if paths := BootMounts(text); paths != nil {
			got = paths
		}
		if want, ok := known[text]; ok && fmt.Sprint(got) != want {
			t.Errorf("%q: got %v, want %s", text, got, want)
		}
	})
}
