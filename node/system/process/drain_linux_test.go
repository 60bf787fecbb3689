package process

import (
	"bytes"
	"os"
	"strings"
	"testing"
	"time"
)

func TestLateOutput(t *testing.T) {
	const endless = `while [ -d "${F%/*}" ]; do echo x; sleep 0.02; done &` // until the test removes that directory
	for name, test := range map[string]struct {
		script, want   string
		limit, timeout time.Duration
		held           bool
	}{
		"flows for longer than Drain": {script: `(for i in $(seq 13); do echo x >&2; sleep 0.1; done; echo last) &`, want: "last\n", limit: time.Hour},
		"cut at DrainLimit":           {script: endless, want: "x\n", limit: time.Second, held: true},
		"cut at Timeout":              {script: endless, want: "x\n", limit: time.Hour, timeout: time.Second, held: true},
	} {
		t.Run(name, func(t *testing.T) {
			t.Parallel()
			spec, out := keptScript(t, test.script)
			spec.Drain, spec.DrainLimit, spec.Timeout = time.Second, test.limit, test.timeout
			if exit := run(t, spec); exit.Code != 0 || exit.Held != test.held || !strings.HasSuffix(out.String(), test.want) {
				t.Errorf("exit %+v, output %q", exit, out)
			}
		})
	}
}

// A background job can print more than a pipe holds after its output is no longer read.
func TestBackgroundJobSurvivesLateOutput(t *testing.T) {
	spec, _ := keptScript(t, `(until [ -e "$F.go" ]; do sleep 0.01; done; seq 100000 && seq 100000 >&2; echo $? >"$F") &`)
	spec.Drain = 10 * time.Millisecond
	file := strings.TrimPrefix(spec.Env[1], "F=")
	if exit := run(t, spec); exit.Code != 0 || !exit.Held {
		t.Fatalf("exit %+v, want a success whose output is held", exit)
	}

	if err := os.WriteFile(file+".go", nil, 0o600); err != nil {
		t.Fatal(err)
	}

	if got := waitFile(t, file); got != "0\n" {
		t.Errorf("printing ended with the status %q, want 0", got)
	}
}

func TestUserCanReopenOutput(t *testing.T) {
	if os.Geteuid() != 0 {
		t.Skip("requires root")
	}
	for _, keeper := range []bool{true, false} {
		spec, stdout := keptScript(t, `echo o >/dev/stdout; echo e >/dev/stderr`)
		var stderr bytes.Buffer
		spec.User, spec.Dir, spec.Stderr = "nobody", "/", &stderr
		if !keeper {
			spec.Kept = ""
		}
		if run(t, spec); stdout.String() != "o\n" || stderr.String() != "e\n" {
			t.Errorf("keeper %v: stdout %q, stderr %q", keeper, stdout, &stderr)
		}
	}
}
