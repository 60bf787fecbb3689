package main

import (
	"encoding/json"
	"os/exec"
	"slices"
	"strings"
	"testing"
)

func output(pkg, test, text string) event {
	return event{Action: "output", Package: pkg, Test: test, Output: text + "\n"}
}

func passingPackage(pkg, verdict string) []event {
	return []event{
		output(pkg, "TestGood", "=== RUN   TestGood"),
		output(pkg, "TestGood", "log of a good test"),
		{Action: "pass", Package: pkg, Test: "TestGood/part", Elapsed: 2},
		{Action: "pass", Package: pkg, Test: "TestGood", Elapsed: 2.5},
		output(pkg, "", "ok  \t"+pkg+"\t"+verdict),
		{Action: "pass", Package: pkg},
	}
}

func TestReport(t *testing.T) {
	cases := []struct {
		name      string
		events    []event
		verbosity verbosity
		wantError string
		want      []string
		unwanted  []string
	}{
		{
			name:     "measured",
			events:   append([]event{output("a", "", cpuPrefix+"7.25")}, passingPackage("a", "3s")...),
			want:     []string{"ok  \ta\t3s\n", "of 7 in all:\n     7.2  a\n", "     2.5  a TestGood\n", "tests: 1 passed, 0 failed"},
			unwanted: []string{"log of a good test", "TestGood/part", cpuPrefix},
		},
		{
			name:      "verbose",
			events:    passingPackage("a", "3s"),
			verbosity: allOutput,
			want:      []string{"=== RUN", "log of a good test"},
		},
		{
			name:     "cached",
			events:   passingPackage("a", "(cached)"),
			want:     []string{"packages: 1, of which 1 cached"},
			unwanted: []string{"Slowest", "CPU seconds"},
		},
		{
			name: "failed",
			events: []event{
				output("a", "TestGood", "log of a good test"),
				{Action: "pass", Package: "a", Test: "TestGood"},
				output("a", "TestBad", "got 1, want 2"),
				{Action: "fail", Package: "a", Test: "TestBad"},
				{Action: "pass", Package: "a", Test: "TestBad"},
				{Action: "fail", Package: "a"},
			},
			wantError: "failed: a",
			want:      []string{"got 1, want 2", "tests: 1 passed, 1 failed"},
			unwanted:  []string{"log of a good test"},
		},
		{
			name: "a long log buries the reason",
			events: slices.Concat(
				[]event{{Action: "output", Package: "a", Test: "TestBad", Output: "got 1, want 2\n", OutputType: "error"}},
				slices.Repeat([]event{output("a", "TestBad", "log of a host")}, longLog),
				[]event{output("a", "TestBad", "--- FAIL: TestBad"), {Action: "fail", Package: "a"}},
			),
			wantError: "failed: a",
			want:      []string{"log of a host\n--- FAIL: TestBad\ngot 1, want 2\n"},
		},
		{
			name:      "killed",
			events:    append(passingPackage("a", "3s"), output("b", "TestStuck", "waiting for a leader")),
			wantError: "failed: b",
			want:      []string{"waiting for a leader"},
		},
		{
			name:      "does not compile",
			events:    []event{{Action: "build-output", Output: "a.go:1: undefined: x\n"}, {Action: "fail", Package: "a"}},
			wantError: "failed: a",
			want:      []string{"undefined: x"},
		},
		{
			name:      "nothing selected",
			events:    []event{{Action: "pass", Package: "a"}},
			wantError: "no test was selected",
		},
	}
	for _, c := range cases {
		t.Run(c.name, func(t *testing.T) {
			var in, out strings.Builder
			for _, e := range c.events {
				if err := json.NewEncoder(&in).Encode(e); err != nil {
					t.Fatal(err)
				}
			}

			gotError := ""
			if err := report(strings.NewReader(in.String()), &out, c.verbosity); err != nil {
				gotError = err.Error()
			}

			if gotError != c.wantError {
				t.Errorf("got error %q, want %q", gotError, c.wantError)
			}
			for _, text := range c.want {
				if !strings.Contains(out.String(), text) {
					t.Errorf("%q is missing from:\n%s", text, &out)
				}
			}
			for _, text := range c.unwanted {
				if strings.Contains(out.String(), text) {
					t.Errorf("%q must not be in:\n%s", text, &out)
				}
			}
		})
	}
}

func TestMeasureCountsChildrenAndKeepsAFailure(t *testing.T) {
	if _, err := exec.LookPath("sh"); err != nil {
		t.Skip("needs sh")
	}
	const busyChild = `(i=0; while [ $i -lt 20000 ]; do i=$((i + 1)); done); exit 3`

	var out strings.Builder
	err := measure(&out, "sh", []string{"-c", busyChild})

	if err == nil {
		t.Error("the program failed, but measure succeeded")
	}
	if seconds, ok := parseCPU(out.String()); !ok || seconds == 0 {
		t.Errorf("got %q, want a CPU time above zero", &out)
	}
}
