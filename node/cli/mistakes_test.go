package cli

import (
	"os"
	"path/filepath"
	"strings"
	"testing"

	"fleet/node/cli/cmdenv"
	"fleet/node/devfleet"
	"fleet/node/fleet"
	"fleet/node/lib/testcheck"
	"fleet/node/operator"
)

func TestMistakenSelections(t *testing.T) {
	w, _ := startFleet(t, 2, 1)
	w.succeeds(t, "node", "label", "node01", "role=web", "env=prod")
	w.succeeds(t, "node", "label", "node02", "role=web", "env=staging")
	for _, line := range []string{
		"run L -- true", "cp mistakes_test.go :" + t.TempDir() + "/ L", "state put s L -- true", "window put w --schedule rate(1~day) --duration 1h L -- true",
		"patch install --yes L", "patch scan L", "target put t L", "session recording put r --new-key " + t.TempDir() + "/k L",
	} {
		args := strings.Fields(strings.Replace(line, " L", " --label role=web,env=staging", 1))
		args = operator.Map(args, func(arg string) string { return strings.ReplaceAll(arg, "~", " ") })
		w.check(t, 64, `^$`, `--label role=web --label env=staging`, args...)
	}
	w.stdin.WriteString("Schedule: rate(1 day)\nDuration: 1h\nLabels: [env!=Prod]\nTasks: [{Script: 'true'}]\n")
	w.check(t, 64, `^$`, `cannot exclude env=Prod`, "window", "put", "w", "--file", "-")
	w.check(t, 64, `^$`, `--where is given more than once`, "run", "--all", "--where", "a", "--where", "b", "--", "true")
	w.check(t, 1, `^$`, `did you mean role=web\?`, "run", "--label", "role=wbe", "--", "true")
	w.check(t, 64, `^$`, `did you mean role=web\?`, "run", "--label", "role:web", "--", "true")
	w.check(t, 64, `^$`, `-- before the program: fleet exec node01 -- id \.\.\.`, "exec", "node01", "id", "--user", "nobody")
	w.check(t, 64, `^$`, `did you mean fleet node ls\?`, "hosts")
	w.check(t, 0, `^$`, ``, "command", "ls", "-o", "name")
}

func TestOversizedInput(t *testing.T) {
	w, _ := startFleet(t, 1, 1)
	file := filepath.Join(t.TempDir(), "big.yaml")
	placeFile(t, file, "All: true\n"+strings.Repeat("# comment\n", 899_999))
	for line, limit := range map[string]string{
		"window put --file": "256 KiB", "state put --file": "256 KiB", "notify put --file": "256 KiB", "sso put --file": "256 KiB",
		"document put": "64 KiB", "runbook put": "64 KiB", "baseline put": "64 KiB", "role put r --file": "1 MiB",
		"param put /p --file": "64 KiB", "param put /p --secret --file": "60 KiB",
		"freeze put f --calendar": "8 MiB", "run --all --script": "", "rule put": "",
	} {
		if w.run(t, append(strings.Fields(line), file)...) == 0 || !strings.Contains(w.stderr.String(), "has 9000000 bytes, which exceeds the limit of "+limit) {
			t.Errorf("%s: %s", line, &w.stderr)
		}
	}
	if b, err := w.ReadPassphrase("VARIABLE", file); err != nil || len(b) != 4096 || !strings.Contains(w.stderr.String(), "only the first 4096") {
		t.Errorf("a long passphrase file: %d bytes, %v", len(b), err)
	}
	w.InTTY, w.Password = true, func() ([]byte, error) { return make([]byte, 4095), nil }
	_, err := w.Secret("Value: ")
	testcheck.Error(t, err, fleet.TooLarge, "may have been cut")
}

func TestUnreadableOutput(t *testing.T) {
	var dir string
	w, _ := startFleet(t, 2, 1, func(o *devfleet.Options) { dir = o.Dir })
	w.succeeds(t, "run", "--all", "--", "seq 20000")
	blobs, _ := filepath.Glob(filepath.Join(dir, "*", "blob", "*"))
	for _, blob := range blobs {
		testcheck.NoError(t, os.Remove(blob))
	}
	for _, flag := range []string{"--raw", "--no-fold", "--diff"} {
		w.check(t, cmdenv.ExitPart, `^(node\S+ \(\d\)\n)*$`, `cannot be read`, "command", "output", "last", flag)
	}
	w.check(t, cmdenv.ExitPart, `OutputError`, ``, "command", "output", "last", "-o", "json")
}
