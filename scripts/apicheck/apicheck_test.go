package apicheck

import (
	"maps"
	"os"
	"path/filepath"
	"slices"
	"strings"
	"testing"

	"fleet/node/lib/testcheck"
)

// A tree has the content of each file. A Go file gets its package clause when it is written.
type tree map[string]string

// released is a library of three packages, which exposes types of the package spec.
var released = tree{
	"go.mod":       "module fleet\n\ngo 1.27\n",
	Page:           "| Packages | Use |\n|---|---|\n| `lib`, `op/...` | Not `spec` |\n",
	"lib/lib.go":   `type Host struct{ Name string }; func (Host) Up() bool { return true }; type List[T any] struct{ Items []T }`,
	"op/run/a.go":  `import "fleet/lib"; func Run(lib.Host, lib.List[lib.Host]) {}`,
	"op/plan/a.go": `import "fleet/spec"; type Plan struct{ spec.Limit; Rule *spec.Rule; cache spec.Cache }; func Use(*spec.Rule) {}`,
	"spec/a.go":    `type Rule struct{ Name string }`,
	"spec/b.go":    `type Limit struct{ Max int }`,
	"spec/c.go":    `type Cache struct{ Size int }; func Parse() {}`,
}

// removed is the content of a file that a change deletes.
const removed = ""

// write creates the released tree with some changed files, and returns its directory.
func write(t *testing.T, changes tree) string {
	t.Helper()
	files := maps.Clone(released)
	maps.Copy(files, changes)

	dir := t.TempDir()
	for name, content := range files {
		if content == removed {
			continue
		}
		path := filepath.Join(dir, name)
		if strings.HasSuffix(name, ".go") {
			content = "package " + filepath.Base(filepath.Dir(path)) + "\n" + content
		}
		testcheck.NoError(t, os.MkdirAll(filepath.Dir(path), 0o700))
		testcheck.NoError(t, os.WriteFile(path, []byte(content), 0o600))
	}
	return dir
}

// Each change to a small library is reported exactly if it breaks what Page promises.
func TestBreaks(t *testing.T) {
	oldDir := write(t, nil)
	moveHostAndList := `import "fleet/moved"; type Host = moved.Host; type List[T any] = moved.List[T]`

	for name, test := range map[string]struct {
		changes tree
		want    []string
	}{
		"additions, and changes in what is not exposed": {changes: tree{
			"op/new/a.go": `func New() {}`,
			"spec/b.go":   `type Limit struct{ Max, Min int }`,
			"spec/c.go":   `type Cache struct{ Bytes int64 }`,
		}},
		"types move and leave aliases": {changes: tree{
			"lib/lib.go": moveHostAndList,
			"moved/a.go": `type Host struct{ Name string }; func (Host) Up() bool { return true }
				type List[T any] struct{ Items []T }`,
		}},
		"a type of another package changes": {changes: tree{"spec/a.go": `type Rule struct{ ID int }`}},
		"a type of another package moves": {changes: tree{
			"op/plan/a.go": `import ("fleet/moved"; "fleet/spec"); type Plan struct{ spec.Limit; Rule *moved.Policy }; func Use(*moved.Policy) {}`,
			"spec/a.go":    removed,
			"moved/a.go":   `type Policy struct{}`,
		}},
		"a value of another package can no longer be passed on": {
			changes: tree{"op/plan/a.go": `import "fleet/spec"; type Plan struct{ spec.Limit; Rule *spec.Rule }; func Use(*spec.Cache) {}`},
			want:    []string{"op/plan.Use: changed from func(*spec.Rule) to func(*spec.Cache)"},
		},
		"a type loses a method as it moves": {
			changes: tree{
				"lib/lib.go": moveHostAndList,
				"moved/a.go": `type Host struct{ Name string }; type List[T any] struct{ Items []T }`,
			},
			want: []string{"lib.Host.Up: removed"},
		},
		"a signature changes": {
			changes: tree{"op/run/a.go": `import "fleet/lib"; func Run(lib.Host, lib.List[string]) {}`},
			want:    []string{"op/run.Run: changed from func(lib.Host, lib.List[lib.Host]) to func(lib.Host, lib.List[string])"},
		},
		"an embedded type changes": {
			changes: tree{"spec/b.go": `type Limit struct{ Max string }`},
			want:    []string{"op/plan.Plan.Max: changed from int to string", "spec.Limit.Max: changed from int to string"},
		},
		"an unexported field prevents ==": {
			changes: tree{"spec/c.go": `type Cache struct{ Sizes []int }`},
			want:    []string{"op/plan.Plan: old is comparable, new is not"},
		},
		"a package is removed": {
			changes: tree{"op/run/a.go": removed},
			want:    []string{"package fleet/op/run: no longer in the library"},
		},
		"the page drops a package": {
			changes: tree{Page: "| `op/...` | |\n"},
			want:    []string{"package fleet/lib: no longer in the library"},
		},
	} {
		t.Run(name, func(t *testing.T) {
			t.Parallel()
			got, err := Breaks(oldDir, write(t, test.changes))

			testcheck.NoError(t, err)
			if !slices.Equal(got, test.want) {
				t.Errorf("got the breaks %q, want %q", got, test.want)
			}
		})
	}
}

// If the library cannot be read, the check fails instead of comparing less.
func TestUnreadableLibrary(t *testing.T) {
	oldDir := write(t, nil)

	for want, changes := range map[string]tree{
		"has no table of packages":               {Page: "Use `lib`.\n"},
		"lists fleet/typo, which does not exist": {Page: "| `lib`, `op/...`, `typo` | |\n"},
		"load fleet/op/run":                      {"op/run/a.go": `func Run(Missing) {}`},
	} {
		_, err := Breaks(oldDir, write(t, changes))

		if err == nil || !strings.Contains(err.Error(), want) {
			t.Errorf("got the error %v, want one with %q", err, want)
		}
	}
}

// A break must be in the list, and each line of the list must still be a break.
func TestUnexpected(t *testing.T) {
	breaks := []string{"lib.A: removed", "lib.B: removed", "lib.C: removed"}
	const list = "# A comment.\nlib.A: removed\n\n        lib.B: removed\nlib.D: removed\n"

	unaccepted, stale := Unexpected(breaks, list)

	if want := []string{"lib.C: removed"}; !slices.Equal(unaccepted, want) {
		t.Errorf("got the unaccepted breaks %q, want %q", unaccepted, want)
	}
	if want := []string{"lib.D: removed"}; !slices.Equal(stale, want) {
		t.Errorf("got the stale lines %q, want %q", stale, want)
	}
}
