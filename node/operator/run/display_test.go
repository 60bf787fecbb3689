package run

import (
	"strings"
	"testing"
	"unicode/utf8"

	"fleet/node/fleet"
)

func TestShortenKeepsGroupsApart(t *testing.T) {
	a := NewAnswers("")
	for name, text := range map[string]string{"a": "same 1", "b": "same 2", "c": "same 1"} {
		i := &fleet.InvocationEvent{InstanceId: fleet.NodeID(name), Name: name, Final: true, Stdout: fleet.OutputText{Text: text, Total: 6}}
		Shorten(i, 4)
		a.Add(fleet.WatchEvent{Invocation: i})
	}
	groups := a.Groups(nil)
	if len(groups) != 2 || strings.Join(groups[0].Hosts, ",") != "a,c" || Text(groups[0].Example.Stdout) != "same" {
		t.Errorf("got %+v", groups)
	}
}

func TestPlain(t *testing.T) {
	for output, want := range map[string]string{
		"\x1b[1;31mred\x1b(B\x1b[m\x1b[K\r\n": "red\n",
		"10%\r20%":                            "10%\n20%",
		"\x1b[2Aup \xff":                      "\x1b[2Aup \ufffd",
	} {
		if got := Plain(output); got != want {
			t.Errorf("Plain(%q) = %q, want %q", output, got, want)
		}
	}
}

func FuzzPlain(f *testing.F) {
	f.Add("\x1b[31mred\r\n\xff")
	f.Fuzz(func(t *testing.T, output string) {
		got := Plain(output)
		if !utf8.ValidString(got) || strings.Contains(got, "\r") {
			t.Errorf("Plain(%q) = %q", output, got)
		}
		if utf8.ValidString(output) && !strings.ContainsAny(output, "\r\x1b") && got != output {
			t.Errorf("Plain changed %q to %q", output, got)
		}
	})
}
