package events

import (
	"bytes"
	"encoding/json"
	"os"
	"os/exec"
	"reflect"
	"strings"
	"testing"
	"time"

	"fleet/node/fleet"
	"fleet/node/lib/testcheck"
	"fleet/node/spec/findingspec"
	"fleet/node/ssm"
	"fleet/raftfsm/entry"
	"fleet/raftfsm/state"
)

var findingHost = fleet.AuditHost{ID: "mi-0123456789abcdef0", Name: "web1"}

func findingEvents(t *testing.T, f findingspec.Finding, previous findingspec.Status) map[string]fleet.Event {
	t.Helper()
	r := &fleet.AuditRecord{Seq: 1, Time: "2026-11-30T02:00:00.000Z", Activity: f.Activity(previous), Voter: findingHost.ID}
	r.Hosts = []fleet.AuditHost{findingHost}
	list, err := parseAll(state.New().View, entry.EncodeLine(r))
	testcheck.NoError(t, err)
	byType := map[string]fleet.Event{}
	for _, e := range list {
		var decoded fleet.Event
		text, _ := json.Marshal(e.Event)
		if err := json.Unmarshal(text, &decoded); err != nil || !reflect.DeepEqual(decoded, e.Event) || e.Summary() == "" {
			t.Errorf("%s differs from its JSON or has no summary: %s", e.DetailType, text)
		}
		byType[e.DetailType] = e.Event
	}
	return byType
}

func TestComplianceEventsHaveSSMKeys(t *testing.T) {
	patches := findingEvents(t, findingspec.Finding{Rule: findingspec.PatchRule, Severity: "HIGH", Status: findingspec.NonCompliant, Patches: &findingspec.PatchSummary{Baseline: "prod:3", Missing: 2}}, "")
	association := findingEvents(t, findingspec.Finding{Rule: "state:ntp", Version: 4, Document: "Fleet-RunShellScript", Status: findingspec.Failed}, findingspec.Compliant)
	for _, c := range []struct {
		event fleet.Event
		want  detail
	}{
		{patches[TypeCompliance], detail{
			"resource-type": "managed-instance", "resource-id": string(findingHost.ID), "compliance-status": "non_compliant",
			"compliance-type": "Patch", "patch-baseline-id": "prod:3", "severity": "high", "failure": false,
		}},
		{association[TypeCompliance], detail{"compliance-type": "Association", "last-runtime": "2026-11-30T02:00:00Z", "failure": false}},
		{association[TypeHostAssociation], detail{
			"association-id": ssm.UUID("association ntp"), "association-name": "ntp",
			"instance-id": string(findingHost.ID), "document-name": "Fleet-RunShellScript", "association-version": "4", "status": "Failed", "failure": true,
		}},
	} {
		for key, want := range c.want {
			if got := c.event.Detail[key]; got != want || c.event.Source != "aws.ssm" {
				t.Errorf("%s from %s: %s is %v, want %v", c.event.DetailType, c.event.Source, key, got, want)
			}
		}
	}
	if again := findingEvents(t, findingspec.Finding{Rule: "state:ntp", Title: "new title", Status: findingspec.Failed}, findingspec.Failed); len(again) != 1 || again[TypeFindings].Source != "aws.securityhub" {
		t.Errorf("an update without a new status gave %+v", again)
	}
}

// validateASFF also checks enums and documented lengths, which botocore leaves to the service.
const validateASFF = `
import json, re, sys, botocore.session, botocore.validate
shape = botocore.session.get_session().get_service_model("securityhub").operation_model("BatchImportFindings").input_shape
def check(value, shape, doc):
    if shape.type_name == "structure":
        for key, member in value.items(): check(member, shape.members[key], shape.members[key].documentation)
    elif shape.type_name == "list":
        for item in value: check(item, shape.member, "")
    elif shape.type_name == "map":
        for item in value.values(): check(item, shape.value, "")
    elif shape.type_name == "string":
        limit = re.search(r"Maximum length (?:of )?(\d+)", doc)
        assert value.strip() and (not shape.enum or value in shape.enum) and (not limit or len(value) <= int(limit[1])), (shape.name, value)
request = json.load(sys.stdin)
botocore.validate.validate_parameters(request, shape)
check(request, shape, "")
`

func TestFindingsMatchSecurityHubModel(t *testing.T) {
	python := ""
	for _, name := range []string{"/usr/bin/python3", "python3"} {
		if python == "" && exec.Command(name, "-c", "import botocore").Run() == nil {
			python = name
		}
	}
	if python == "" && os.Getenv("FLEET_REQUIRE_TOOLS") == "" {
		t.Skip("botocore is not installed (Debian: python3-boto3)")
	}
	now, long := time.Now(), strings.Repeat("é", 2000)
	var findings []any
	for _, f := range []findingspec.Finding{
		{Rule: "ssl", Severity: "UNSPECIFIED", Status: findingspec.NonCompliant},
		{Rule: strings.Repeat("r", 128), Title: long, Severity: "CRITICAL", Status: findingspec.Unknown},
		{Rule: "state:ntp", Title: " ", Severity: "LOW", Status: findingspec.Drifted, Archived: true},
		{Rule: findingspec.PatchRule, Severity: "HIGH", Status: findingspec.Compliant, Patches: &findingspec.PatchSummary{Baseline: "prod:3", Operation: "SCAN", RebootOption: "NoReboot", Started: now, Ended: now}},
		{Rule: findingspec.PatchRule, Severity: "HIGH", Status: findingspec.NonCompliant, Patches: &findingspec.PatchSummary{Baseline: long, Operation: " ", Missing: 1 << 30}},
	} {
		for _, h := range []fleet.AuditHost{findingHost, {Name: long}, {}} {
			findings = append(findings, f.ASFF(h, findingspec.Account{ID: "111122223333", Region: "eu-west-1"}, now))
		}
		findings = append(findings, findingEvents(t, f, findingspec.Failed)[TypeFindings].Detail["findings"].([]any)...)
	}
	request, err := json.Marshal(detail{"Findings": findings})
	testcheck.NoError(t, err)
	cmd := exec.Command(python, "-c", validateASFF)
	cmd.Stdin = bytes.NewReader(request)
	if out, err := cmd.CombinedOutput(); err != nil {
		t.Errorf("%v (is python3-boto3 installed?)\n%s", err, out)
	}
}

func TestFindingKeepsItsID(t *testing.T) {
	exported := (&findingspec.Finding{Rule: "state:ntp", Version: 1, Status: findingspec.Unknown}).ASFF(fleet.AuditHost{ID: findingHost.ID, Name: "renamed"}, findingspec.Account{ID: "111122223333", Region: "cn-north-1"}, time.Now())
	sent := findingEvents(t, findingspec.Finding{Rule: "state:ntp", Archived: true}, findingspec.Failed)[TypeFindings].Detail["findings"].([]any)[0].(detail)
	if want := "fleet/mi-0123456789abcdef0/state:ntp"; exported["Id"] != want || sent["Id"] != want {
		t.Errorf("IDs %v and %v, want %s", exported["Id"], sent["Id"], want)
	}
	if got := exported["ProductArn"]; got != "arn:aws-cn:securityhub:cn-north-1:111122223333:product/111122223333/default" {
		t.Errorf("ProductArn %v", got)
	}
}
