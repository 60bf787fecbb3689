package folder

import (
	"encoding/json"
	"fmt"
	"math/rand/v2"
	"reflect"
	"strings"
	"testing"

	"fleet/node/fleet"
	"fleet/node/lib/testcheck"
)

func jsonOf(t *testing.T, v any) string {
	t.Helper()
	b, err := json.Marshal(v)
	testcheck.NoError(t, err)
	return string(b)
}

var windowFiles = map[string]string{
	"\ufeffKind: Window\r\ntime_zone: Europe/Berlin\r\nschedule: cron(0 2 ? * TUE#2 *)\r\nschedule-offset: 2\r\nstart date: 2027-01-03\r\nDURATION: 3\r\ncutoff: 0.5\r\n": `{"Schedule":"cron(0 2 ? * TUE#2 *)","ScheduleTimezone":"Europe/Berlin","ScheduleOffset":2,"StartDate":"2027-01-03","Duration":"3h","Cutoff":"0.5h"}`,

	`{"WindowId": "mw-0c50858d01EXAMPLE", "Name": "x", "Schedule": "rate(7 days)", "Duration": 2, "Cutoff": 0, "AllowUnassociatedTargets": true, "Enabled": true, "CreatedDate": 1515006912.957}`: `{"Schedule":"rate(7 days)","Duration":"2h","Cutoff":"0"}`,

	"Labels: [env=prod, 'role = web, api', tier!=test, gpu]\nExclude: db1": `{"Duration":"","Targets":[{"Labels":[{"Key":"env","Values":["prod"]},{"Key":"role","Values":["web","api"]},{"Key":"gpu"}],"Without":[{"Key":"tier","Values":["test"]}],"Exclude":["db1"]}]}`,
	"Labels: {v: 1.10, role: [a, b]}":                                      `{"Duration":"","Targets":[{"Labels":[{"Key":"v","Values":["1.10"]},{"Key":"role","Values":["a","b"]}]}]}`,

	"Targets: [{Key: 'tag:env', Values: prod}, {Key: tag-key, Values: [gpu]}, {Key: InstanceIds, Values: [a, b]}]": `{"Duration":"","Targets":[{"Labels":[{"Key":"env","Values":["prod"]},{"Key":"gpu"}],"Nodes":["a","b"]}]}`,
	"Targets: [{Name: a, Targets: {Key: InstanceIds, Values: '*'}}, {Nodes: b, InstanceIds: [old]}]":               `{"Duration":"","Targets":[{"Name":"a","All":true},{"Nodes":["b"]}]}`,

	"Tasks:\n- patch: install\n  reboot: no\n  only: [a, b]\n  timeout: 1h\n  concurrency: 2\n  max_errors: 0\n- script: [a, b]\n  env: {V: 1.10}\n  targets: web\n- script: c\n  name: script": `{"Duration":"","Tasks":[` +
		`{"Name":"patch-install","Priority":1,"Patch":"Install","Parameters":{"InstallOverrideList":["a,b"],"RebootOption":["NoReboot"],"executionTimeout":["3600"]},"MaxConcurrency":"2","MaxErrors":"0","Canary":1},` +
		`{"Name":"script-2","Priority":2,"Script":"a\nb","Parameters":{"environment":["V=1.10"]},"Targets":[{"Name":"web"}]},{"Name":"script","Priority":3,"Script":"c"}]}`,

	"Tasks: [{Patch: Install, Canary: 0, Priority: 0}, {Patch: Install, Canary: 'web[1-2]', Priority: 0, CutoffBehavior: cancel}]": `{"Duration":"","Tasks":[` +
		`{"Name":"patch-install","Patch":"Install"},{"Name":"patch-install-2","Patch":"Install","CanaryHosts":{"Nodes":["web[1-2]"]},"CutoffBehavior":"CANCEL_TASK"}]}`,

	"Tasks: {Document: 'AWS-RunPatchBaseline:2', Parameters: {Operation: Install, B: True}, All: yes}": `{"Duration":"","Tasks":[` +
		`{"Name":"AWS-RunPatchBaseline","Priority":1,"Document":"AWS-RunPatchBaseline:2","Parameters":{"B":["true"],"Operation":["Install"]},"Targets":[{"All":true}],"Canary":1}]}`,
}

func TestParseWindow(t *testing.T) {
	for text, want := range windowFiles {
		f, err := ParseWindowFile([]byte(text))
		testcheck.NoError(t, err)
		if got := jsonOf(t, f.Window); got != want {
			t.Errorf("%q:\n got %s\nwant %s", text, got, want)
		}
	}
}

func TestPausedWindowIsNeverReadAsActive(t *testing.T) {
	for _, text := range []string{"Enabled: false", "paused: yes", "Paused: true\nEnabled: true", "Enabled: no\nPaused: no"} {
		if f, err := ParseWindowFile([]byte(text)); err != nil || !f.Paused {
			t.Errorf("%q: got %+v, %v", text, f, err)
		}
	}
}

func TestParseWindowErrors(t *testing.T) {
	for text, want := range map[string]string{
		"# nothing":                         "file is empty",
		"kind: role":                        "expected window",
		"Shedule: x\nTasks:\n- Scrpit: x":   "line 1: unknown key \"Shedule\": did you mean Schedule?\nline 3: unknown key \"Scrpit\": did you mean Script?",
		"Timezone: a\nScheduleTimezone: b":  "line 2: duplicate key ScheduleTimezone",
		"Paused:":                           "true or false",
		"All: true\nLabels:":                "Labels is empty",
		"Labels: [{}]":                      "Labels is empty",
		"Labels: [{Key: a, Values: []}]":    "Values is empty",
		"Labels: [role=web,api]":            `write "role=web,api" in quotes`,
		"Labels: a=b,c=d":                   "item of a list",
		"Labels: {a: web*}":                 "not patterns",
		"Without: a!=b":                     "already negates",
		"Targets: env=prod":                 "write Labels: KEY=VALUE",
		"Targets: {All: true}\nExclude: a":  "Exclude cannot be used with Targets",
		"Targets: {Key: env, Values: a}":    "expected tag:KEY",
		"Targets: {Key: 'tag:env'}":         "no Values",
		"Tasks: {Script: a, Targets: []}":   "Targets is empty",
		"Tasks: {Script: a, User: ''}":      "RunAs is empty",
		"Tasks: {Script: a, MaxErrors: ~}":  "MaxErrors is empty",
		"Tasks: {Script: a, Reboot: never}": "Reboot requires Patch",
		"Tasks: {Script: a, Timeout: 30}":   "with a unit",
		"Tasks: {Patch: true}":              "expected Scan or Install",
		"Tasks: {Patch: Scan, Only: []}":    "Only is empty",
		"Tasks: {Patch: Scan, Reboot: x}":   "expected if-needed or never",
		"Tasks: {Patch: Scan, Canary: 5%}":  "whole number",

		"Tasks: [{Script: a, Priority: 1}, {Script: b}]":           "give one to every task",
		"Tasks: {Script: a, Shell: sh, Parameters: {shell: bash}}": "set the same value",
	} {
		if _, err := ParseWindowFile([]byte(text)); err == nil || !strings.Contains(err.Error(), want) {
			t.Errorf("%q: got %v, want %q", text, err, want)
		}
	}
}

// randomWindow returns a window as it is stored, and as a file states it.
func randomWindow(r *rand.Rand) (stored, stated fleet.Window) {
	pick := func(texts ...string) string { return texts[r.IntN(len(texts))] }
	text := func() string {
		return pick("a", "1.10", "007", "no", "null", "a,b", "a=b", " a ", "a: b # c", "*", "é\t\"'", "#!/bin/sh\n  x\n\ny\n", "a\r\nb", "{{ssm:/a}}", "2027-01-03")
	}
	target := func() (a, b fleet.WindowTarget) {
		b = fleet.WindowTarget{Name: pick("", "web"), All: r.IntN(2) == 0, Labels: []fleet.LabelFilter{{Key: pick("Key", "env")}}}
		if r.IntN(2) == 0 {
			b.Without, b.InstanceIds = []fleet.LabelFilter{{Key: "k", Values: []string{text(), pick("", "b")}[:1+r.IntN(2)]}}, []fleet.NodeID{"mi-1"}
			b.MustMatch = b.Without
			return b, b
		}
		b.Nodes, b.Exclude = []string{pick("web[1-3]", "@db", "12", "*")}, []string{"web2"}
		a = b
		a.InstanceIds, a.ExcludeIds = []fleet.NodeID{"mi-1"}, []fleet.NodeID{"mi-2"}
		return a, b
	}
	stated = fleet.Window{Description: text(), Schedule: pick("", "cron(0 2 ? * SUN *)"), ScheduleOffset: r.IntN(3), EndDate: pick("", "2027-01-03"), Duration: "90m", Cutoff: pick("", "0", "1h")}
	stored = stated
	for i := range r.IntN(4) {
		hostsA, hostsB := target()
		b := fleet.WindowTask{Name: fmt.Sprint(i), Priority: i + r.IntN(2), MaxErrors: pick("", "0", "5%"), Canary: r.IntN(3), StopOnFailure: r.IntN(2) == 0}
		*[]*string{&b.Script, &b.Document}[r.IntN(2)] = text()
		if r.IntN(2) == 0 {
			b.Script, b.Document, b.Patch = "", "", pick(fleet.PatchScan, fleet.PatchInstall)
			b.Parameters = map[string][]string{text(): []string{text(), ""}[:r.IntN(3)]}
		}
		a := b
		a.Pinned = map[string]fleet.DocumentPin{"a": {Version: 1}}
		switch r.IntN(3) {
		case 0:
			a.Canary, b.Canary, a.CanaryHosts, b.CanaryHosts = 0, 0, &hostsA, &hostsB
		case 1:
			a.Targets, b.Targets = []fleet.WindowTarget{hostsA, {Name: "db"}}, []fleet.WindowTarget{hostsB, {Name: "db"}}
		default:
			stored.Targets, stated.Targets = append(stored.Targets, hostsA), append(stated.Targets, hostsB)
		}
		stored.Tasks, stated.Tasks = append(stored.Tasks, a), append(stated.Tasks, b)
	}
	return stored, stated
}

func TestWindowRoundTrip(t *testing.T) {
	for seed := range uint64(500) {
		stored, want := randomWindow(rand.New(rand.NewPCG(seed, 0)))
		before := jsonOf(t, stored)
		text := WriteWindow("1.10", &stored)
		got, err := ParseWindowFile(text)
		if err != nil || !reflect.DeepEqual(got, &WindowFile{Name: "1.10", Window: want}) || jsonOf(t, stored) != before {
			t.Fatalf("seed %d: %v\n%s\n got %s\nwant %s", seed, err, text, jsonOf(t, got), jsonOf(t, want))
		}
	}
}

// FuzzParseWindow checks that a parsed window round-trips through formatting and parsing.
func FuzzParseWindow(f *testing.F) {
	for text := range windowFiles {
		f.Add([]byte(text))
	}
	f.Fuzz(func(t *testing.T, b []byte) {
		file, err := ParseWindowFile(b)
		if err != nil {
			return
		}
		again, err := ParseWindowFile(file.Format())
		if err != nil || jsonOf(t, again) != jsonOf(t, file) {
			t.Errorf("%s was written as\n%s\nand read as %s, %v", jsonOf(t, file), file.Format(), jsonOf(t, again), err)
		}
	})
}
