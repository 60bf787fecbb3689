package gateway

import (
	"strings"
	"testing"

	"filippo.io/age"

	"fleet/node/fleet"
	"fleet/node/gateway/accesskey"
	"fleet/node/gateway/shapes"
	"fleet/node/lib/testcheck"
	"fleet/node/operator/sessions"
)

func TestSessionLogsRequireRecording(t *testing.T) {
	f := startFleet(t)
	key := &accesskey.Key{ID: "KEY", Secret: "secret", Connect: connectWith(f.Credential())}
	post := startGatewayWith(t, key, func(string) (*accesskey.Key, error) { return key, nil })
	admin, err := key.Connect(t.Context())
	testcheck.NoError(t, err)
	defer admin.Close()
	auditor, err := age.GenerateX25519Identity()
	testcheck.NoError(t, err)

	record := func(p fleet.RecordingPolicy) {
		p.Auditors = []string{auditor.Recipient().String()}
		_, err := sessions.PutRecordingPolicy(t.Context(), admin, "policy", p, nil)
		testcheck.NoError(t, err)
	}
	store := func(operation, name, inputs string) error {
		content := `{"schemaVersion": "1.0", "sessionType": "Standard_Stream", "inputs": {` + inputs + `}}`
		request := map[string]any{"Name": name, "Content": content}
		if operation == "CreateDocument" {
			request["DocumentType"] = "Session"
		}
		return post(operation, shapes.Encode(request), new(struct{}))
	}
	wantRejected := func(err error) {
		t.Helper()
		if err == nil || !strings.Contains(err.Error(), sessions.RecordAllCommand) {
			t.Errorf("got %v, want a rejection with the command that enables recording", err)
		}
	}

	wantRejected(store("CreateDocument", "logged", `"s3BucketName": "logs"`))
	testcheck.NoError(t, store("CreateDocument", "logged", `"s3BucketName": "", "s3EncryptionEnabled": true`))
	wantRejected(store("UpdateDocument", "logged", `"cloudWatchLogGroupName": "logs"`))

	prod := []fleet.LabelFilter{{Key: "env", Values: []string{"prod"}}}
	record(fleet.RecordingPolicy{Labels: prod})
	wantRejected(store("UpdateDocument", "logged", `"s3BucketName": "logs"`))

	record(fleet.RecordingPolicy{Without: prod})
	testcheck.NoError(t, store("UpdateDocument", "logged", `"s3BucketName": "logs"`))
	record(fleet.RecordingPolicy{All: true})
	testcheck.NoError(t, store("CreateDocument", "other", `"cloudWatchLogGroupName": "logs"`))
}
