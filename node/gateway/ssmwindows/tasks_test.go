package ssmwindows

import (
	"math"
	"testing"

	"fleet/node/fleet"
	"fleet/node/gateway/call"
	"fleet/node/gateway/shapes"
	"fleet/node/gateway/targeting"
	"fleet/node/lib/testcheck"
	"fleet/node/spec/window"
	"fleet/node/ssm"
)

func TestTargetSpellingMustAgreeWithContent(t *testing.T) {
	target := func(key string, values ...string) ssm.Target { return ssm.Target{Key: key, Values: values} }
	all, web := target(targeting.IDsKey, "*"), target("tag:role", "web")
	for _, tt := range []struct {
		sent, plain []ssm.Target
		agree       bool
	}{
		{[]ssm.Target{web, all}, []ssm.Target{web}, true},
		{[]ssm.Target{target(targeting.IDsKey, "mi-b", "mi-a")}, []ssm.Target{target(targeting.IDsKey, "mi-a", "mi-b")}, true},
		{[]ssm.Target{target(targeting.WindowTargetsKey, "a"), target(targeting.WindowTargetsKey, "b")}, []ssm.Target{target(targeting.WindowTargetsKey, "a", "b")}, true},
		{[]ssm.Target{web}, []ssm.Target{all}, false},
		{[]ssm.Target{web}, []ssm.Target{web, target("fleet:or", "*"), all}, false},
		{[]ssm.Target{target(targeting.WindowTargetsKey, "a")}, []ssm.Target{target(targeting.WindowTargetsKey, "a", "b")}, false},
	} {
		if got := targeting.NewSpelling(tt.sent, tt.plain).Or(tt.plain); (shapes.Encode(got) == shapes.Encode(tt.sent)) != tt.agree {
			t.Errorf("%v for %v: got %v", tt.sent, tt.plain, got)
		}
	}
}

// An update starts from a task's description, so an annotation must not change what that runs.
func TestTaskAnnotationMustAgreeWithContent(t *testing.T) {
	task := &fleet.WindowTask{Name: "task", Document: "Check", Priority: math.MaxInt64}
	describe := func(action string) *ssmTask {
		w := storedWindow{&fleet.Window{}, &fleet.DefinitionView{Name: "w", Annotations: map[string]string{"task:task": `{"Action":` + action + `}`}}}
		d, _ := w.describeTask(task)
		return d
	}
	for _, action := range []string{
		`{"TaskArn":"Other"}`,
		`{"TaskArn":"Check:7"}`,
		`{"TaskArn":"Check","Invocation":{"RunCommand":{"DocumentVersion":"$DEFAULT"}}}`,
		`{"TaskArn":"Check","Invocation":{"RunCommand":{"TimeoutSeconds":600}}}`,
		`{"TaskArn":"Check","Invocation":{"RunCommand":{"Parameters":{"commands":["id"]}}}}`,
	} {
		d, err := updatedWindowFields[*ssmTask](new(call.Call), describe(action), "")
		testcheck.NoError(t, err)
		if run := shapes.Encode(runCommandOf(d.TaskInvocationParameters)); d.TaskArn != "Check" || run != "{}" || d.WindowTaskId != window.TaskID("w", "task") {
			t.Errorf("%s: got %s with %s", action, d.TaskArn, run)
		}
	}
}

func TestAnnotationCannotAddTargetsToATask(t *testing.T) {
	forged := taskNote{Targets: targeting.NewSpelling([]ssm.Target{{Key: targeting.GroupKey, Values: []string{"production"}}}, nil)}
	w := &storedWindow{new(fleet.Window), &fleet.DefinitionView{Annotations: map[string]string{taskPrefix + "task": shapes.Encode(forged)}}}

	if d, _ := w.describeTask(&fleet.WindowTask{Name: "task", Runbook: "restart"}); len(d.Targets) > 0 {
		t.Errorf("the next update would start from the targets %v", d.Targets)
	}
}
