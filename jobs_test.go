//go:build unix

package main_test

import (
	"fmt"
	"os"
	"os/exec"
	"path/filepath"
	"regexp"
	"slices"
	"strconv"
	"strings"
	"testing"

	"fleet/node/lib/testcheck"
)

// A jobTree is a Git repository with two jobs. Each notes that it ran, and "second" fails while
// the file bin/broken exists.
type jobTree struct {
	t   *testing.T
	dir string
}

func newJobTree(t *testing.T) jobTree {
	if _, err := exec.LookPath("git"); err != nil {
		t.Skip("needs git")
	}
	tree := jobTree{t: t, dir: t.TempDir()}
	tree.write(".gitignore", "/bin/\n")
	tree.write("scripts/jobs.txt", "# a comment\nfirst job NAME=first\nsecond job NAME=second BROKEN_BY=bin/broken\n")
	tree.write("Makefile", "job:\n\techo $(NAME) >>bin/ran\n\ttest ! -e '$(BROKEN_BY)'\n")
	tree.git("init")
	tree.commit()
	return tree
}

func (j jobTree) write(name, text string) {
	path := filepath.Join(j.dir, name)
	testcheck.NoError(j.t, os.MkdirAll(filepath.Dir(path), 0o755))
	testcheck.NoError(j.t, os.WriteFile(path, []byte(text), 0o644))
}

func (j jobTree) command(program string, args ...string) *exec.Cmd {
	cmd := exec.CommandContext(j.t.Context(), program, args...)
	cmd.Dir = j.dir
	cmd.Env = []string{"PATH=" + os.Getenv("PATH")}
	return cmd
}

func (j jobTree) git(args ...string) {
	author := []string{"-c", "user.name=test", "-c", "user.email=test@example.org"}
	if out, err := j.command("git", append(author, args...)...).CombinedOutput(); err != nil {
		j.t.Fatalf("git %v: %v\n%s", args, err, out)
	}
}

func (j jobTree) commit() {
	j.git("add", ".")
	j.git("commit", "--message", "change")
}

// run runs jobs.sh, checks its exit code and which jobs ran, and returns its output.
func (j jobTree) run(args string, wantCode int, wantRan ...string) string {
	j.t.Helper()
	j.write("bin/ran", "")
	cmd := j.command(testcheck.ChildInput(j.t, "scripts/jobs.sh"), strings.Fields(args)...)
	out, _ := cmd.CombinedOutput() // the exit code is checked below

	ran, err := os.ReadFile(filepath.Join(j.dir, "bin/ran"))
	testcheck.NoError(j.t, err)
	if code := cmd.ProcessState.ExitCode(); code != wantCode || !slices.Equal(strings.Fields(string(ran)), wantRan) {
		j.t.Errorf("%s: exit %d after %q, want %d after %q:\n%s", args, code, ran, wantCode, wantRan, out)
	}
	return string(out)
}

func TestJobsResume(t *testing.T) {
	tree := newJobTree(t)
	tree.run("run first absent", 64)

	tree.write("bin/broken", "")
	tree.run("run", 1, "first", "second")
	status := tree.run("status", 0)
	if !regexp.MustCompile(`first +passed +[0-9a-f]{8} .*\nsecond +FAILED +[0-9a-f]{8} `).MatchString(status) {
		t.Errorf("the status lacks a result or its commit:\n%s", status)
	}

	// Only the failed job is left, but one that is named always runs.
	testcheck.NoError(t, os.Remove(filepath.Join(tree.dir, "bin/broken")))
	tree.run("run", 0, "second")
	tree.run("run", 0)
	tree.run("run first", 0, "first")

	// A later failure at the same commit cancels a pass.
	tree.write("bin/broken", "")
	tree.run("run second", 1, "second")
	testcheck.NoError(t, os.Remove(filepath.Join(tree.dir, "bin/broken")))
	tree.run("run", 0, "second")

	// Results count neither for uncommitted changes nor for the next commit.
	tree.write("changed", "")
	tree.run("run", 0, "first", "second")
	tree.run("run", 0, "first", "second")
	tree.commit()
	tree.run("run", 0, "first", "second")
}

func TestShardsHaveEachLineOnce(t *testing.T) {
	shard := func(name string) (lines []string, _ error) {
		cmd := exec.CommandContext(t.Context(), testcheck.ChildInput(t, "scripts/shard.sh"), name)
		cmd.Stdin = strings.NewReader("e\nb\na\nd\nb\nc\n")
		out, err := cmd.Output()
		return strings.Fields(string(out)), err
	}

	var all []string
	for _, name := range []string{"1/3", "2/3", "3/3"} {
		lines, err := shard(name)
		testcheck.NoError(t, err)
		all = append(all, lines...)
	}
	slices.Sort(all)
	if want := []string{"a", "b", "c", "d", "e"}; !slices.Equal(all, want) {
		t.Errorf("got %q, want %q", all, want)
	}

	for _, name := range []string{"0/3", "4/3", "2", ""} {
		if _, err := shard(name); err == nil {
			t.Errorf("the shard %q is accepted", name)
		}
	}
}

// A missing shard or system would leave tests out of "make test-all" unnoticed.
func TestJobListIsComplete(t *testing.T) {
	read := func(name string) string {
		text, err := os.ReadFile(name)
		testcheck.NoError(t, err)
		return string(text)
	}
	jobs := read("scripts/jobs.txt")
	makefile := read("Makefile")

	for _, job := range regexp.MustCompile(`(?m)^([a-z]\S*) +(\S+)`).FindAllStringSubmatch(jobs, -1) {
		if name, target := job[1], job[2]; !strings.Contains(makefile, "\n"+target+":") {
			t.Errorf("job %s: the Makefile has no target %s", name, target)
		}
	}

	for _, job := range regexp.MustCompile(`(?m)^\S+ +(.* SHARD=)\d+/(\d+)$`).FindAllStringSubmatch(jobs, -1) {
		arguments := job[1]
		parts, err := strconv.Atoi(job[2])
		testcheck.NoError(t, err)
		for part := 1; part <= parts; part++ {
			if want := fmt.Sprintf("%s%d/%d\n", arguments, part, parts); !strings.Contains(jobs, want) {
				t.Errorf("no job runs %s", want)
			}
		}
	}

	files, err := filepath.Glob("scripts/lab/*_test.go")
	testcheck.NoError(t, err)
	systemTest := regexp.MustCompile(`(?m)^func TestSystem(\w+)\(`)
	for _, file := range files {
		for _, test := range systemTest.FindAllStringSubmatch(read(file), -1) {
			if !strings.Contains(jobs, " SYSTEM="+test[1]+"\n") {
				t.Errorf("no job runs TestSystem%s", test[1])
			}
		}
	}
}
