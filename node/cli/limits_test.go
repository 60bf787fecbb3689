package cli

import (
	"context"
	"encoding/json"
	"fmt"
	"io"
	"os"
	"path/filepath"
	"reflect"
	"strings"
	"testing"
	"time"

	"fleet/node"
	"fleet/node/cli/cmdenv"
	"fleet/node/devfleet"
	"fleet/node/lib/testcheck"
	"fleet/node/operator/compliance"
	"fleet/node/operator/definitions"
	"fleet/scripts/memcap"
)

// fileWith writes a file into a new directory and returns its path.
func fileWith(t *testing.T, name, text string) string {
	t.Helper()
	path := filepath.Join(t.TempDir(), name)
	if err := os.WriteFile(path, []byte(text), 0o600); err != nil {
		t.Fatal(err)
	}
	return path
}

func TestInputLimits(t *testing.T) {
	testcheck.Long(t)
	memcap.Run(t, func(t *testing.T) {
		w, _ := startFleet(t, 1, 1)
		aliases := "a0: &a0 {k: v}\n"
		for i := range 9 {
			aliases += fmt.Sprintf("a%d: &a%[1]d {k0: *a%d, k1: *a%[2]d, k2: *a%[2]d, k3: *a%[2]d, k4: *a%[2]d, k5: *a%[2]d, k6: *a%[2]d, k7: *a%[2]d, k8: *a%[2]d}\n", i+1, i)
		}
		for path, want := range map[string]string{
			fileWith(t, "aliases.yaml", aliases):                  "values",
			fileWith(t, "deep.json", strings.Repeat("[", 50_000)): "nested more than 32 levels deep",
		} {
			for _, args := range [][]string{
				{"import", path, "--to", t.TempDir()}, {"diff", filepath.Dir(path)}, {"document", "validate", path}, {"baseline", "put", path},
				{"run", "--all", "--document", "AWS-RunShellScript", "--param-file", path},
			} {
				if code, _, stderr := w.runOutput(t, args...); code == cmdenv.ExitDone || !strings.Contains(stderr, want) {
					t.Errorf("%v: exit code %d, %.300s; want %q", args, code, stderr, want)
				}
			}
		}

		cells := strings.Repeat("1,", 8<<20)
		for name, start := range map[string]string{"wide.json": "[", "wide.csv": "name,value\n"} {
			if code, _, stderr := w.runOutput(t, "import", fileWith(t, name, start+cells), "--to", t.TempDir()); code == cmdenv.ExitDone || !strings.Contains(stderr, "more than") {
				t.Errorf("%s: exit code %d, %.300s", name, code, stderr)
			}
		}

		const keys = 50_000
		var text strings.Builder
		for i := range keys {
			fmt.Fprintf(&text, "k%d: v\n", i)
		}
		dir := t.TempDir()
		if code, _, stderr := w.runOutput(t, "import", fileWith(t, "map.yaml", text.String()), "--prefix", "/app", "--to", dir); code != cmdenv.ExitDone {
			t.Fatalf("import of %d keys: %.300s", keys, stderr)
		}
		if _, names, stderr := w.runOutput(t, "diff", dir, "-o", "name"); strings.Count(names, "\n") != keys {
			t.Errorf("diff of %d keys names %d: %.300s", keys, strings.Count(names, "\n"), stderr)
		}
	})
}

func TestQueryLimits(t *testing.T) {
	testcheck.Long(t)
	memcap.Run(t, func(t *testing.T) {
		// The memory cap allows only one large query at a time. The leader evaluates the rules three
		// heartbeats after it starts, so a long heartbeat keeps it from doing so during the test.
		w, _ := startFleet(t, 1, 1, func(o *devfleet.Options) { o.Timing = &node.Timing{Heartbeat: time.Minute, Fast: true} })
		const rows = "WITH RECURSIVE n(i) AS (SELECT 1 UNION ALL SELECT i + 1 FROM n LIMIT 2000) "
		_, out, stderr := w.runOutput(t, "query", rows+"SELECT iif(i = 2, printf('%.*c', 500000, 'x'), 'abc') AS v, i FROM n")
		if want := "\nabc  1\n" + strings.Repeat("x", 500_000) + "  2\nabc  3\n"; len(out) > 600_000 || !strings.Contains(out, want) {
			t.Errorf("a table with one long cell has %d bytes: %.100q %s", len(out), out, stderr)
		}

		// Rules are evaluated when they are stored, so these exceed a limit only once a host has the label.
		for name, query := range map[string]string{
			"fine":   "SELECT node FROM node",
			"memory": rows + "SELECT node, printf('%.*c', 900000, 'x') FROM node, n WHERE labels->>'big' = 'yes' ORDER BY i DESC, random()",
			"size":   "SELECT node, zeroblob(1e9 * length(node)) FROM node WHERE labels->>'big' = 'yes'",
		} {
			if code, _, stderr := w.runOutput(t, "rule", "put", fileWith(t, name+".sql", "-- title: A rule\n-- severity: low\n"+query)); code != cmdenv.ExitDone {
				t.Fatalf("rule %s: %s", name, stderr)
			}
		}
		if code, _, stderr := w.runOutput(t, "node", "label", "node01", "big=yes"); code != cmdenv.ExitDone {
			t.Fatal(stderr)
		}
		code, out, stderr := w.runOutput(t, "compliance", "-o", "json")
		var got struct{ Rules []compliance.Standing }
		if err := json.Unmarshal([]byte(out), &got); err != nil || code != cmdenv.ExitFailed || len(got.Rules) != 3 {
			t.Fatalf("exit code %d, %v\n%s%s", code, err, out, stderr)
		}
		if r := got.Rules; len(r[0].NonCompliant) != 1 || !strings.Contains(r[1].Problem, "256 MiB of memory") || !strings.Contains(r[2].Problem, "6 MiB") {
			t.Errorf("want one finding and two rules over a limit:\n%s", out)
		}
	})
}

// stalledInput is a reader that simulates Ctrl-C on the first Read, then blocks without
// returning data.
type stalledInput struct {
	signal context.CancelCauseFunc
	end    <-chan struct{}
}

func (s stalledInput) Read([]byte) (int, error) {
	s.signal(cmdenv.Interrupted{Signal: os.Interrupt})
	<-s.end
	return 0, io.ErrUnexpectedEOF
}

func TestImportIsInterruptible(t *testing.T) {
	w := newWorld(t)
	ctx, cancel := context.WithCancelCause(t.Context())
	defer cancel(nil)
	w.In = stalledInput{cancel, t.Context().Done()}
	if code := execute(ctx, w.Env, []string{"fleet", "import", "-", "--to", t.TempDir()}); code != cmdenv.ExitFailed || !strings.Contains(w.stderr.String(), "interrupt") {
		t.Errorf("exit code %d: %s", code, &w.stderr)
	}
}

func TestNoBreakSpaceIsNamed(t *testing.T) {
	w := newWorld(t)
	const (
		document = "schemaVersion: '2.2'\nmainSteps:\n- action: aws:runShellScript\n  name: a\n  inputs:\n    runCommand:\n    - |\n      echo a:\u00a0b\n"
		baseline = "OperatingSystem: DEBIAN\nApprovalRules:\n- Classification: Security\n"
	)
	if code, _, stderr := w.runOutput(t, "document", "validate", fileWith(t, "doc.yaml", document)); code != cmdenv.ExitDone {
		t.Errorf("a no-break space in a script: %s", stderr)
	}
	for _, tt := range []struct {
		verb, text, from, to string
		line                 int
	}{
		{"document validate", document, "name: a", "name:\u00a0a", 4},
		{"document validate", document, "  name", "\u00a0\u00a0name", 4},
		{"document validate", document, "- action", "-\u00a0action", 3},
		{"document validate", document, "    runCommand", "  \u00a0\u00a0runCommand", 6},
		{"document validate", "{\"schemaVersion\": \"2.2\"}", " ", "\u00a0", 1},
		{"baseline put", baseline, ": DEBIAN", ":\u00a0DEBIAN", 1},
		{"baseline put", baseline, ": Security", ":\u00a0Security", 3},
		{"baseline put", baseline, "- ", "-\u00a0", 3},
	} {
		path := fileWith(t, "web.yaml", strings.Replace(tt.text, tt.from, tt.to, 1))
		want := fmt.Sprintf("line %d has a no-break space", tt.line)
		if code, _, stderr := w.runOutput(t, append(strings.Fields(tt.verb), path)...); code == cmdenv.ExitDone || !strings.Contains(stderr, want) {
			t.Errorf("%s with %q: exit code %d, %s; want %q", tt.verb, tt.to, code, stderr, want)
		}
	}
}

func TestParameterFileKeepsSpelling(t *testing.T) {
	got := map[string][]string{}
	err := definitions.ReadParameters(fileWith(t, "p.yaml", "Version: 1.10\nMode: 0755\nOn: True\nList: [a, 1e3]\n"), got)
	if want := (map[string][]string{"Version": {"1.10"}, "Mode": {"0755"}, "On": {"true"}, "List": {"a", "1e3"}}); err != nil || !reflect.DeepEqual(got, want) {
		t.Errorf("got %q, %v; want %q", got, err, want)
	}
}
