package gateway

import (
	"testing"

	"fleet/node/fleet"
	"fleet/node/gateway/call"
	"fleet/node/gateway/objects"
	"fleet/node/gateway/shapes"
	"fleet/node/lib/testcheck"
	"fleet/node/operator/definitions"
	"fleet/node/operator/windows"
	"fleet/node/spec/commandbuild"
	"fleet/node/spec/window"
)

func TestNamingADocumentByARNKeepsItsPin(t *testing.T) {
	testcheck.Long(t)
	connect, ctx := connectWith(startFleet(t).Credential()), t.Context()
	api, err := connect(ctx)
	testcheck.NoError(t, err)
	defer api.Close()

	post := startGateway(t, connect)
	content := `{"schemaVersion": "2.2", "mainSteps": [{"action": "aws:runShellScript", "name": "a", "inputs": {"runCommand": ["true"]}}]}`
	testcheck.NoError(t, post("CreateDocument", shapes.Encode(map[string]string{"Name": "tidy", "Content": content}), nil))
	testcheck.NoError(t, post("CreateMaintenanceWindow", windowRequest("nightly"), nil))

	// Add a pinned task, as the CLI does.
	reader, id := &call.Call{Objects: new(call.ObjectIndex), API: api}, window.ID("nightly")
	readWindow := func() (*fleet.Window, error) {
		v, err := objects.Find(ctx, reader, objects.Window, id)
		testcheck.NoError(t, err)
		return window.Parse(v.Bytes())
	}
	w, err := readWindow()
	testcheck.NoError(t, err)
	w.Tasks = []fleet.WindowTask{{Name: "task", Document: "tidy", Targets: []fleet.WindowTarget{{All: true}}}}
	testcheck.NoError(t, commandbuild.Pin(definitions.Store(ctx, api), &w.Tasks[0]))
	_, err = windows.Put(ctx, api, "nightly", w, "", api.Time())
	testcheck.NoError(t, err)

	testcheck.NoError(t, post("UpdateMaintenanceWindowTask", shapes.Encode(map[string]string{
		"WindowId": id, "WindowTaskId": window.TaskID("nightly", "task"), "TaskArn": "arn:aws:ssm:fleet:000000000000:document/tidy",
	}), nil))

	w, err = readWindow()
	testcheck.NoError(t, err)
	if task := w.Tasks[0]; task.FollowDocuments || len(task.Pinned) != 1 {
		t.Error("the task is no longer pinned")
	}
}
