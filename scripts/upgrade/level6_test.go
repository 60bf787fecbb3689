//go:build upgrade

package upgrade

// The data and the steps that involve feature level 6 and release 0.4.0.

import (
	"fmt"
	"os"
	"strings"

	"fleet/node/lib/testcheck"
	"fleet/node/spec/distributor/distributortest"
)

// lockingRunbook has a lock and a cleanup step.
const lockingRunbook = `schemaVersion: "0.3"
mainSteps:
  - {name: lock, action: "fleet:lock", inputs: {Name: deploy}}
  - {name: tidy, action: "aws:sleep", isCleanup: true, inputs: {Duration: PT1S}}
`

// level6Listings are the command lines that print the data of populateLevel6.
var level6Listings = []string{
	"role show tunnel -o json",
	"lease show nightly-job -o json",
	"window show month-end --content",
	"runbook history locking -o json",
	"notify show siem --content",
	"cve risk ls -o json",
	"bundle signer ls -o json",
	"package ls -o name",
}

// populateLevel6 adds what release 0.4.0 introduced, and runs it. It requires populateLevel5.
func (w *world) populateLevel6() {
	check(w.t, os.WriteFile(w.path("locking.yaml"), []byte(lockingRunbook), 0o600))
	check(w.t, distributortest.Write(w.path("monitor"), "1.0", map[string]string{
		"install.sh":   "echo installing\n",
		"uninstall.sh": "echo uninstalling\n",
	}))
	signer := strings.TrimSpace(string(w.mustFleet("previous", "bundle", "key", w.path("carrier.key"))))

	for _, line := range []string{
		"role put tunnel --may StartSession --tunnel localhost:5432 --max-duration 90m --kill-at-expiry",
		"lease create nightly-job --role deploy --parent robot --until 2h --new " + w.path("nightly-job"),
		"runbook put " + w.path("locking.yaml"),
		"runbook run locking",
		"notify put siem --on patch-report --syslog-framing newline --syslog tcp://" + testcheck.FreeAddress(w.t),
		"cve risk accept CVE-2020-0001 --until 2090-03-31 --reason firewalled --label role=web",
		"bundle signer put carrier " + signer,
		"package put " + w.path("monitor"),
	} {
		w.mustFleet("previous", strings.Fields(line)...)
	}
	w.mustFleet("previous", "window", "put", "month-end", "--schedule", "cron(0 2 LW * ? 2091)", "--duration", "1h", "--node", "h4", "--", "true")
}

// installPackage installs the package of populateLevel6 on h4, and checks the command's output.
func (w *world) installPackage(cli, want string) {
	w.t.Helper()
	out := w.mustFleet(cli, "run", "h4", "--document", "AWS-ConfigureAWSPackage", "action=Install", "name=monitor")
	if !strings.Contains(string(out), want) {
		w.t.Errorf("the installation printed %q, want %q", out, want)
	}
}

// checkFile runs a document in check mode on h4. Its step would create the file at path, and does
// not pass Check on as an input. It returns the output together with the error.
func (w *world) checkFile(path string) (printed string, _ error) {
	document := fmt.Sprintf(`schemaVersion: "2.2"
parameters: {Check: {type: String}}
mainSteps: [{action: "fleet:file", name: a, inputs: {path: %q}}]
`, path)
	check(w.t, os.WriteFile(w.path("look.yaml"), []byte(document), 0o600))
	w.mustFleet("this", "document", "put", w.path("look.yaml"))

	out, err := w.fleet("this", "run", "h4", "--document", "look", "Check=True")
	return fmt.Sprintf("%s%v", out, err), err
}

// wantAbsent fails the test if an action has created the file at path.
func (w *world) wantAbsent(action, path string) {
	w.t.Helper()
	if _, err := os.Stat(path); err == nil {
		w.t.Errorf("%s created %s", action, path)
	}
}

// oldHostRefusesPreviews checks that h4, which runs 0.3.0, gets no work whose options it would ignore.
func (w *world) oldHostRefusesPreviews() {
	target := w.path("refused")

	if printed, _ := w.checkFile(target); !strings.Contains(printed, "would change h4") {
		w.t.Errorf("a check that release 0.3.0 ignores was not refused: %s", printed)
	}
	w.wantAbsent("a check", target)

	for _, flag := range []string{"--delete", "--dry-run"} {
		out, err := w.fleet("this", "cp", flag, w.path("old.yaml"), "h4:"+target)
		printed := fmt.Sprintf("%s%v", out, err)
		if err == nil || !strings.Contains(printed, "fleet:copyV2") {
			w.t.Errorf("a host of release 0.3.0 did not refuse cp %s: %s", flag, printed)
		}
		w.wantAbsent("cp "+flag, target)
	}
}

// oldHostRunsPreviews checks that h4, which runs 0.4.0 or later, accepts the work that 0.3.0 refuses.
func (w *world) oldHostRunsPreviews() {
	target := w.path("previewed")

	if printed, err := w.checkFile(target); err != nil || !strings.Contains(printed, "would change") {
		w.t.Errorf("a check did not report its change: %s", printed)
	}
	w.wantAbsent("a check", target)

	w.mustFleet("this", "cp", "--dry-run", w.path("old.yaml"), "h4:"+target)
	w.wantAbsent("cp --dry-run", target)

	w.mustFleet("this", "cp", "--delete", w.path("old.yaml"), "h4:"+target)
	if _, err := os.Stat(target); err != nil {
		w.t.Errorf("cp --delete did not copy the file: %v", err)
	}
}
