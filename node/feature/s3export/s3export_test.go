package s3export

import (
	"context"
	"errors"
	"fmt"
	"io"
	"maps"
	"slices"
	"strings"
	"testing"

	"fleet/node/command/runcmd"
	"fleet/node/document"
	"fleet/node/feature/sinks"
	"fleet/node/fleet"
	"fleet/node/lib/testcheck"
	"fleet/node/lib/wire"
	"fleet/node/system/outbound/s3test"
	"fleet/raftfsm/entry"
	"fleet/raftfsm/state"
)

const (
	id   = "00000000-0000-4000-8000-000000000001"
	host = "mi-00000000000000001"
)

// voter has one archived command, which printed "hunter2", and one session.
type voter struct {
	Host
	store     *state.Store
	sessions  fleet.ListSessionSummariesResult
	recording error
	detail    error
	hostMasks bool
	granted   [][]byte
}

func (v *voter) Store() *state.Store { return v.store }

func (v *voter) MasksOutput(fleet.NodeID) bool { return v.hostMasks }

func (v *voter) GrantedSecrets(fleet.NodeID) ([][]byte, error) { return v.granted, nil }

func (*voter) History(context.Context, *fleet.Command) ([]fleet.Invocation, error) {
	return []fleet.Invocation{{State: fleet.Success}}, nil
}

func (v *voter) Detail(context.Context, *fleet.Command, *fleet.Invocation) (*runcmd.Detail, error) {
	return &runcmd.Detail{Steps: []runcmd.StepDetail{{Name: "s", Plugin: "p", Stdout: runcmd.StreamDetail{Total: 7, Stored: 7, Inline: []byte("hunter2")}}}}, v.detail
}

func (v *voter) Sessions(context.Context, *fleet.ListSessionSummariesRequest) (*fleet.ListSessionSummariesResult, error) {
	return &v.sessions, nil
}

func (v *voter) CompleteRecording(_ context.Context, _ fleet.CommandID, w io.Writer) error {
	io.WriteString(w, "chunks")
	return v.recording
}

func uploader(t *testing.T, server *s3test.Server, prefix string, v *voter) *Uploader {
	u, err := New(v, sinks.Config{Notification: fleet.Notification{Proxy: "none", S3: &fleet.S3Sink{
		Location: "s3://bucket/" + prefix, Endpoint: server.Endpoint, AccessKey: s3test.AccessKey, SecretKey: s3test.SecretKey,
	}}})
	testcheck.NoError(t, err)
	t.Cleanup(u.Close)
	return u
}

func TestOnlyOutputOfOldHostsIsMaskedOrWithheld(t *testing.T) {
	t.Parallel()
	server := s3test.Start(t)
	step := func(action, inputs string) string {
		return `{"schemaVersion":"2.2","parameters":{"p":{"type":"String","default":""}},"mainSteps":[{"action":"` + action + `","name":"s","inputs":` + inputs + `}]}`
	}
	echo := step("aws:runShellScript", `{"runCommand":["echo {{ssm-secure:/secret}} | base64"]}`)
	for name, test := range map[string]struct{ document, p, want string }{
		"plain":      {step("aws:runShellScript", `{"runCommand":["echo {{p}}"]}`), "x", "***2"},
		"script":     {echo, "", withheld},
		"parameter":  {step("aws:runShellScript", `{"runCommand":["echo {{p}}"]}`), document.SecretMark("/secret", 1), withheld},
		"nested":     {step(document.ActionDocument, `{"documentType":"SSMDocument","documentPath":"echo"}`), "", withheld},
		"credential": {step(document.ActionDownload, `{"sourceType":"S3","sourceInfo":{"path":"s3://b/k","secretKey":"{{ssm-secure:/secret}}"}}`), "", "***2"},
	} {
		d, err := document.Parse([]byte(test.document))
		testcheck.NoError(t, err)
		parameters, err := document.Bind(d, map[string][]string{"p": {test.p}}, func(kind, name string) ([]byte, error) {
			if kind == document.Documents {
				return []byte(echo), nil
			}
			return []byte(document.SecretMark(name, 1)), nil
		})
		testcheck.NoError(t, err)
		v := &voter{store: state.New(), granted: [][]byte{[]byte("hunter")}}
		txn := v.store.Write()
		txn.PutContent([]byte(test.document))
		txn.PutCommand(&fleet.Command{
			ID: id, Document: fleet.Sum([]byte(test.document)), Parameters: wire.MustMarshal(parameters), Targets: []fleet.NodeID{host}, History: &fleet.History{},
		})
		txn.Commit()
		testcheck.NoError(t, uploader(t, server, name, v).Output(t.Context(), id, host, ""))
		if got := server.Objects(t)[name+"/"+id+"/"+host+"/p/s/stdout"]; got != test.want {
			t.Errorf("%s: got %q", name, got)
		}

		v.hostMasks = true
		testcheck.NoError(t, uploader(t, server, name, v).Output(t.Context(), id, host, ""))
		if got := server.Objects(t)[name+"/"+id+"/"+host+"/p/s/stdout"]; got != "***2" {
			t.Errorf("%s: got %q from a host that masks, want its output without the granted secret", name, got)
		}
	}
}

func TestOutputFailures(t *testing.T) {
	t.Parallel()
	server := s3test.Start(t)
	v := &voter{store: state.New()}
	txn := v.store.Write()
	// Any document can be named like the session document, so that name must not prevent the
	// upload. Real sessions have no results to upload.
	txn.PutCommand(&fleet.Command{ID: id, DocumentName: entry.SessionDocument, Targets: []fleet.NodeID{host}, History: &fleet.History{}})
	txn.Commit()
	u := uploader(t, server, "out", v)
	if err := u.Output(t.Context(), id, host, ""); err != nil || len(server.Objects(t)) != 1 {
		t.Errorf("uploaded %q: %v", server.Objects(t), err)
	}
	for _, v.detail = range []error{fleet.Errorf(fleet.Unavailable, "offline"), io.ErrUnexpectedEOF} {
		if failure, ok := errors.AsType[*sinks.Error](u.Output(t.Context(), id, host, "")); !ok || !failure.Unreadable || failure.Rejected {
			t.Errorf("%v gives %#v", v.detail, failure)
		}
	}
	v.detail = nil
	refused, err := New(v, sinks.Config{Notification: fleet.Notification{Proxy: "none", S3: &fleet.S3Sink{
		Location: "s3://bucket", Endpoint: server.Endpoint, AccessKey: s3test.AccessKey, SecretKey: "wrong",
	}}})
	testcheck.NoError(t, err)
	defer refused.Close()
	if err := refused.Output(t.Context(), id, host, ""); err == nil || errors.As(err, new(*sinks.Error)) {
		t.Errorf("a wrong key gives %#v", err)
	}
}

func TestStepFolders(t *testing.T) {
	got := stepFolders("mine", []runcmd.StepDetail{
		{Plugin: "aws:runShellScript", Name: "aws:runShellScript"},
		{Plugin: "aws:runShellScript", Name: "1.aws:runShellScript"},
		{Plugin: document.ActionDownloadScripts, Name: "downloadContent"},
		{Plugin: ".:.", Name: "../../events"},
		{Plugin: "", Name: "a\\b\n"},
		{Plugin: "p", Name: "a:b"},
		{Plugin: "p", Name: "ab"},
	})
	want := "awsrunShellScript/0.awsrunShellScript awsrunShellScript/1.awsrunShellScript awsdownloadContent/downloadContent _/.._.._events _/a_b_ p/ab p/ab_"
	if !slices.Equal(got, strings.Fields(want)) {
		t.Errorf("got %q", got)
	}
}

func TestRecording(t *testing.T) {
	t.Parallel()
	server := s3test.Start(t)
	missing, offline := fleet.Errorf(fleet.NotFound, "no recording"), fleet.Errorf(fleet.Unavailable, "offline")
	for name, test := range map[string]struct {
		recorded, ending string
		unanswered       []string
		read             error
		fails, rejected  bool
	}{
		"recorded":        {recorded: fleet.RecordedYes, ending: "closed"},
		"host died":       {recorded: fleet.RecordedYes},
		"partial":         {recorded: fleet.RecordedPartial, ending: "agent-crashed"},
		"not recorded":    {recorded: fleet.RecordedNo, read: offline},
		"never opened":    {read: missing},
		"incomplete":      {recorded: fleet.RecordedYes, read: offline, fails: true},
		"maybe elsewhere": {recorded: fleet.RecordedYes, unanswered: []string{"n2"}, read: missing, fails: true},
		"maybe opened":    {unanswered: []string{"n2", "n3"}, read: missing, fails: true},
		"lost":            {recorded: fleet.RecordedYes, read: missing, fails: true, rejected: true},
	} {
		v := &voter{recording: test.read, sessions: fleet.ListSessionSummariesResult{
			Sessions: []fleet.SessionSummary{{Recorded: test.recorded, Ending: test.ending}}, Unanswered: test.unanswered,
		}}
		err := uploader(t, server, name, v).Recording(t.Context(), &fleet.AuditRecord{Activity: fleet.Activity{Target: id}})
		var failure *sinks.Error
		if (err != nil) != test.fails || test.fails && (!errors.As(err, &failure) || failure.Rejected != test.rejected || failure.Unreadable == test.rejected) ||
			strings.Contains(fmt.Sprint(err), "n2") { // the owner's roles may hide that name
			t.Errorf("%s: %v", name, err)
		}
	}
	if got := server.Objects(t); !maps.Equal(got, map[string]string{
		"recorded/recordings/" + id + ".rec": "chunks\x00\x00\x00\x04\xff\xff\xff\xff", "partial/recordings/" + id + ".rec": "chunks",
		"host died/recordings/" + id + ".rec": "chunks",
	}) {
		t.Errorf("got %q", got)
	}
}
