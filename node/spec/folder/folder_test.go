package folder

import (
	"fmt"
	"os"
	"path/filepath"
	"slices"
	"strings"
	"testing"

	"fleet/node/lib/testcheck"
	"fleet/node/spec/definition"
)

func write(t *testing.T, dir string, files map[string]string) {
	t.Helper()
	for name, text := range files {
		path := filepath.Join(dir, name)
		testcheck.NoError(t, os.MkdirAll(filepath.Dir(path), 0o755))
		testcheck.NoError(t, os.WriteFile(path, []byte(text), 0o644))
	}
}

func read(t *testing.T, dir string) map[string]string {
	t.Helper()
	files := map[string]string{}
	err := filepath.WalkDir(dir, func(path string, d os.DirEntry, err error) error {
		if err != nil || d.IsDir() {
			return err
		}
		b, err := os.ReadFile(path)
		rel, _ := filepath.Rel(dir, path)
		files[filepath.ToSlash(rel)] = string(b)
		return err
	})
	testcheck.NoError(t, err)
	return files
}

func save(t *testing.T, dir string, items []*Item, remove ...*Item) (*Written, error) {
	t.Helper()
	f, err := Open(dir)
	if err != nil {
		return nil, err
	}
	return f.Write(items, remove)
}

// formatItems formats items one per line.
func formatItems(items []*Item) string {
	var b strings.Builder
	for _, i := range sorted(items) {
		b.WriteString(i.Key() + "=" + string(i.Content))
		for _, a := range []string{AttributeType, AttributeDescription, AttributePattern} {
			if i.Attributes[a] != "" {
				b.WriteString(" " + a + "=" + i.Attributes[a])
			}
		}
		b.WriteString("\n")
	}
	return b.String()
}

const doc = "schemaVersion: '2.2'\nmainSteps: []\n"

func TestRead(t *testing.T) {
	dir := t.TempDir()
	write(t, dir, map[string]string{
		"documents/rotate.yaml": doc,
		"old/hello.json":        `{"schemaVersion": "1.2", "runtimeConfig": {}}`,
		"README.md":             "not: read",
		".github/ci.yml":        "not: read",
		"app.yml": "\xEF\xBB\xBF# ours\r\nkind: Parameters\r\nparameters:\r\n  /app/port: 0123\r\n  /app/version: 1.10\r\n  /app/on: yes\r\n" +
			"  /app/hosts: [web1, web2]\r\n  /app/mode:\r\n    value: fast\r\n    description: how it starts\r\n    pattern: fast|slow\r\n",
	})
	items, err := Read(dir)
	testcheck.NoError(t, err)
	want := `Document hello={"schemaVersion": "1.2", "runtimeConfig": {}}
Document rotate=` + doc + `
Parameter /app/hosts=web1,web2 Type=StringList
Parameter /app/mode=fast Description=how it starts AllowedPattern=fast|slow
Parameter /app/on=yes
Parameter /app/port=0123
Parameter /app/version=1.10
`
	if got := formatItems(items); got != want {
		t.Errorf("read\n%s\nwant\n%s", got, want)
	}
}

func TestReadRefuses(t *testing.T) {
	for name, tt := range map[string]struct {
		files map[string]string
		want  []string
	}{
		"all at once": {map[string]string{"a.yaml": "x: 1\n", "b.yaml": "kind: parameters\nparameters:\n  /a:\n"},
			[]string{"a.yaml: unrecognized file: expected schemaVersion", "b.yaml: line 3: /a: missing value"}},
		"twice in two files": {map[string]string{"a.yaml": "kind: parameters\nparameters: {/a: 1}\n", "b.yaml": "kind: parameters\nparameters: {/a: 1}\n"},
			[]string{"b.yaml: /a is also defined in", "a.yaml"}},
		"twice in one":   {map[string]string{"a.yaml": "kind: parameters\nparameters:\n  /a: 1\n  /a: 2\n"}, []string{"/a"}},
		"another kind":   {map[string]string{"a.yaml": "kind: Deployment\n"}, []string{"line 1: unknown kind \"Deployment\""}},
		"a slip":         {map[string]string{"a.yaml": "kind: parameters\nparameters:\n  /a: {valeu: 1}\n"}, []string{`unknown key "valeu"`}},
		"two documents":  {map[string]string{"a.yaml": "kind: parameters\n---\nkind: parameters\n"}, []string{"2 documents"}},
		"a tab":          {map[string]string{"a.yaml": "kind: parameters\nparameters:\n\t/a: 1\n"}, []string{"line 3 begins with a tab"}},
		"a hard space":   {map[string]string{"a.yaml": "kind: parameters\nparameters:\n  /a:\u00a01\n"}, []string{"line 3 has a no-break space"}},
		"nothing":        {map[string]string{"a.yaml": "kind: parameters\nparameters:\n/a: 1\n"}, []string{"no parameters defined", "unknown key \"/a\""}},
		"a comma inside": {map[string]string{"a.yaml": "kind: parameters\nparameters: {/a: ['x,y', z]}\n"}, []string{"cannot contain commas"}},
	} {
		t.Run(name, func(t *testing.T) {
			dir := t.TempDir()
			write(t, dir, tt.files)
			_, err := Read(dir)
			for _, want := range tt.want {
				if err == nil || !strings.Contains(err.Error(), want) {
					t.Errorf("error %v, want one with %q", err, want)
				}
			}
		})
	}
}

// Arbitrary values survive a round trip through Write and Read.
func TestWriteRoundTrip(t *testing.T) {
	items := []*Item{{Type: Document, Name: "rotate", Content: []byte(doc)}, {Type: Document, Name: "hello", Content: []byte(`{"schemaVersion":"2.2"}`)}}
	for i, text := range []string{
		"plain", "yes", "NULL", "~", "1.10", "0x1F", "1e3", "2024-01-02", "a: b", "a:b", "#x", "x #y", "- x", "[a]", "{a}", "*a", "&a", "!a", "%a", "@a",
		"`a`", "'", `"`, `\`, " led", "trailed ", "two\nlines\n", "tab\t", "ünï✓😀", "\u2028", "\x01", "a\r\nb", "<a&b>", "=SUM(A1)", "https://a/b?c=d&e=f", "---", "...", "a,b", "|", ">",
		"\x7f", "a\u0085b", "\ufeff", "\uffff",
	} {
		items = append(items, &Item{Type: Parameter, Name: "/app/" + string(rune('A'+i)), Content: []byte(text), Attributes: map[string]string{AttributeDescription: text}},
			&Item{Type: Parameter, Name: "top" + string(rune('A'+i)), Content: []byte(text)})
	}
	for _, i := range items {
		i.Name = strings.Map(func(r rune) rune {
			if r > 'Z' && r < 'a' || r > 'z' {
				return '.'
			}
			return r
		}, i.Name) + "x" + strings.Repeat("x", slices.Index(items, i))
	}
	dir := filepath.Join(t.TempDir(), "new")
	w, err := save(t, dir, items)
	if err != nil || len(w.Files) != 4 {
		t.Fatalf("%+v, %v; want 4 files", w, err)
	}
	got, err := Read(dir)
	if err != nil || formatItems(got) != formatItems(items) {
		t.Fatalf("%v: read\n%s\nwant\n%s", err, formatItems(got), formatItems(items))
	}
	before := read(t, dir)
	if w, err = save(t, dir, items); err != nil || len(w.Files)+len(w.Removed) != 0 {
		t.Errorf("written again: %+v, %v", w, err)
	}
	other := t.TempDir()
	if _, err := save(t, other, got); err != nil {
		t.Fatal(err)
	}
	if after := read(t, other); len(after) != 4 {
		t.Errorf("files %d", len(after))
	} else {
		for name, text := range before {
			if after[name] != text {
				t.Errorf("%s is written differently into another folder", name)
			}
		}
	}
}

// Unchanged files keep their comments, and items stay in their files.
func TestWriteKeepsFiles(t *testing.T) {
	const app = "# ours\nkind: parameters\nparameters:\n  /app/b: 1 # one\n  /app/a: 2\n"
	dir := t.TempDir()
	write(t, dir, map[string]string{"x/app.yaml": app, "x/rotate.yml": doc, "gone.yaml": "kind: parameters\nparameters: {/gone: 1}\n"})
	items := []*Item{
		{Type: Parameter, Name: "/app/a", Content: []byte("2")}, {Type: Parameter, Name: "/app/b", Content: []byte("1")},
		{Type: Document, Name: "rotate", Content: []byte(doc + "# more\n")},
	}
	w, err := save(t, dir, items)
	if err != nil || !slices.Equal(w.Files, []string{"x/rotate.yml"}) || len(w.Removed) > 0 {
		t.Errorf("%+v, %v", w, err)
	}
	if w, err = save(t, dir, items, &Item{Type: Parameter, Name: "/gone"}); err != nil || !slices.Equal(w.Removed, []string{"gone.yaml"}) {
		t.Errorf("%+v, %v", w, err)
	}
	if got := read(t, dir); len(got) != 2 || got["x/app.yaml"] != app || got["x/rotate.yml"] != doc+"# more\n" {
		t.Errorf("%q", got)
	}
}

// Every parameter lands in a file that Read finds and accepts.
func TestWriteChoosesReadableFiles(t *testing.T) {
	dir := t.TempDir()
	write(t, dir, map[string]string{"parameters/taken.yaml": doc})
	var items []*Item
	for _, name := range []string{"/.hidden/a", "/.../a", "/App/a", "/app/a", "/taken/a", "/" + strings.Repeat("x", 300) + "/a"} {
		items = append(items, &Item{Type: Parameter, Name: name, Content: []byte("1")})
	}
	for i := range MaxFile/60_000 + 1 {
		items = append(items, &Item{Type: Parameter, Name: fmt.Sprintf("/big/%d", i), Content: []byte(strings.Repeat("x", 60_000))})
	}
	w, err := save(t, dir, items)
	if err != nil || slices.Contains(w.Files, "parameters/app.yaml") || len(w.Hidden) > 0 {
		t.Fatalf("%+v, %v; want /app in App.yaml, as file systems may ignore case", w, err)
	}
	got, err := Read(dir)
	if want := append(items, &Item{Type: Document, Name: "taken", Content: []byte(doc)}); err != nil || !same(got, want) {
		t.Errorf("read %d of %d definitions: %v", len(got), len(want), err)
	}
	w, err = save(t, t.TempDir(), []*Item{{Type: Document, Name: ".dot", Content: []byte(doc)}})
	if err != nil || !slices.Equal(w.Hidden, []string{"documents/.dot.yaml"}) {
		t.Errorf("a document with a hidden name: %+v, %v", w, err)
	}
}

func TestUnknownKindListsAllKinds(t *testing.T) {
	message := (&UnknownKindError{Kind: "Deployment"}).Error()
	for _, typ := range definition.InFolders() {
		if !strings.Contains(message, typ.Kind) {
			t.Errorf("%q omits %s", message, typ.Kind)
		}
	}
}
