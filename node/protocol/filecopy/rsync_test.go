//go:build unix

package filecopy

import (
	"errors"
	"flag"
	"fmt"
	"math/rand/v2"
	"os"
	"os/exec"
	"path/filepath"
	"slices"
	"strings"
	"testing"

	"fleet/node/lib/testcheck"
)

var seeds = flag.Uint64("seeds", 25, "how many random copies to compare with rsync")

func needRsync(t *testing.T) {
	if _, err := exec.LookPath("rsync"); err != nil && os.Getenv("FLEET_REQUIRE_TOOLS") == "" {
		t.Skip(err)
	}
}

// preview does a dry run, and checks that the first host writes nothing, even temporarily.
func (n *network) preview(sources ...string) {
	n.Helper()
	state := func() (all []string) {
		filepath.Walk(n.hosts[0].dir, func(path string, info os.FileInfo, _ error) error {
			all = append(all, fmt.Sprint(path, info.ModTime(), info.Mode(), idOf(info)))
			return nil
		})
		return all
	}
	before := state()
	n.order.DryRun = true
	n.copy(sources...)
	if n.order.DryRun = false; !slices.Equal(before, state()) {
		n.Errorf("a dry run changed %q to %q", before, state())
	}
}

// compareWithRsync copies into the folder "to". It also checks that a dry run predicts the copy.
func compareWithRsync(t *testing.T, from, old tree, rules Rules, sources ...string) {
	t.Logf("%q with %#v\nfrom %q\nonto %q", sources, rules, from, old)
	n, reference := newNetwork(t, 1, 1), t.TempDir()
	h := n.hosts[0]
	writeTree(t, n.from, from)
	writeTree(t, h.dir+"/to", old)
	writeTree(t, reference+"/to", old)
	args := []string{"-rlc", "--no-inc-recursive"}
	if rules.Delete {
		args = append(args, "--delete")
	}
	for _, pattern := range rules.Exclude {
		args = append(args, "--exclude="+pattern)
	}
	rsync := exec.Command("rsync", slices.Concat(args, sources, []string{reference + "/to/"})...)
	rsync.Dir, n.order.Rules, n.order.Destination = n.from, rules, "to/"
	out, failed := rsync.CombinedOutput()

	n.preview(sources...)
	predicted := *h
	if n.copy(sources...); fmt.Sprint(h.err) != fmt.Sprint(predicted.err) {
		t.Errorf("got %v, but %v in the dry run", h.err, predicted.err)
	}
	if errors.Is(h.err, errOverLink) && !rules.Delete { // rsync replaces the link
		wantTree(t, h.dir+"/to", old)
		return
	}
	// rsync replaces an excluded folder with a file, and copies the rest after an error.
	if failed != nil || strings.Contains(fmt.Sprint(h.err), "it is excluded") {
		t.Logf("rsync: %s", out)
		wantError(t, h.err, "it is a folder")
		wantTree(t, h.dir+"/to", old)
		return
	}
	testcheck.NoError(t, h.err)
	wantTree(t, h.dir, readTree(t, reference))
	deletions := slices.DeleteFunc(slices.Clone(predicted.changes), func(s string) bool { return !strings.HasPrefix(s, "delete ") })
	slices.Sort(deletions)
	if slices.Sort(h.changes); !slices.Equal(deletions, h.changes) || len(predicted.changes) != h.report.Changed {
		t.Errorf("the dry run listed %q, but the copy made %d changes, including %q", predicted.changes, h.report.Changed, h.changes)
	}
	if n.preview(sources...); h.err != nil || h.report.Changed != 0 {
		t.Errorf("a second copy would make the changes %q: %v", h.changes, h.err)
	}
}

func TestPatternsAsInRsync(t *testing.T) {
	testcheck.Long(t)
	needRsync(t)
	from := t.TempDir()
	for _, name := range []string{"a.log", ".log", "a/b/c", "a/x/b/c", "b", "c/a/b", "c/a.log/1", "é", "]", "-", "*", `x\y`, "xy", "a b", "(a)"} {
		writeTree(t, from, tree{name: ""})
	}
	writeTree(t, from, tree{"c/b": "-> a"})
	for _, pattern := range []string{
		"*.log", "*.log/", "b", "b/", "/b", "a/b", "/a/b", "a/*/b", "a/**/b", "a/**", "a/***", "**/b", "/**/b", "**b", "a**c", "*/b", "/*/b", "*/", "?", "??",
		"[a-b]", "[!a]", "[^ac]", "[]-]", `[\]]`, "[[:digit:]]", "a[!x]b", "**a[!x]b", `\*`, `x\y`, `x\y*`, "a b", "(a)", "é",
	} {
		out, err := exec.Command("rsync", "-rln8", "--out-format=%n", "--exclude="+pattern, from+"/", t.TempDir()).Output()
		testcheck.NoError(t, err)
		s, err := Scan(t.Context(), []string{from + "/"}, Rules{Exclude: []string{pattern}}, func(_, _ int64) {})
		testcheck.NoError(t, err)
		got, want := []string{""}, strings.Split(strings.ReplaceAll(string(out), "/\n", "\n"), "\n")
		for _, e := range s.entries {
			got = append(got, e.Path)
		}
		slices.Sort(got)
		if slices.Sort(want); !slices.Equal(got, want) {
			t.Errorf("%s leaves %q, want %q", pattern, got, want)
		}
	}
}

func TestDeleteAsInRsync(t *testing.T) {
	needRsync(t)
	from := tree{"f": "f", "d/g": "g", "d/sub/h": "h", "d/l": "-> sub", "d/new.log": "", "e/sub/i": "i"}
	for name, c := range map[string]struct {
		sources string
		old     tree
	}{
		"contents":              {"d/", tree{"x": "", "sub/x/y": "", "g": "old", "line\nbreak": ""}},
		"a named folder":        {"d f", tree{"x": "", "d/x": ""}},
		"one file":              {"f", tree{"x": ""}},
		"merged folders":        {"d/ e/ f", tree{"f": "f", "sub/i": "i", "sub/x": ""}},
		"no destination":        {"d/", nil},
		"excluded files":        {"d/", tree{"new.log": "old", "x/y/z.log": "", "x/y/z": ""}},
		"links":                 {"d", tree{"x/y": "", "d/x": "-> ../x", "d/sub": "-> ../x"}},
		"a file becomes folder": {"d", tree{"d": "old"}},
		"empty folders go":      {"d/", tree{"g": "/", "l": "/"}},
		"full folders go":       {"d/", tree{"g/x/y": "", "l/x": ""}},
		"a protected folder":    {"d/", tree{"g/x.log": "", "g/x": ""}},
	} {
		for _, deletes := range []bool{false, true} {
			t.Run(name, func(t *testing.T) {
				compareWithRsync(t, from, c.old, Rules{Exclude: []string{"*.log"}, Delete: deletes}, strings.Fields(c.sources)...)
			})
		}
	}
}

func TestRandomCopiesAsInRsync(t *testing.T) {
	needRsync(t)
	for seed := range *seeds {
		r := rand.New(rand.NewPCG(seed, 0))
		pick := func(words ...string) string { return words[r.IntN(len(words))] }
		var grow func(files tree, at string, depth int) tree
		grow = func(files tree, at string, depth int) tree {
			for _, i := range r.Perm(5)[:1+r.IntN(4)] {
				if name := at + []string{"a", "b", "ab", "a.log", ".b"}[i]; depth > 0 && r.IntN(2) == 0 {
					grow(files, name+"/", depth-1)
				} else {
					files[name] = pick("1", "2", "", "/", "-> a", "-> ..")
				}
			}
			return files
		}
		rules := Rules{Delete: r.IntN(4) > 0}
		for range r.IntN(4) {
			parts := make([]string, 1+r.IntN(3))
			for i := range parts {
				parts[i] = pick("a", "b", "top", "*", "**", "***", "?", "*.log", "a*", "**b", "a**", "[ab]", "[!a]*", ".?")
			}
			rules.Exclude = append(rules.Exclude, pick("", "", "/")+strings.Join(parts, "/")+pick("", "", "/"))
		}
		from, old, source := grow(tree{}, "top/", 2), grow(tree{}, "", 2), "top/"
		if x, _ := parseExclusions(rules.Exclude); r.IntN(2) == 0 && !x.match("top", true) {
			old, source = grow(old, "top/", 2), "top"
		}
		t.Run(fmt.Sprint(seed), func(t *testing.T) { compareWithRsync(t, from, old, rules, source) })
	}
}
