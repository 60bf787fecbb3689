package document

import (
	"fmt"
	"slices"
	"strings"
	"testing"
)

const publicKey = " ssh-ed25519 AAAAC3NzaC1lZDI1NTE5AAAAIAAAAAAAAAAAAAAAAAAAAAAAAAAAAAAAAAAAAAAAAAAA me"

// lintDocument returns a document whose only step is on line 4. step is "ACTION {INPUTS}, OTHER KEYS".
func lintDocument(step string) []byte {
	action, rest, _ := strings.Cut(step, " ")
	return fmt.Appendf(nil, "schemaVersion: '2.2'\nparameters: {Check: {type: String, default: 'False'}, Value: {type: String, default: x}}\n"+
		"mainSteps:\n- {action: '%s', name: s, inputs: %s}\n", action, rest)
}

func TestMistakes(t *testing.T) {
	for step, want := range map[string]string{
		`fleet:file {path: /etc/cron.d/a, content: "@daily root date +%F\n"}`:                   "ends a command at %",
		`fleet:line {path: /etc/crontab, line: "@daily root date +%F"}`:                         "ends a command at %",
		`fleet:line {path: /etc/crontab, line: '@daily root date +\%F'}`:                        "",
		`fleet:file {path: /etc/cron.d/a.cron, content: ""}`:                                    "cron ignores /etc/cron.d/a.cron",
		`fleet:file {path: /etc/cron.daily/a.sh, content: ""}`:                                  "cron ignores /etc/cron.daily/a.sh",
		`fleet:file {path: /etc/cron.d/a, content: "@daily root a"}`:                            "final newline",
		`fleet:file {path: /etc/cron.d/a, content: "0 1 * * * /bin/a b\n"}`:                     "a user and a command",
		`fleet:file {path: /etc/cron.d/a, content: "", mode: "664"}`:                            "can write to it",
		`fleet:file {path: /etc/cron.d/a, content: "A=5%\n{{ Value }} a\n"}`:                    "",
		`fleet:cron {name: a, schedule: 0 24 * * *, command: a}`:                                "invalid hour",
		`fleet:cron {name: a.b, state: absent}`:                                                 "invalid name",
		`fleet:cron {name: a, schedule: '{{ Value }}', command: a}`:                             "",
		`fleet:file {path: /f, template: true, content: '{{ split "," "{{ssm:/a}}" }}'}`:        "inside a template's string",
		`fleet:file {path: /f, template: true, content: '{{ $.Parameters.Valu }}'}`:             "did you mean Value?",
		`fleet:file {path: /f, template: true, content: '{{ index .Parameters "X" }}'}`:         "not declared",
		`fleet:file {path: /f, template: true, content: '"{{ssm:/a}}"{{ .Parameters.Value }}'}`: "",
		`aws:configurePackage {name: a, check: false}`:                                          "does not support checks",
		`fleet:webhook {}`: "does not support checks",
		`fleet:user {forEach: [a, {name: b, uid: 7}]}`:    "",
		`fleet:user {forEach: [{name: b, uid: b}]}`:       "expected a number",
		`fleet:user {forEach: [{name: b, check: false}]}`: "has no input",
		`fleet:user {name: a, forEach: [b]}`:              "add its value to the list",
		`fleet:user {forEach: a}`:                         "expected a list",
		`fleet:line {path: /f, forEach: ['{{ Value }}']}`: "",
		`fleet:file {forEach: [{path: /f, verify: a}]}`:   "applies to all items",
		`fleet:package {forEach: [a]}`:                    "in the input name",
		`fleet:port {forEach: [80]}`:                      "requires the input port",
		`fleet:port {port: 80, forEach: [80, 443]}`:       "",

		"fleet:file {path: /f, notify: nginx}":                                    "use the input reload",
		"fleet:file {path: /f}, notify: nginx":                                    "ignored; use the input reload",
		"fleet:file {path: /f}, check: true":                                      "move it into inputs",
		"fleet:file {dest: /f}":                                                   "use the input path",
		"fleet:file {path: /f, state: link, src: /g}":                             "use the input target",
		"fleet:file {path: /f, content: 1.10}":                                    "put it in quotes",
		"fleet:file {path: /f, validate: nginx -t}":                               "must contain %s",
		"fleet:file {path: f}":                                                    "absolute path",
		"fleet:file {path: /f, reload: a, restart: a}":                            "only one",
		"fleet:file {path: /f, target: /g}":                                       "together",
		"fleet:file {path: /f, state: directory, content: x}":                     "has no content",
		"fleet:file {path: /f, content: '{{ value }}'}":                           "did you mean Value?",
		"fleet:file {path: /f, content: '{{ ansible_fqdn }}'}":                    "Ansible variable",
		"fleet:file {path: '/{{ Dir }}'}":                                         "not a declared parameter",
		"fleet:file {path: /f, check: false}":                                     "does not support checks",
		"fleet:service {state: running}":                                          "requires the input name",
		"fleet:service {name: a, state: restarted}":                               "expected running",
		"fleet:user {name: a, uid: a}":                                            "expected a number",
		"fleet:port {port: 99999}":                                                "1 to 65535",
		"fleet:grup {}":                                                           "did you mean fleet:group?",
		"fleet:file {path: /f, src: f}":                                           "use the input source",
		"fleet:file {path: /f, source: f}":                                        "f was not found",
		"fleet:file {path: /f, content: '{{ .Name }}'}":                           "looks like a template",
		"fleet:file {path: /f, content: '{{ .Host }}', template: true}":           "unknown value",
		"fleet:file {path: /f, content: '{% if a %}', template: true}":            "Jinja",
		"fleet:file {path: /f, content: '{{ Value }}{{ssm:/a}}', template: true}": "",
		"fleet:line {path: /f, line: a, regexp: '('}":                             "input regexp",
		"fleet:line {path: /f, line: a, insertafter: b}":                          "did you mean insertAfter?",
		"fleet:file {path: /etc/sudoers.d/a.conf}":                                "sudo ignores",
		`fleet:file {path: /f, content: "#!/bin/sh\r\n"}`:                         "Windows line endings",
		`fleet:file {path: /f, content: "<<<<<<< a\n=======\n>>>>>>> b"}`:         "merge conflict at line 1",
		"fleet:tree {path: /a/b, keep: [/a/b/c]}":                                 "input keep",
		"fleet:user {name: a, authorizedKeys: a.pub}":                             "not a file name",
		"fleet:line {path: /f, line: 'a={{ssm:/a}}'}":                             "old line stays",
		"fleet:line {path: /f, line: 'a={{ ssm:/a }}'}":                           "old line stays",
		"fleet:tree {path: /a/b, keep: '[[:digit:]]'}":                            "input keep",
		"fleet:tree {path: /etc/, purge: true}":                                   "system directory",
		"fleet:user {name: a, authorizedKeys: ssh-ed25519 AAAAC3}":                "not an SSH public key",
		"fleet:user {name: a, groups: 'b, c', removeGroups: [c]}":                 "also in groups",
		`fleet:user {name: a, authorizedKeys: 'from="a, b"` + publicKey + "'}":    "remove the spaces",
		"fleet:tree {path: /a/b, keep: '!x'}":                                     "input keep",
		"fleet:file {path: /f, content: '{{ssm-secure /a}}'}":                     "not a valid reference",
		"fleet:file {path: /f, content: '{{ssm-secret:/a}}'}":                     "not a valid reference",
		"fleet:file {path: /f, content: '{{ssm-secure: /a}}'}":                    "not a valid reference",
		"fleet:file {path: /f, reload: nginx.service}":                            "set verify: nginx -t",
		"fleet:file {path: /f, reload: nginx, verify: 'true'}":                    "",
		"aws:runDocument {documentType: SSMDocument, documentPath: a}":            "in documentParameters",
		"fleet:usr {}":                            "did you mean fleet:user?",
		"ansible:apt {}":                          "did you mean fleet:package?",
		"aws:runShelScript {}":                    "did you mean aws:runShellScript?",
		"aws:runShellScript {runCommand: [date]}": "does not support checks",

		"fleet:file {path: '{{ Value }}', mode: 644, content: '{{ end }}', state: '{{ Value }}'}": "",
		"fleet:port {port: 53, protocol: udp, source: 10.0.0.0/8}":                                "",
		"aws:runShellScript {runCommand: ['echo {{ Check }} {{ end }}']}":                         "",
	} {
		d, problems := Read(lintDocument(step))
		problems = slices.DeleteFunc(problems, func(p Problem) bool { return p.Advice })
		found := slices.ContainsFunc(problems, func(p Problem) bool { return p.Line == 4 && strings.Contains(p.Text, want) })
		if d == nil || found != (want != "") {
			t.Errorf("%s: %v, want %q", step, problems, want)
		}
	}
}

func inspectStep(t *testing.T, step, check string) Inspection {
	t.Helper()
	d, err := Parse(lintDocument(step))
	if err != nil {
		t.Fatal(step, err)
	}
	parameters, err := Bind(d, map[string][]string{"Check": {check}}, nil)
	if err != nil {
		t.Fatal(step, err)
	}
	return Inspect(d, parameters)
}

func TestUncheckedSteps(t *testing.T) {
	const run, download = "aws:runDocument {documentType: SSMDocument, documentPath: ", "aws:downloadContent {sourceType: SSMDocument, sourceInfo: {name: Fleet-File}, destinationPath: "
	for want, steps := range map[[2]int][]string{
		{0, 0}: {
			"fleet:file {path: /f, check: '{{ Check }}'}",
			"aws:runShellScript {runCommand: ['test $SSM_Check']}",
			"aws:runShellScript {runCommand: [date]}, precondition: {StringEquals: ['{{ Check }}', 'False']}",
			run + "Fleet-File, documentParameters: {Path: /f, Check: '{{ Check }}'}}",
			run + "AWS-RunShellScript, documentParameters: {commands: 'test {{ Check }}'}}",
			download + "here}",
		},
		{1, 0}: {
			"fleet:file {path: /f, check: false, content: '{{ Check }}'}",
			"aws:runShellScript {runCommand: [date]}",
			run + "Fleet-File, documentParameters: {Path: /f}}",
			run + "AWS-RunShellScript, documentParameters: {commands: date}}",
			"aws:runDocument {documentType: LocalPath, documentPath: f, documentParameters: {Check: '{{ Check }}'}}",
			download + "/etc/f}",
		},
		{0, 1}: {"fleet:file {path: /f}", "aws:domainJoin {directoryName: a.b}"},
	} {
		for _, step := range steps {
			if x := inspectStep(t, step, "true"); [2]int{len(x.Unchecked), len(x.Implied)} != want {
				t.Errorf("%s: %+v, want %v", step, x, want)
			}
		}
	}
}

func TestClaims(t *testing.T) {
	const on = ", precondition: {StringEquals: [platformType, "
	for steps, want := range map[[2]string]bool{
		{"file {path: /a/f}", "file {path: /a//f/}"}:               true,
		{"file {path: /f}", "file {path: /f, check: true}"}:        false,
		{"file {path: /f, content: ''}", "line {path: /f}"}:        true,
		{"file {path: /f, state: absent}", "block {path: /f}"}:     true,
		{"file {path: /f, mode: 600}", "line {path: /f}"}:          false,
		{"block {path: /f}", "line {path: /f}"}:                    false,
		{"block {path: /f}", "block {path: /f}"}:                   true,
		{"block {path: /f}", "block {path: /f, marker: '{mark}'}"}: false,
		{"tree {path: /a, purge: true}", "file {path: /a/f}"}:      true,
		{"tree {path: /a, purge: true}", "file {path: /ab}"}:       false,
		{"package {name: [a, b=1]}", "package {name: 'c,b'}"}:      true,
		{"service {name: a}", "service {name: a.service}"}:         true,
		{"service {name: a}", "user {name: a}"}:                    false,
		{"port {port: 53}", "port {port: 53/tcp}"}:                 true,
		{"port {port: 53}", "port {port: 53/udp}"}:                 false,

		{"user {name: a}" + on + "Linux]}", "user {name: a}" + on + "MacOS]}"}: false,
	} {
		for i := range 2 {
			a, b := inspectStep(t, "fleet:"+steps[i], "False").Claims, inspectStep(t, "fleet:"+steps[1-i], "False").Claims
			if slices.ContainsFunc(a, func(c Claim) bool { return slices.ContainsFunc(b, c.Conflicts) }) != want {
				t.Errorf("%q: want conflict %t", steps, want)
			}
		}
	}
}

// A script that handles Check must not make the resources beside it apply for real.
func TestCheckBesideAScript(t *testing.T) {
	for _, c := range [][2]string{{"test {{ Check }}", "fleet:line"}, {"echo would change: x", "fleet:file"}} {
		d, err := Parse(fmt.Appendf(lintDocument("aws:runShellScript {runCommand: ['"+c[0]+"']}"), "- {name: t, action: '%s', inputs: {path: /f}}", c[1]))
		if err != nil {
			t.Fatal(err)
		}
		if steps, _, err := Resolve(d, map[string][]string{"Check": {"True"}}, nil); err != nil || !steps[1].readOnly() {
			t.Errorf("%s beside %q is not a check: %v", c[1], c[0], err)
		}
	}
}

// A resource that omits the input check gets a warning only if it cannot take the input from Check.
func TestOmittedCheckInput(t *testing.T) {
	for name, c := range map[string]struct {
		first    string
		warnings int
	}{
		"no step uses Check":         {"fleet:file {path: /f}", 0},
		"another step has the input": {"fleet:file {path: /f, check: '{{ Check }}'}", 0},
		"Check has another meaning":  {"aws:runShellScript {runCommand: ['test {{ Check }}']}", 1},
	} {
		_, problems := Read(append(lintDocument(c.first), "- {name: t, action: 'fleet:file', inputs: {path: /g}}"...))

		problems = slices.DeleteFunc(problems, func(p Problem) bool { return !strings.Contains(p.Text, "Check") })
		if len(problems) != c.warnings {
			t.Errorf("%s: got %v, want %d warnings about Check", name, problems, c.warnings)
		}
	}
}

func TestKeyOptions(t *testing.T) {
	for options, valid := range map[string]bool{
		"": true, "restrict,pty": true, `No-X11-Forwarding,command="echo \"a, b\"",from="10.0.0.1"`: true,
		"no-port-fowarding": false, "from=10.0.0.1": false, `pty="yes"`: false,
		`expiry-time="203001011200Z",environment="A_1=b c",permitopen="[::1]:*",from="!10.0.0.0/8,*.example.org"`: true,
		`expiry-time="2030-01-01"`: false, `from="127.0.0.1/8"`: false, `from="a, b"`: true, `permitopen="host"`: false, `environment="A"`: false,
		`from="a,"`: false, `from="10.0.0.0/33"`: false, `from="a",from="b"`: false, `permitopen="::1:22"`: false, `permitopen="a:0"`: false,
	} {
		if _, err := AuthorizedKeys([]string{options + publicKey}); (err == nil) != valid {
			t.Errorf("%s: %v", options, err)
		}
	}
}

func TestMistakesBetweenSteps(t *testing.T) {
	const first = "fleet:block {path: /f, block: a, reload: app, onFailure: exit, check: '{{ Check }}'}"
	for second, want := range map[string]string{
		"'fleet:file', inputs: {path: /g, check: false}":         "does not support checks",
		"'fleet:line', inputs: {path: /etc/app/f.conf, line: b}": "does not reload",
		"'fleet:line', inputs: {path: /etc/app/f.pem, line: b}":  "does not reload",
		"'fleet:block', inputs: {path: /f, block: b}":            "overwrite each other",
	} {
		_, problems := Read(fmt.Appendf(lintDocument(first), "- {name: t, action: %s}", second))
		if len(problems) != 1 || problems[0].Advice || problems[0].Line != 5 || !strings.Contains(problems[0].Text, want) {
			t.Errorf("%s: %v", second, problems)
		}
	}
}
