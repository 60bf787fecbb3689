package datafile

import (
	"fmt"
	"runtime"
	"strings"
	"testing"

	"fleet/scripts/memcap"
)

const testSize = 64 << 20

// show writes a tree on one line, with strings in quotes.
func show(n *Node) string {
	var parts []string
	switch n.Kind {
	case Null:
		return "null"
	case anchor:
		return "&" + n.Text + " " + show(n.Items[0])
	case alias:
		return "*" + n.Text
	case String:
		return fmt.Sprintf("%q", n.Text)
	case List:
		for _, item := range n.Items {
			parts = append(parts, show(item))
		}
		return "[" + strings.Join(parts, " ") + "]"
	case Map:
		for _, p := range n.Pairs {
			parts = append(parts, p.Key+"="+show(p.Value))
		}
		return "{" + strings.Join(parts, " ") + "}"
	}
	return n.Text
}

func outcome(text string, o Options) string {
	o.MaxSize = testSize
	n, err := Parse([]byte(text), o)
	if err != nil {
		return err.Error()
	}
	return show(n)
}

// numbered returns count copies of format, in which %[1]d is the copy's number.
func numbered(format string, count int) string {
	var b strings.Builder
	for i := range count {
		fmt.Fprintf(&b, format, i)
	}
	return b.String()
}

func TestParse(t *testing.T) {
	const (
		redefined = "a: &x 1\nb: &y [*x]\nc: &x 2\nd: *y\n"
		space     = " has a no-break space (U+00A0)"
	)
	frozen := Options{Frozen: true}
	for _, tt := range []struct {
		text string
		o    Options
		want string // the tree, or the start of the error
	}{
		{"a: 1.10\nb: 0123\nc: '7'\nd:\ne: [x, {f: true}]\n", Options{}, `{a=1.10 b=0123 c="7" d=null e=["x" {f=true}]}`},
		{"\xff\xfea\x00:\x00 \x00b\x00\r\x00\n\x00", Options{}, `{a="b"}`},
		{"a\x00:\x00 \x00b\x00", Options{}, "line 1 has a NUL byte, so it is not UTF-8 text, but binary data, UTF-32, or UTF-16 without a byte order mark: save the file as UTF-8"},
		{"a\x00:\x00 \x00b\x00", frozen, `{a="b"}`},
		{"# nothing\n", Options{}, "null"},
		{"{\n\t\"a\": [1.0, null, \"\\ud83d\\ude00\"]\n}", Options{}, `{a=[1.0 null "😀"]}`},
		{"{\n\ta: [b,],\n}", Options{}, `{a=["b"]}`},
		{"a: !!str 12\n", Options{}, `{a="12"}`},
		{"a: &a {x: 1, y: 1}\nb:\n  <<: [*a, {z: 3, x: 3}]\n  y: 2\n", Options{}, "{a={x=1 y=1} b={y=2 x=1 z=3}}"},
		{"a: 1\n---\na: 2\n", Options{Repeats: true}, "{a=1 a=2}"},
		{"a: &a {<<: {x: 1}, y: [2]}\nb: *a\nc: *a\n", Options{}, "{a={y=[2] x=1} b={y=[2] x=1} c={y=[2] x=1}}"},

		{"a: x\ty\n", Options{}, `{a="x\ty"}`},
		{"a: x\ty\n", frozen, `{a="xy"}`},
		{redefined, Options{}, "{a=1 b=[1] c=2 d=[1]}"},
		{redefined, frozen, "{a=1 b=[1] c=2 d=[2]}"},
		{"a: 1\n---\n---\nb: 2\n", Options{}, "line 4: YAML: the file has 2 documents"},
		{"a: 1\n---\n---\nb: 2\n", frozen, "{a=1}"},
		{"- a:\u00a0b\n", Options{}, "line 1" + space},
		{"- a:\u00a0b\n", frozen, `["a:\u00a0b"]`},

		{"a: |\n  b:\u00a0c\nd: e\u00a0f\n", Options{}, `{a="b:\u00a0c\n" d="e\u00a0f"}`},
		{"a:\n\u00a0\u00a0b: c\n", Options{}, "line 2" + space},
		{"a: 1\nb:\u00a02\nc: 3\n", frozen, "line 2" + space},
		{"{\n\"a\":\u00a01}", Options{Format: JSON}, "line 2" + space},
		{"```yaml\na: 1\n```\n", Options{}, "line 1: remove the Markdown fence"},
		{"\n// note\n{\n\"a\": 1}", Options{}, "line 2: JSON and YAML have no // comments"},
		{"a: 1\n<<<<<<< HEAD\nb: 1\n=======\nb: 2\n>>>>>>> topic\n", Options{}, "line 2: unresolved merge conflict"},
		{"a:\n\tb: 1\n", Options{}, "line 2 begins with a tab"},
		{"a: \"1\"\n\t\nb: 2\n", Options{}, "line 2: YAML: found a tab"},
		{"a: 1\nb: 2\na: 3\n", Options{}, `line 3: duplicate key "a"`},
		{"{\"a\": 1,\n\"a\": 2}", Options{}, `line 2: duplicate key "a"`},
		{"{\"a\": 1,\n\"b\": [2,\n", Options{}, "line 3: invalid JSON or YAML: unexpected end of input"},
		{"{}\n{}", Options{Format: JSON}, "line 2: JSON: unexpected text after the end"},
		{"a: 1\nb: 'x\n", Options{}, "line 2: YAML: could not find end character"},
		{"a:\n    b: 1\n  c: 2\n", Options{}, "line 3: YAML: unexpected key"},
		{"a: &a [*a]\n", Options{}, `line 1: the anchor "a" is not defined`},
		{"a: !Ref b\n", Options{}, `line 1: tags such as "!Ref"`},
		{"- 1\n- 2\n- 3\n", Options{MaxValues: 3}, "line 3: more than 3 values"},
	} {
		if got := outcome(tt.text, tt.o); !strings.HasPrefix(got, tt.want) {
			t.Errorf("%q with %+v:\ngot  %s\nwant %s", tt.text, tt.o, got, tt.want)
		}
	}
}

func laughs(levels int) string {
	text := "a0: &a0 {k: v}\n"
	for i := 1; i <= levels; i++ {
		text += fmt.Sprintf("a%d: &a%[1]d {%s}\n", i, numbered(fmt.Sprintf("k%%d: *a%d, ", i-1), 9))
	}
	return text
}

func TestLimits(t *testing.T) {
	memcap.Run(t, func(t *testing.T) {
		if got := outcome(strings.Repeat(" ", testSize+1), Options{}); !strings.HasPrefix(got, "too large: 67108865 bytes") {
			t.Errorf("size: got %.200s", got)
		}
		long := strings.Repeat("x", 100_000)
		for name, tt := range map[string]struct{ text, want string }{
			"aliases":           {laughs(9), "line 6: aliases expand to more than 100000 values"},
			"aliases of a text": {"a: &a " + long + "\nb: [" + strings.Repeat("*a, ", 1000) + "]", "line 2: aliases and nested keys expand"},
			"a long key":        {long + ": [" + strings.Repeat("1, ", 1000) + "]", "line 1: aliases and nested keys expand"},
			"deep by aliases":   {"- &a x\n" + strings.Repeat("- &a [*a]\n", 40), "line 17: nested more than 32 levels deep"},
			"deep JSON":         {strings.Repeat("[", 50_000) + strings.Repeat("]", 50_000), "line 1: nested more than 32 levels deep"},
			"deep brackets":     {"a: " + strings.Repeat("[", 50_000), "line 1: nested more than 32 levels deep"},
			"deep lists":        {strings.Repeat("- ", 50_000), "line 1: nested more than 32 levels deep"},
			"one long entry":    {"a: 1\nb: " + strings.Repeat("[", 8<<20), "line 2: YAML: one entry is longer than 1 MiB"},
			"JSON values":       {"[" + strings.Repeat("1,", 4<<20) + "1]", "line 1: more than 1000000 values"},
			"blank lines":       {"a: |\n " + long + strings.Repeat("\n", 100_000) + "b: 1", "line 186: YAML: too many consecutive blank lines"},
			"tabs":              {`a: "` + strings.Repeat("x\t", 400_000) + `"`, "line 1: YAML: too many tabs"},
			"angle brackets":    {"a: " + strings.Repeat("<", 800_000), "line 1: YAML: too many tabs or <"},
			"documents":         {strings.Repeat("---\na: 1\n", 20_000), "line 4: YAML: the file has 20000 documents"},
		} {
			runtime.GC() // the cap applies to each case alone
			if got := outcome(tt.text, Options{}); !strings.HasPrefix(got, tt.want) {
				t.Errorf("%s: got %.200s, want %s", name, got, tt.want)
			}
		}
	})
}

// Allocations stand in for time: the library's parser copied a map once per key.
func TestLargeMapsAreLinear(t *testing.T) {
	for _, form := range []struct{ start, entry, end string }{{"", "k%d: v\n", "last: v"}, {"{", "\"k%d\": 1,\n", `"last": 1}`}} {
		perKey := func(keys int) float64 {
			text := []byte(form.start + numbered(form.entry, keys-1) + form.end)
			before := allocated()
			n, err := Parse(text, Options{MaxSize: testSize})
			if err != nil || len(n.Pairs) != keys || int(n.Pairs[keys-1].Line) != keys {
				t.Fatalf("%d of %q: %v, or a key or its line is wrong", keys, form.entry, err)
			}
			return float64(allocated()-before) / float64(keys)
		}
		if small, large := perKey(5_000), perKey(50_000); large > 2*small {
			t.Errorf("%q: %.0f bytes per key for 5,000 keys, %.0f for 50,000", form.entry, small, large)
		}
	}
}

func allocated() uint64 {
	var m runtime.MemStats
	runtime.ReadMemStats(&m)
	return m.TotalAlloc
}

// Values that look like entries must not be cut at the end of a window.
func TestWindows(t *testing.T) {
	filler := strings.Repeat("x", 300)
	for _, entry := range []string{
		"k%d: |\n" + strings.Repeat("  a: "+filler+"\n  - c\n\n", 9),
		"k%d: \"\n" + strings.Repeat("  a: "+filler+"\n", 9) + "  \"\n",
		"k%d: '\n" + strings.Repeat("  - "+filler+"\n", 9) + "  '\n",
		"k%d: {\n" + numbered("  a%d: "+filler+",\n", 9) + " }\n",
		"k%d: x\n" + strings.Repeat("  - "+filler+"\n", 9),
		"k%d:\n- &a\n  b:\n    - " + filler + " # c: d\n  e:\n- *a\n",
		"é$ %d: " + filler + "\n",
	} {
		count := 3 * window / len(entry)
		one := strings.Trim(outcome(fmt.Sprintf(entry, 987654), Options{}), "{")
		want := "{" + strings.TrimSpace(numbered(strings.Replace(one[:len(one)-1], "987654", "%d", 1)+" ", count)) + "}"
		text := numbered(entry, count)
		if got := outcome(text, Options{}); got != want {
			t.Errorf("%.20q:\ngot  %.200s\nwant %.200s", entry, got, want)
		}
		want = fmt.Sprintf("line %d: YAML: '@' is a reserved", strings.Count(text, "\n")+1)
		if got := outcome(text+"z: @\n", Options{}); !strings.HasPrefix(got, want) {
			t.Errorf("%.20q: got %.200s, want %s", entry, got, want)
		}
	}
}

// The expected values are those of PyYAML.
func TestFoldedSingleQuotes(t *testing.T) {
	for text, want := range map[string]string{
		"k: 'a\n\n  '' b'\n":        "a\n' b",
		"k: 'a  \r\n  ''  b\n  '\n": "a '  b ",
		"k:\n  ' a\n\n\n  b'''\n":   " a\n\nb'",
	} {
		root, err := Parse([]byte(text), Options{MaxSize: len(text)})
		if err != nil || root.Pairs[0].Value.Text != want {
			t.Errorf("%q: got %+v, %v; want %q", text, root, err, want)
		}
	}
}

func TestCommentAboveJSONIsNamed(t *testing.T) {
	if got := outcome("// exported\n[{\"a\":1}]", Options{}); !strings.Contains(got, "line 1: JSON and YAML have no // comments") {
		t.Errorf("got %s", got)
	}
}
