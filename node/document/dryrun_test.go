package document

import (
	"fmt"
	"slices"
	"strings"
	"testing"

	"fleet/node/lib/testcheck"
)

func TestDryRun(t *testing.T) {
	const (
		checks  = `aws:runShellScript {runCommand: ['if [ {{ Check }} = True ]; then echo "would change: x"; fi']}`
		guarded = `, precondition: {StringEquals: ["{{ Check }}", "False"]}`
	)
	for _, c := range []struct {
		step   string
		want   DryRun
		inputs string
	}{
		{"fleet:file {path: /f, check: false}" + guarded, DryRunSafe, "check:true"},
		{"fleet:file {path: /f, content: '{{ Check }}'}", DryRunSafe, "content:False"},
		{"aws:configurePackage {name: a, action: Install}", DryRunSafe, "check:true"},
		{checks, DryRunSafe, "[ True = True ]"},
		{checks + guarded, DryRunUnknown, ""},
		{"aws:runShellScript {runCommand: ['[ {{ Check }} = True ] || touch f']}", DryRunUnknown, ""},
		{`aws:runShellScript {runCommand: ['echo "would change: f"; touch f']}`, DryRunUnknown, ""},
		{"aws:downloadContent {sourceType: HTTP}", DryRunSafe, ""},
		{"aws:downloadContent {sourceType: HTTP, destinationPath: /opt}", DryRunUnknown, ""},
		{"fleet:patch {operation: Install}", DryRunUnknown, ""},
		{"aws:softwareInventory {}", DryRunSkip, ""},
		{"other:action {}", DryRunUnknown, ""},
	} {
		d, err := Parse(lintDocument(c.step))
		testcheck.NoError(t, err)
		steps, env, err := ResolveOnHost(d, map[string][]string{DryRunOnly: {"true"}}, CarriedBy(nil))
		testcheck.NoError(t, err)

		s := steps[0]
		if s.DryRun != c.want || !strings.Contains(fmt.Sprint(s.Inputs), c.inputs) {
			t.Errorf("%s: got %d with %v", c.step, s.DryRun, s.Inputs)
		}
		if !s.appliesTo(PlatformLinux) || !slices.Contains(env, "SSM_Check=True") {
			t.Errorf("%s: got the precondition %v and the environment %q", c.step, s.Precondition, env)
		}
	}
}

// Voters of release 0.4.0 do not imply the input check for these actions, so only hosts may.
func TestOnlyHostsImplyALateCheck(t *testing.T) {
	check := map[string][]string{"Check": {"True"}}
	for _, action := range []string{ActionConfigurePackage, ActionCron} {
		d, err := Parse(lintDocument(action + " {name: a}"))
		testcheck.NoError(t, err)
		onHost, _, err := ResolveOnHost(d, check, CarriedBy(nil))
		testcheck.NoError(t, err)

		if x := Inspect(d, check); onHost[0].Inputs["check"] != "True" || len(x.Implied)+len(x.Unchecked) > 0 {
			t.Errorf("%s: got the inputs %v and %+v", action, onHost[0].Inputs, x)
		}
		if _, marked := MarkPackageCheck(d, check)[PackageCheckNeedsUpgrade]; marked != (action == ActionConfigurePackage) {
			t.Errorf("%s: marked is %t", action, marked)
		}
		if parameters := MarkPackageCheck(d, nil); len(parameters) > 0 {
			t.Errorf("%s: a real run has the parameters %v", action, parameters)
		}
	}
}
