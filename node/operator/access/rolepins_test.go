package access

import (
	"fmt"
	"maps"
	"slices"
	"strings"
	"testing"

	"fleet/node/fleet"
	"fleet/node/lib/testcheck"
	"fleet/node/spec/commandbuild"
	"fleet/node/spec/policy"
	"fleet/node/ssm"
)

type testDocuments map[string]string

func (s testDocuments) Find(_, reference string) (*fleet.DefinitionView, error) {
	name, _ := fleet.CutSelector(reference)
	content, ok := s[name]
	if !ok {
		return nil, fleet.Errorf(fleet.NotFound, "%s not found", reference)
	}
	return &fleet.DefinitionView{Name: name, Version: 1, Content: content, SHA256: fleet.Sum([]byte(content)).String()}, nil
}

func oneStep(parameters, action, inputs string) string {
	return fmt.Sprintf("schemaVersion: '2.2'\nparameters: {%s}\nmainSteps: [{name: s, action: '%s', inputs: {%s}}]\n", parameters, action, inputs)
}

var pinDocuments = testDocuments{
	"leaf":     "\ufeff" + strings.ReplaceAll(oneStep("V: {type: String, default: x}", "aws:runShellScript", "runCommand: ['echo {{ V }}']"), "\n", "\r\n"),
	"middle":   oneStep("W: {type: String, default: x}", "aws:runDocument", `documentType: SSMDocument, documentPath: 'leaf:1', documentParameters: '{"V": "{{ W }}"}'`),
	"choice":   oneStep("D: {type: String, allowedValues: [leaf, middle]}", "aws:runDocument", "documentType: SSMDocument, documentPath: '{{ D }}'"),
	"fetch":    oneStep("", "aws:downloadContent", `sourceType: SSMDocument, sourceInfo: '{"name": "middle"}'`),
	"outside":  oneStep("", "aws:downloadContent", "sourceType: HTTP, sourceInfo: {url: 'https://example.com/a'}"),
	"verified": oneStep("", "aws:downloadContent", "sourceType: HTTP, sourceInfo: {url: 'https://example.com/a', sha256: "+strings.Repeat("a", 64)+"}"),
	"stored":   oneStep("", "aws:runShellScript", "runCommand: ['echo {{ssm:/web/a}} {{ssm:/db/b:2}}']"),
	"pattern":  oneStep("A: {type: String, allowedPattern: '[a-z]+'}, B: {type: String, allowedPattern: '.*'}", "aws:runShellScript", "runCommand: ['echo {{ A }} $SSM_B']"),
	"loop":     oneStep("", "aws:runDocument", "documentType: SSMDocument, documentPath: loop"),
	"job":      oneStep("V: {type: String}", "fleet:cron", "name: a, schedule: '@daily', command: 'echo {{ V }}'"),
	"jobs":     oneStep("V: {type: MapList}", "fleet:cron", "schedule: '@daily', command: date, forEach: '{{ V }}'"),
	"names":    oneStep("V: {type: StringList}", "fleet:cron", "schedule: '@daily', command: date, forEach: '{{ V }}'"),
	"item":     oneStep("V: {type: String}", "fleet:cron", "schedule: '@daily', forEach: [{name: a, command: '{{ V }}'}]"),
	"checked":  oneStep("V: {type: String}", "fleet:line", "path: /f, line: a, health: [date, '{{ V }}']"),
	"anyurl":   oneStep("V: {type: String}", "aws:downloadContent", "sourceType: HTTP, sourceInfo: {url: '{{ V }}'}"),
	"anyhost":  oneStep("V: {type: String}", "aws:downloadContent", "sourceType: HTTP, sourceInfo: {url: 'https://{{ V }}/a'}"),
	"anyinfo":  oneStep("V: {type: String}", "aws:downloadContent", "sourceType: HTTP, sourceInfo: '{{ V }}'"),
	"anymsi":   oneStep("V: {type: String}", "aws:applications", "action: Install, source: '{{ V }}'"),
	"version":  oneStep("V: {type: String}", "aws:downloadContent", "sourceType: HTTP, sourceInfo: {url: 'https://example.com/{{ V }}'}"),
	"wrapper":  oneStep("V: {type: String}", "aws:runDocument", "documentType: SSMDocument, documentPath: checked, documentParameters: {V: 'echo {{ V }}'}"),
}

func pin(rule string, o PinOptions) (*fleet.AccessRole, []fleet.Warning, error) {
	role, err := ReadRole("r", []byte("Rules: [{Operations: SendCommand, Labels: a=b, "+rule+"}]"))
	if err != nil {
		return nil, nil, err
	}
	warnings, err := NewPinner(pinDocuments).Pin("r", role, o)
	return role, warnings, err
}

// A pinned role must allow the requests that the binder builds.
func TestPinAllowsBoundCommands(t *testing.T) {
	for _, c := range []struct{ document, parameter, value, includes string }{
		{"middle", "W", "y", "leaf:1"},
		{"choice", "D", "leaf", "leaf leaf:1 middle"},
		{"choice", "D", "middle", "leaf leaf:1 middle"},
		{"fetch", "", "", "middle"},
		{"AWS-RunPatchBaseline", "Operation", "Scan", ""},
	} {
		role, _, err := pin("Documents: "+c.document, PinOptions{})
		testcheck.NoError(t, err)
		if got := strings.Join(slices.Sorted(maps.Keys(role.Rules[0].Documents[0].Includes)), " "); got != c.includes {
			t.Errorf("%s includes %q, want %q", c.document, got, c.includes)
		}
		var req ssm.SendCommandRequest
		if c.parameter != "" {
			req.Parameters = map[string][]string{c.parameter: {c.value}}
		}
		_, err = commandbuild.Document(pinDocuments, c.document, &req)
		testcheck.NoError(t, err)
		testcheck.NoError(t, policy.OfRules(role.Rules).Check(policy.Request{
			Operation: policy.SendCommand, Host: &policy.Host{Labels: map[string]string{"a": "b"}}, Account: "root",
			Document: req.DocumentName, SHA256: req.DocumentHash, Parameters: req.Parameters,
		}))
	}
}

func TestPinWarnings(t *testing.T) {
	for rule, want := range map[string]string{
		"Documents: middle":                                     "any value of W to a script",
		"Documents: {Name: middle, Parameters: {W: a}}":         "",
		"Documents: {Name: middle, Parameters: {}}":             "",
		"Documents: {Name: middle, Parameters: {W: 'a*'}}":      "compared literally",
		"Documents: {Name: choice, Parameters: {}}":             "required parameter D is not allowed",
		"Documents: pattern":                                    "any value of B to a script",
		"Documents: outside":                                    "from outside the fleet",
		"Documents: verified":                                   "",
		"Documents: stored, Paths: /web/":                       "outside the rule's paths: /db/b\n",
		"Documents: stored, Paths: '/*'":                        "",
		"Documents: aws-runshellscript":                         "",
		"Documents: AWS-RunDocument":                            "downloads or runs from any value of sourceInfo",
		"Documents: AWS-RunPatchBaseline":                       "",
		"Documents: AWS-RunPatchBaseline, Accounts: app":        "fail for any account but root",
		"Documents: AWS-GatherSoftwareInventory, Accounts: app": "inventory as root",
		"Accounts: root":                                        "",

		"Documents: job":   "any value of V to a script\n",
		"Documents: names": "",
		"Documents: {Name: item, Parameters: {V: []}}": "",

		"Documents: AWS-InstallApplication":                                                 "downloads or runs from any value of parameters",
		"Documents: AWS-InstallPowerShellModule":                                            "downloads or runs from any value of source",
		"Documents: {Name: AWS-InstallApplication, Parameters: {source: a}}":                "from outside the fleet",
		"Documents: {Name: AWS-InstallApplication, Parameters: {source: a, sourceHash: b}}": "",
	} {
		_, warnings, err := pin(rule, PinOptions{})
		got := ""
		for _, w := range warnings {
			got += w.Message + "\n"
		}
		if err != nil || !strings.Contains(got, want) || want == "" && got != "" {
			t.Errorf("%s: got %q, %v; want %q", rule, got, err, want)
		}
	}
}

func TestCodeParametersAreAllowedOnlyByName(t *testing.T) {
	for _, name := range []string{"jobs", "item", "checked", "wrapper", "anyurl", "anyhost", "anyinfo", "anymsi"} {
		if _, _, err := pin("Documents: "+name, PinOptions{}); err == nil || !strings.Contains(err.Error(), "would allow any command") {
			t.Errorf("%s: got %v, want a refusal", name, err)
		}
		_, _, err := pin("Documents: "+name, PinOptions{Parameters: []string{"V"}})
		testcheck.NoError(t, err)
	}

	for _, c := range []struct {
		document, chosen, parameter string
		allowed                     bool
	}{
		{"version", "", "V", true},
		{"Fleet-File", "Path=/etc/motd", "Validate", false},
		{"Fleet-File", "Path=/etc/motd", "Target", false},
		{"Fleet-File", "Path=/etc/motd", "Content", true},
		{"Fleet-File", "Path=/etc/motd Validate", "Validate", true},
		{"Fleet-File", "Path=/srv/current State=link", "Target", true},
		{"Fleet-DrainAndReboot", "", "Before", false},
		{"Fleet-DrainAndReboot", "", "Health", false},
		{"Fleet-RunShellScript", "commands=uptime", "environment", false},
		{"Fleet-RunShellScript", "", "environment", true},
		{"AWS-RunShellScript", "", "commands", true},
		{"AWS-RunRemoteScript", "", "commandLine", true},
		{"AWS-RunDocument", "", "documentParameters", true},
		{"AWS-RunAnsiblePlaybook", "", "playbook", true},
	} {
		role, _, err := pin("Documents: "+c.document, PinOptions{Parameters: strings.Fields(c.chosen)})
		testcheck.NoError(t, err)
		testcheck.NoError(t, CheckLinkTargets(role))
		if got := allowsAny(&role.Rules[0].Documents[0], c.parameter); got != c.allowed {
			t.Errorf("%s with %q allows any %s: %t, want %t", c.document, c.chosen, c.parameter, got, c.allowed)
		}
	}
}

func TestPinErrors(t *testing.T) {
	old := "SHA256: " + strings.Repeat("a", 64)
	for _, c := range []struct {
		rule string
		o    PinOptions
		want string
	}{
		{"Documents: loop", PinOptions{}, "nested more than"},
		{"Documents: {Name: leaf, Parameters: {X: a}}", PinOptions{}, `no parameter "X"`},
		{"Documents: choice", PinOptions{Parameters: []string{"D=other"}}, "the document allows leaf, middle"},
		{"Documents: leaf", PinOptions{Parameters: []string{"V=a", "V"}}, "with and without a value"},
		{"Documents: {Name: leaf, " + old + "}", PinOptions{Parameters: []string{"V=a"}}, "does not pin its current version"},
		{"Documents: {Name: leaf, Parameters: {Gone: a}, " + old + "}", PinOptions{Refresh: true}, "no longer has the parameter Gone"},
		{"Documents: {Name: item, Parameters: {V: []}, " + old + "}", PinOptions{Refresh: true}, "would allow any command"},
	} {
		if _, _, err := pin(c.rule, c.o); err == nil || !strings.Contains(err.Error(), c.want) {
			t.Errorf("%s: got %v, want %q", c.rule, err, c.want)
		}
	}
}

func TestLimitsOnlyNarrow(t *testing.T) {
	const source = "Rules: [{Operations: StartSession, Accounts: [a, b], Labels: env=dev}, {Operations: GetSecrets, Paths: /web}]"
	for want, limits := range map[string]Limits{
		`[{"Operations":["StartSession"],"Labels":{"env":"dev","x":"y"},"Accounts":["a"]},{"Operations":["GetSecrets"],"Paths":["/web/a"]}]`: {
			Labels: []string{"x=y"}, Accounts: []string{"a"}, Paths: []string{"/web/a/*"},
		},
		`"root" is outside the copied role`:     {Accounts: []string{"root"}},
		`"/website" is outside the copied role`: {Paths: []string{"/website"}},
		"label env cannot be both":              {Labels: []string{"env=prod"}},
		"has Prefixes, but no operation":        {Prefixes: []string{"web-"}},
	} {
		role, err := ReadRole("r", []byte(source))
		testcheck.NoError(t, err)
		if err = limits.Apply(role); err == nil {
			err = NormalizeRole("r", role)
		}
		got := string(policy.Encode(role))
		if err != nil {
			got = err.Error()
		}
		if !strings.Contains(got, want) {
			t.Errorf("got %s, want %s", got, want)
		}
	}
}
