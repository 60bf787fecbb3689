package gateway

import (
	"testing"

	"fleet/node/fleet"
	"fleet/node/lib/testcheck"
	"fleet/node/operator/definitions"
	"fleet/node/operator/windows"
	"fleet/node/spec/bind"
	"fleet/node/spec/window"
	"fleet/node/ssm"
)

func TestNamingADocumentByARNKeepsItsPin(t *testing.T) {
	testcheck.Long(t)
	connect, ctx := connectWith(startFleet(t).Credential()), t.Context()
	api, err := connect(ctx)
	testcheck.NoError(t, err)
	defer api.Close()

	post := startGateway(t, connect)
	content := `{"schemaVersion": "2.2", "mainSteps": [{"action": "aws:runShellScript", "name": "a", "inputs": {"runCommand": ["true"]}}]}`
	testcheck.NoError(t, post("CreateDocument", encode(map[string]string{"Name": "tidy", "Content": content}), nil))
	testcheck.NoError(t, post("CreateMaintenanceWindow", windowRequest("nightly"), nil))

	// Add a pinned task, as the CLI does.
	reader, id := &call{server: new(Server), api: api}, window.ID("nightly")
	w, err := reader.findWindow(ctx, id)
	testcheck.NoError(t, err)
	w.Tasks = []fleet.WindowTask{{Name: "task", Document: "tidy", Targets: []fleet.WindowTarget{{All: true}}}}
	testcheck.NoError(t, bind.Pin(definitions.Store(ctx, api), &w.Tasks[0]))
	_, err = windows.Put(ctx, api, "nightly", w.Window, "", api.Time())
	testcheck.NoError(t, err)

	testcheck.NoError(t, post("UpdateMaintenanceWindowTask", encode(map[string]string{
		"WindowId": id, "WindowTaskId": window.TaskID("nightly", "task"), "TaskArn": "arn:aws:ssm:fleet:000000000000:document/tidy",
	}), nil))

	w, err = reader.findWindow(ctx, id)
	testcheck.NoError(t, err)
	if task := w.Tasks[0]; task.FollowDocuments || len(task.Pinned) != 1 {
		t.Error("the task is no longer pinned")
	}
}

func TestAnnotationCannotAddTargetsToATask(t *testing.T) {
	forged := windowTaskNote{Targets: spellTargets([]ssm.Target{{Key: groupKey, Values: []string{"production"}}}, nil)}
	w := &storedWindow{new(fleet.Window), &fleet.DefinitionView{Annotations: map[string]string{windowTaskPrefix + "task": encode(forged)}}}

	if d, _ := w.describeTask(&fleet.WindowTask{Name: "task", Runbook: "restart"}); len(d.Targets) > 0 {
		t.Errorf("the next update would start from the targets %v", d.Targets)
	}
}
