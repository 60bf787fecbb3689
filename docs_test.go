package main_test

import (
	"errors"
	"fmt"
	"go/ast"
	"io/fs"
	"os"
	"path"
	"path/filepath"
	"regexp"
	"slices"
	"strconv"
	"strings"
	"testing"
	"testing/fstest"
)

// These tests check the documentation against the code, so that a renamed identifier or a
// deleted test fails the build.

const (
	architecturePage = "docs/ARCHITECTURE.md"
	indexPage        = "docs/README.md"
	invariantsPage   = "docs/internals/invariants.md"
)

// documents are the pages whose links and references are checked. The first
// pattern includes README.md and SECURITY.md.
var documents = []string{"*.md", "docs/*.md", "docs/*/*.md"}

var (
	// referencePattern matches `path: Name` or `path: Type.Method`, where path is a package
	// directory or Go file relative to the module root. A single word that is not a package
	// (`idempotent: true`) is ignored.
	referencePattern = regexp.MustCompile("`([a-z0-9_./-]+): ([A-Za-z_][A-Za-z0-9_]*(?:\\.[A-Za-z_][A-Za-z0-9_]*)?)`")

	itemPattern     = regexp.MustCompile(`^(\d+)\. `)
	citationPattern = regexp.MustCompile(`docs/[\w/-]+\.md`)
	headingPattern  = regexp.MustCompile(`^(#+) (.*)$`)
	linkPattern     = regexp.MustCompile(`\]\(([^)\s]+)\)`)

	// notInAnchor matches what GitHub drops from a heading to make its anchor:
	// the target of a link, and punctuation other than - and _.
	notInAnchor = regexp.MustCompile(`\]\([^)]*\)|[^\pL\pN _-]`)
)

// declared returns a Go file's top-level names, with methods as Type.Method.
func declared(f *ast.File) []string {
	var names []string
	for _, decl := range f.Decls {
		switch decl := decl.(type) {
		case *ast.FuncDecl:
			name := decl.Name.Name
			if decl.Recv != nil && len(decl.Recv.List) == 1 {
				name = receiver(decl.Recv.List[0].Type) + "." + name
			}
			names = append(names, name)
		case *ast.GenDecl:
			for _, spec := range decl.Specs {
				switch spec := spec.(type) {
				case *ast.TypeSpec:
					names = append(names, spec.Name.Name)
				case *ast.ValueSpec:
					for _, n := range spec.Names {
						names = append(names, n.Name)
					}
				}
			}
		}
	}
	return names
}

// receiver is the type's name of a method's receiver, without pointer and
// type parameters.
func receiver(e ast.Expr) string {
	switch e := e.(type) {
	case *ast.StarExpr:
		return receiver(e.X)
	case *ast.IndexExpr:
		return receiver(e.X)
	case *ast.IndexListExpr:
		return receiver(e.X)
	case *ast.Ident:
		return e.Name
	}
	return ""
}

// declares reports whether a directory or file of the tree declares name, and
// whether it does so in a test.
func (t tree) declares(where, name string) (ok, inTest bool) {
	for _, s := range t {
		if s.path != where && s.dir != path.Clean(where) {
			continue
		}
		if slices.Contains(declared(s.file), name) {
			return true, s.test
		}
	}
	return false, false
}

// has reports whether a directory has Go files.
func (t tree) has(dir string) bool {
	return slices.ContainsFunc(t, func(s *source) bool { return s.dir == dir })
}

// checkReferences reports references to identifiers that do not exist.
func checkReferences(t tree, name, text string) (findings []string) {
	for i, line := range strings.Split(text, "\n") {
		for _, m := range referencePattern.FindAllStringSubmatch(line, -1) {
			if !strings.ContainsAny(m[1], "/.") && !t.has(m[1]) {
				continue
			}
			if ok, _ := t.declares(m[1], m[2]); !ok {
				findings = append(findings, fmt.Sprintf("%s:%d: %s declares no %s", name, i+1, m[1], m[2]))
			}
		}
	}
	return findings
}

// section is the text below a heading, until the next of its level or above.
func section(text, title string) string {
	var b strings.Builder
	level := 0
	for line := range strings.SplitSeq(text, "\n") {
		if m := headingPattern.FindStringSubmatch(line); m != nil {
			switch {
			case m[2] == title:
				level = len(m[1])
				continue
			case level > 0 && len(m[1]) <= level:
				return b.String()
			}
		}
		if level > 0 {
			b.WriteString(line + "\n")
		}
	}
	return b.String()
}

// checkInvariants checks that the "Invariants" list is numbered consecutively from 1, and that
// each item names an existing test or fuzz target.
func checkInvariants(t tree, text string) (findings []string) {
	var items []string
	for line := range strings.SplitSeq(section(text, "Invariants"), "\n") {
		switch {
		case itemPattern.MatchString(line):
			items = append(items, line)
		case len(items) > 0:
			items[len(items)-1] += "\n" + line
		}
	}
	if len(items) == 0 {
		return []string{"no numbered invariants below a heading Invariants"}
	}
	for i, item := range items {
		if n := itemPattern.FindStringSubmatch(item)[1]; n != strconv.Itoa(i+1) {
			findings = append(findings, fmt.Sprintf("invariant %s stands in place %d", n, i+1))
		}
		guards := 0
		for _, m := range referencePattern.FindAllStringSubmatch(item, -1) {
			_, inTest := t.declares(m[1], m[2])
			if inTest && (strings.HasPrefix(m[2], "Test") || strings.HasPrefix(m[2], "Fuzz")) {
				guards++
			}
		}
		if guards == 0 {
			findings = append(findings, fmt.Sprintf("invariant %d names no test that guards it", i+1))
		}
	}
	return findings
}

// checkIndex finds pages of the manual that the index does not link to.
func checkIndex(pages []string, text string) (findings []string) {
	for _, page := range pages {
		link, inDocs := strings.CutPrefix(filepath.ToSlash(page), "docs/")
		if dir := path.Dir(link); inDocs && dir != "." && dir != "internals" && !strings.Contains(text, "]("+link+")") {
			findings = append(findings, link+" is not in the index")
		}
	}
	return findings
}

// checkCitations finds paths of pages that do not exist, in messages, help and comments.
func checkCitations(root fs.FS, name, text string) (findings []string) {
	for _, page := range citationPattern.FindAllString(text, -1) {
		if _, err := fs.Stat(root, page); err != nil {
			findings = append(findings, name+" cites the missing page "+page)
		}
	}
	return findings
}

// anchors returns the anchors that GitHub generates for the headings of a page.
func anchors(text string) []string {
	var all []string
	seen := map[string]int{}
	fenced := false
	for line := range strings.SplitSeq(text, "\n") {
		if strings.HasPrefix(strings.TrimSpace(line), "```") {
			fenced = !fenced
		}
		m := headingPattern.FindStringSubmatch(line)
		if m == nil || fenced {
			continue
		}
		anchor := strings.ReplaceAll(notInAnchor.ReplaceAllString(strings.ToLower(strings.TrimSpace(m[2])), ""), " ", "-")
		n := seen[anchor]
		seen[anchor]++
		if n > 0 {
			anchor += "-" + strconv.Itoa(n)
		}
		all = append(all, anchor)
	}
	return all
}

// checkLinks finds relative links of the document at name to files or headings
// that do not exist.
func checkLinks(root fs.FS, name, text string) (findings []string) {
	for i, line := range strings.Split(text, "\n") {
		for _, m := range linkPattern.FindAllStringSubmatch(line, -1) {
			if err := checkLink(root, name, text, m[1]); err != nil {
				findings = append(findings, fmt.Sprintf("%s:%d: link to %s: %v", name, i+1, m[1], err))
			}
		}
	}
	return findings
}

func checkLink(root fs.FS, name, text, link string) error {
	target, anchor, _ := strings.Cut(link, "#")
	if strings.Contains(target, "://") || strings.HasPrefix(target, "mailto:") {
		return nil
	}
	if target != "" {
		to := path.Join(path.Dir(name), target)
		if _, err := fs.Stat(root, to); err != nil {
			return errors.New("no such file")
		}
		if path.Ext(to) != ".md" {
			return nil
		}
		b, err := fs.ReadFile(root, to)
		if err != nil {
			return err
		}
		text = string(b)
	}
	if anchor != "" && !slices.Contains(anchors(text), anchor) {
		return errors.New("no such heading")
	}
	return nil
}

func TestDocumentsMatchTheCode(t *testing.T) {
	files, err := thisModule()
	if err != nil {
		t.Fatal(err)
	}
	var pages []string
	for _, pattern := range documents {
		found, err := filepath.Glob(filepath.FromSlash(pattern))
		if err != nil {
			t.Fatal(err)
		}
		pages = append(pages, found...)
	}
	files.code(func(s *source) {
		b, err := os.ReadFile(s.path)
		if err != nil {
			t.Fatal(err)
		}
		for _, f := range checkCitations(os.DirFS("."), s.path, string(b)) {
			t.Error(f)
		}
	})
	for _, page := range []string{architecturePage, indexPage, invariantsPage, "SECURITY.md"} {
		if !slices.Contains(pages, filepath.FromSlash(page)) {
			t.Errorf("%s is missing", page)
		}
	}
	for _, page := range pages {
		b, err := os.ReadFile(page)
		if err != nil {
			t.Fatal(err)
		}
		name := filepath.ToSlash(page)
		findings := append(checkReferences(files, name, string(b)), checkLinks(os.DirFS("."), name, string(b))...)
		switch name {
		case architecturePage:
			if len(b) > 15_000 {
				t.Errorf("%s has %d bytes; move details to go doc or docs/internals", name, len(b))
			}
		case indexPage:
			findings = append(findings, checkIndex(pages, string(b))...)
		case invariantsPage:
			findings = append(findings, checkInvariants(files, string(b))...)
		}
		for _, f := range findings {
			t.Error(f)
		}
	}
}

// Each documentation check must detect a known bad example.
func TestDocumentChecksCanFail(t *testing.T) {
	files, err := parse(map[string]string{
		"node/ring/ring.go": "package ring\n\ntype Ring struct{}\n\nfunc (r *Ring) Join() {}\n\nfunc New() {}\n\nconst Max = 1\n",
		"node/ring/ring_test.go": "package ring\n\nimport \"testing\"\n\nfunc TestJoin(t *testing.T) {}\n\n" +
			"func FuzzPacket(f *testing.F) {}\n",
	})
	if err != nil {
		t.Fatal(err)
	}
	references := func(text string) []string { return checkReferences(files, "a.md", text) }
	invariants := func(text string) []string { return checkInvariants(files, text) }
	index := func(text string) []string { return checkIndex([]string{"docs/run/a.md", "docs/internals/b.md"}, text) }
	root := fstest.MapFS{"docs/b.md": {Data: []byte("# Part\n\n## The `fleet.yaml` file, [in short](c.md)\n\n## Part\n\n```\n# comment\n```\n")}}
	links := func(text string) []string { return checkLinks(root, "docs/a.md", text) }
	citations := func(text string) []string { return checkCitations(root, "a.go", text) }
	const head = "# Page\n\n## Invariants\n\n"
	tests := []struct {
		name  string
		check func(string) []string
		text  string
		want  string // "" means no finding
	}{
		{"function", references, "x `node/ring: New` y", ""},
		{"method", references, "`node/ring: Ring.Join`", ""},
		{"type and constant", references, "`node/ring/ring.go: Ring`, `node/ring: Max`", ""},
		{"test", references, "`node/ring: TestJoin`", ""},
		{"function that is gone", references, "\n`node/ring: Leave`", "a.md:2: node/ring declares no Leave"},
		{"method of another", references, "`node/ring: Other.Join`", "declares no Other.Join"},
		{"method without its type", references, "`node/ring: Join`", "declares no Join"},
		{"package that is gone", references, "`node/wheel: New`", "node/wheel declares no New"},
		{"file that is gone", references, "`node/ring/other.go: New`", "other.go declares no New"},
		{"a line of YAML is no reference", references, "`listen: :7790`, `idempotent: true`", ""},

		{"invariants", invariants, head + "1. **A.** Guard: `node/ring: TestJoin`\n2. B\n   `node/ring: FuzzPacket`\n\n## Next\n", ""},
		{"no invariants", invariants, "# Page\n", "no numbered invariants"},
		{"gap", invariants, head + "1. `node/ring: TestJoin`\n3. `node/ring: TestJoin`\n", "invariant 3 stands in place 2"},
		{"no guard", invariants, head + "1. **A.** Nobody looks.\n", "invariant 1 names no test"},
		{"guard that is no test", invariants, head + "1. **A.** `node/ring: New`\n", "invariant 1 names no test"},
		{"guard that is gone", invariants, head + "1. **A.** `node/ring: TestLeave`\n", "invariant 1 names no test"},
		{"guard in the next section", invariants, head + "1. **A.**\n\n## Next\n\n`node/ring: TestJoin`\n", "invariant 1 names no test"},

		{"indexed page", index, "[A](run/a.md)", ""},
		{"page not in the index", index, "[B](run/b.md)", "run/a.md is not in the index"},
		{"citation", citations, "see docs/b.md", ""},
		{"citation of a missing page", citations, "see docs/run/b.md", "missing page docs/run/b.md"},

		{"link", links, "[b](b.md#part) [c](https://example.org) [d](#here)\n## Here", ""},
		{"heading with punctuation", links, "[b](b.md#the-fleetyaml-file-in-short)", ""},
		{"repeated heading", links, "[b](b.md#part-1)", ""},
		{"missing heading", links, "[b](b.md#other)", "link to b.md#other: no such heading"},
		{"missing heading on the same page", links, "[d](#part)", "link to #part: no such heading"},
		{"comment in a code block", links, "[b](b.md#comment)", "no such heading"},
		{"link to nothing", links, "[b](c.md)", "docs/a.md:1: link to c.md"},
	}
	for _, tt := range tests {
		t.Run(tt.name, func(t *testing.T) {
			got := tt.check(tt.text)
			if tt.want == "" && len(got) != 0 {
				t.Errorf("findings %q, want none", got)
			}
			if tt.want != "" && !slices.ContainsFunc(got, func(f string) bool { return strings.Contains(f, tt.want) }) {
				t.Errorf("findings %q, want one with %q", got, tt.want)
			}
		})
	}
}
