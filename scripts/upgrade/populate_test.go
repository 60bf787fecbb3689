//go:build upgrade

package upgrade

// The data that each release introduced. All of it is stored with the version "previous".

import (
	"fmt"
	"os"
	"strings"

	"filippo.io/age"

	"fleet/node/lib/testcheck"
	"fleet/node/spec/distributor/distributortest"
)

// populators has, for each feature level, a function that stores and runs what that level introduced.
// Each requires the data of those before it.
var populators = map[uint32]func(*world){
	3: (*world).populateLevel3,
	4: (*world).populateLevel4,
	5: (*world).populateLevel5,
	6: (*world).populateLevel6,
	7: (*world).populateLevel7,
	8: (*world).populateLevel8,
}

// populate stores everything that a feature level supports.
func (w *world) populate(level uint32) {
	for l := uint32(firstLevel); l <= level; l++ {
		populators[l](w)
	}
}

// addOldOperator creates one of oldOperators.
func (w *world) addOldOperator(name string) {
	w.mustFleet("previous", "operator", "add", name, "--may", oldOperators[name], "--new", w.path(name))
}

func (w *world) populateLevel3() {
	key, err := age.GenerateX25519Identity()
	check(w.t, err)
	w.write("backup.key", key.String()+"\n")
	w.recipient = key.Recipient().String()
	check(w.t, os.Mkdir(w.path("backups"), 0o700))

	w.addOldOperator("runner")
	w.runLines(
		"node label h2 site=east",
		"node label h3 role=web",
		"node label h4 role=web",
		"backup schedule put nightly --directory "+w.path("backups")+" --recipient "+w.recipient,
		"target put pair --node h1 --node h4",
		"activation create --token-file "+w.path("unused.token"),
		"run h4 -- true",
	)
}

const oldDocument = `schemaVersion: "2.2"
mainSteps: [{name: old, action: "aws:runShellScript", inputs: {runCommand: ["echo old"]}}]
`

const greetingDocument = `schemaVersion: "2.2"
parameters: {Who: {type: String}}
mainSteps: [{name: greet, action: "aws:runShellScript", inputs: {runCommand: ["echo 'hello {{ Who }}'"]}}]
`

func (w *world) populateLevel4() {
	w.addOldOperator("reader")
	w.addOldOperator("keeper")
	w.runLines(
		"document put "+w.write("old.yaml", oldDocument),
		"document put "+w.write("greeting.yaml", greetingDocument),
		"param put /web/password --secret --file "+w.write("secret", "test value"),
		"param grant put /web/ --label role=web",
		"run h4 --document greeting Who=you",
		"run h4 --document old",
	)
	w.oldCommand = strings.Fields(string(w.mustFleet("previous", "command", "ls", "-o", "name")))[0]
}

const napRunbook = `schemaVersion: "0.3"
mainSteps: [{name: nap, action: "aws:sleep", inputs: {Duration: PT1S}}]
`

// level5Listings are the command lines that print the data of populateLevel5.
var level5Listings = []string{
	"role ls -o json",
	"lease ls -o json",
	"window history nightly -o json",
	"freeze ls -o json",
	"state ls -o name",
	"runbook history nap -o json",
	"notify ls -o name",
	"session recording ls -o json",
}

func (w *world) populateLevel5() {
	w.addOldOperator("guest")
	w.runLines(
		"node label h[3-4] role=web", // a role requires signed labels, and those of earlier levels are not
		"role put deploy --may SendCommand --label role=web",
		"operator add deployer --role deploy --new "+w.path("deployer"),
		"operator add robot --role admin --service",
		"lease create ci --role deploy --until 2h --new "+w.path("ci"),
		"run h4 --credential "+w.path("ci")+" -- true",
		"target put web --label role=web",
		"window put nightly --schedule at(2091-03-01T02:00:00) --duration 1h --node h4 -- true",
		"window run nightly",
		"freeze put holidays --from 2090-12-20 --until 2091-01-05",
		"state put kept --node h4 --schedule once -- echo kept",
		"runbook put "+w.write("nap.yaml", napRunbook),
		"runbook run nap",
		"notify put ops --on failure --webhook http://"+testcheck.FreeAddress(w.t),
		"session recording put databases --label role=db --auditor "+w.recipient,
		"exec h1 -- true",
		"cp "+w.path("old.yaml")+" h4:"+w.path("copied.yaml"),
	)
}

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

func (w *world) populateLevel6() {
	check(w.t, distributortest.Write(w.path("monitor"), "1.0", map[string]string{
		"install.sh":   "echo installing\n",
		"uninstall.sh": "echo uninstalling\n",
	}))
	signer := strings.TrimSpace(string(w.mustFleet("previous", "bundle", "key", w.path("carrier.key"))))

	w.runLines(
		"role put tunnel --may StartSession --tunnel localhost:5432 --max-duration 90m --kill-at-expiry",
		"lease create nightly-job --role deploy --parent robot --until 2h --new "+w.path("nightly-job"),
		"runbook put "+w.write("locking.yaml", lockingRunbook),
		"runbook run locking",
		"notify put siem --on patch-report --syslog-framing newline --syslog tcp://"+testcheck.FreeAddress(w.t),
		"cve risk accept CVE-2020-0001 --until 2090-03-31 --reason firewalled --label role=web",
		"bundle signer put carrier "+signer,
		"package put "+w.path("monitor"),
		"cp --dry-run "+w.path("old.yaml")+" h4:"+w.path("previewed.yaml"),
	)
	w.mustFleet("previous", "window", "put", "month-end", "--schedule", "cron(0 2 LW * ? 2091)", "--duration", "1h", "--node", "h4", "--", "true")
}

// level7Listings are the command lines that print the data of populateLevel7.
var level7Listings = []string{
	"role show people -o json",
	"state show drained --content",
	"backup schedule show keyed -o name",
	"param get /atomic/mode",
	"node ls --label tier=atomic -o name",
}

func (w *world) populateLevel7() {
	// One atomic change stores both files.
	w.write("atomic/labels.yaml", "kind: labels\nhosts:\n  h2: {tier: atomic}\n")
	w.write("atomic/app.yaml", "kind: parameters\nparameters:\n  /atomic/mode: live\n")
	check(w.t, os.Mkdir(w.path("keyed"), 0o700))
	hook := w.write("hook.sh", "true\n")

	w.runLines(
		"apply "+w.path("atomic"),
		"role put people --may StartSession --account +personal --group adm --label role=web",
		"state put drained --node h2 --schedule once --before "+hook+" --after "+hook+" -- echo drained",
		"backup schedule put keyed --with-keys --directory "+w.path("keyed")+" --recipient "+w.recipient,
	)
	w.sendPatchRun("previous")
}

// sendPatchRun sends h4 an installation with a comment, to which the client adds the field PatchRun.
// The host rejects the list of patches, so it installs nothing.
func (w *world) sendPatchRun(cli string) {
	w.t.Helper()
	out, err := w.fleet(cli, "run", "h4", "--document", "AWS-RunPatchBaseline", "--comment", "own run", "--yes",
		"Operation=Install", "RebootOption=NoReboot", "InstallOverrideList=invalid://")
	if got := fmt.Sprintf("%s%v", out, err); !strings.Contains(got, "InstallOverrideList") {
		w.t.Errorf("the installation did not reach the host: %s", got)
	}
}

// level8Listings are the command lines that print the data of populateLevel8.
var level8Listings = []string{
	"role show publisher -o json",
	"backup schedule show whole -o name",
}

func (w *world) populateLevel8() {
	check(w.t, os.Mkdir(w.path("whole"), 0o700))
	w.runLines(
		"role put publisher --may DefinePackage --prefix shop-",
		"backup schedule put whole --with-files --directory "+w.path("whole")+" --recipient "+w.recipient,
	)
}

// populateDeniedLater stores work that a feature level accepts, but the next one denies or changes.
func (w *world) populateDeniedLater(level uint32) {
	switch level {
	case 6:
		w.populateDeniedAtLevel7()
	case 7:
		w.populateDeniedAtLevel8()
	}
}

// deniedAtLevel7 are the documents and runbooks of populateDeniedAtLevel7.
var deniedAtLevel7 = map[string]string{
	"motd.yaml": `schemaVersion: "2.2"
parameters: {Path: {type: String}}
mainSteps: [{action: "fleet:file", name: motd, inputs: {path: "{{ Path }}", template: true, content: '{{ param "/shared/motd" }}'}}]
`,
	"issue.yaml": `schemaVersion: "2.2"
parameters: {Path: {type: String}}
mainSteps: [{action: "fleet:file", name: issue, inputs: {path: "{{ Path }}", template: true, content: '{{ param (print "/issue/" .Name) }}'}}]
`,
	"greet.yaml": `schemaVersion: "0.3"
parameters: {Path: {type: String}}
mainSteps: [{name: write, action: "aws:runCommand", inputs: {DocumentName: motd, InstanceIds: [h4], Parameters: {Path: "{{ Path }}"}}}]
`,
	"outer.yaml": `schemaVersion: "0.3"
parameters: {Path: {type: String}}
mainSteps: [{name: inner, action: "aws:executeAutomation", inputs: {DocumentName: greet, RuntimeParameters: {Path: "{{ Path }}"}}}]
`,
	"indirect.yaml": `schemaVersion: "0.3"
mainSteps:
  - {name: one, action: "aws:runCommand", inputs: {DocumentName: AWS-RunShellScript, InstanceIds: [h4], Parameters: {commands: ["echo true"]}}}
  - {name: two, action: "aws:runCommand", inputs: {DocumentName: AWS-RunShellScript, InstanceIds: [h4], Parameters: {commands: ['f() { $1; }; f "{{ one.Output }}"']}}}
`,
}

// populateDeniedAtLevel7 stores work for two service accounts. The role of web has no paths, and that
// of db has others than its templates read. The work of the admin is not affected.
func (w *world) populateDeniedAtLevel7() {
	for name, content := range deniedAtLevel7 {
		w.write(name, content)
	}

	const window = " --schedule at(2091-03-01T02:00:00) --duration 1h "
	w.runLines(
		"param put /shared/motd hello",
		"param put /issue/h4 welcome",
		"param grant put /shared --label role=web",
		"param grant put /issue --label role=web",
		"document put "+w.path("motd.yaml"),
		"document put "+w.path("issue.yaml"),
		"role put web --may SendCommand --label role=web --description kept",
		"role put db --may SendCommand,DefineParameter --label role=web --path /db",
		"operator add web --role web --service",
		"operator add db --role db --service",
		"operator add narrow --role web --new "+w.path("narrow"),
		"state put motd --owner web --label role=web --document motd Path="+w.path("by-association"),
		"state put admin --label role=web --document motd Path="+w.path("by-admin"),
		"window put issue --owner web"+window+"--label role=web --document issue Path="+w.path("by-window"),
		"runbook put "+w.path("greet.yaml")+" --owner db",
		"runbook put "+w.path("outer.yaml")+" --owner db",
		"runbook put "+w.path("indirect.yaml")+" --owner db",
		"window put greet --owner db"+window+"--runbook greet Path="+w.path("by-task"),
		"runbook run indirect",
	)
}

// deniedAtLevel8 are the documents and runbooks of populateDeniedAtLevel8.
var deniedAtLevel8 = map[string]string{
	"quoted.yaml": `schemaVersion: "2.2"
parameters: {Path: {type: String}, Note: {type: String}}
mainSteps: [{action: "fleet:file", name: f, inputs: {path: "{{ Path }}", content: a, verify: 'echo {{ Note }}'}}]
`,
	"nested.yaml": `schemaVersion: "2.2"
parameters: {Path: {type: String}, Note: {type: String}}
mainSteps: [{action: "fleet:file", name: f, inputs: {path: "{{ Path }}", content: a, verify: 'sh -c "echo {{ Note }}"'}}]
`,
	"unlock.yaml": `schemaVersion: "0.3"
mainSteps:
  - name: label
    action: "aws:executeAwsApi"
    inputs: {Service: ssm, Api: AddTagsToResource, ResourceType: ManagedInstance, ResourceId: h2, Tags: [{Key: job, Value: backup}], Temporary: true}
`,
}

// populateDeniedAtLevel8 stores a runbook that sets a label which a grant depends on, and windows
// whose parameters contain shell syntax.
func (w *world) populateDeniedAtLevel8() {
	for name, content := range deniedAtLevel8 {
		w.write(name, content)
	}

	window := " --schedule at(2091-03-01T02:00:00) --duration 1h --node h2 Path=" + w.path("verified") + " --document "
	w.runLines(
		"param grant put /vault --label job=backup",
		"role put labeler --may AddTagsToResource",
		"operator add labeler --role labeler --service",
		"runbook put "+w.path("unlock.yaml")+" --owner labeler",
		"runbook run unlock",
		"document put "+w.path("quoted.yaml"),
		"document put "+w.path("nested.yaml"),
		"window put plain"+window+"nested Note=word",
		"window put quoted"+window+"quoted Note=a;true",
		"window put nested"+window+"nested Note=a;true",
	)
}
