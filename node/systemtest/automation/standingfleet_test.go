package automation

import (
	"context"
	"encoding/json"
	"slices"
	"strings"
	"testing"
	"time"

	"filippo.io/age"

	"fleet/node/api/client"
	"fleet/node/fleet"
	"fleet/node/identity"
	"fleet/node/lib/testcheck"
	"fleet/node/sim"
	"fleet/node/spec/definition"
	"fleet/node/ssm"
	"fleet/node/trust/ops"
)

// standingFleet has one voter, two hosts, and standing work of every kind that is named after its type.
// The service account svc owns it, and has the role team.
type standingFleet struct {
	*stateFleet
	previewed []fleet.Consequence // of the changes since it was reset
}

const (
	jobDocument = `{"schemaVersion": "2.2", "mainSteps": [{"action": "aws:runShellScript", "name": "job", "inputs": {"runCommand": ["true"]}}]}`
	jobRunbook  = `schemaVersion: "0.3"
followDocuments: true
triggers:
  - pattern: {detail-type: [Parameter Store Change], detail: {name: [/app/go]}}
mainSteps:
  - {name: job, action: "aws:runCommand", inputs: {DocumentName: job, Targets: [{Key: "tag:env", Values: [prod]}]}}
`
)

var (
	production = []fleet.WindowTarget{{Labels: []fleet.LabelFilter{{Key: "env", Values: []string{"prod"}}}}}

	onProduction = fleet.AccessRule{Operations: []string{"SendCommand"}, Labels: map[string]string{"zone": "a"}}
	onWeb        = fleet.AccessRule{Operations: []string{"SendCommand"}, Labels: map[string]string{"role": "web"}}
	onSecrets    = fleet.AccessRule{Operations: []string{"GetSecrets"}, Paths: []string{"/app"}}
	onBackups    = fleet.AccessRule{Operations: []string{"ScheduleBackup", "CreateBackup"}}
)

// withStandingWork is like sim.Run, for a standingFleet.
func withStandingWork(t *testing.T, test func(f *standingFleet)) {
	t.Helper()
	withState(t, 1, 2, sim.Options{}, func(s *stateFleet) {
		f := &standingFleet{stateFleet: s}
		f.sharedScripts = true
		f.label("n2", "env=prod", "zone=a", "role=web")
		f.label("n3", "env=prod", "zone=a", "role=db")
		f.role("team", onProduction, onSecrets)
		f.role("archive", onBackups)
		f.account("svc", "team", 0)
		f.account("archiver", "archive", 0)

		f.keep("Document", "job", jobDocument)
		f.keepOwned()

		key, err := age.GenerateX25519Identity()
		testcheck.NoError(t, err)
		recipients := []string{key.Recipient().String()}
		f.keep(fleet.RecordingPolicyType, "recording", fleet.RecordingPolicy{Labels: production[0].Labels, Auditors: recipients})
		f.Call("ScheduleBackup", map[string]any{
			"Name": "backup", "Schedule": "cron(0 4 1 * ? *)", "Directory": f.T.TempDir(), "Keep": 1,
			"Recipients": recipients, "Owner": "archiver",
		}, nil)

		time.Sleep(2 * time.Minute)
		test(f)
	})
}

// keepOwned stores the definitions that svc owns.
func (f *standingFleet) keepOwned() {
	f.T.Helper()
	pins := f.keepWindow("")
	f.keep(fleet.AssociationType, "association", fleet.Association{
		Document: "job", Pinned: pins, Targets: production, Schedule: "rate(300 days)",
	})
	f.keep(fleet.RunbookType, "runbook", jobRunbook)
	f.keep(fleet.GrantType, "/app", fleet.ReadGrant{Readers: []fleet.Reader{{Labels: map[string]string{"env": "prod"}}}})
	f.keep(fleet.NotificationType, "notification", fleet.Notification{On: []string{"session"}, Webhook: &unusedWebhook, Proxy: unusedProxy})
}

// svc may not name a sink on loopback. This pair can be stored, but nothing is dialed or resolved for
// it, because such a numeric host is rejected before the proxy is asked.
var (
	unusedWebhook = fleet.WebhookSink{URL: "https://127.1/unused"}
	unusedProxy   = "http://proxy.invalid"
)

// keepWindow stores the window with an end date, or "" for none. It returns the pins of its task.
func (f *standingFleet) keepWindow(end string) map[string]fleet.DocumentPin {
	f.T.Helper()
	job := f.store().Newest("Document", "job")
	pins := map[string]fleet.DocumentPin{"job": {Version: job.N, SHA256: job.Content.String()}}
	f.keep(fleet.WindowType, "window", fleet.Window{
		Schedule: "cron(0 0 * * ? *)", EndDate: end, Duration: "23h", Targets: production,
		Tasks: []fleet.WindowTask{{Name: "job", Document: "job", Pinned: pins}},
	})
	return pins
}

// change previews a change, checks that this changed nothing, and makes it.
func (f *standingFleet) change(do func(context.Context, *client.Client) error) {
	f.T.Helper()
	preview := func(ctx context.Context, c *client.Client, changes []fleet.ProposedChange) error {
		var result fleet.PreviewChangesResult
		before := len(f.store().Nonces())
		err := ops.PreviewChanges.Call(ctx, c, fleet.PreviewChangesRequest{Changes: changes, Check: true}, &result)
		f.previewed = append(f.previewed, result.Consequences...)
		if after := len(f.store().Nonces()); after > before {
			f.T.Errorf("the preview of %s committed %d requests, want 0", changes[0].Operation, after-before)
		}
		return err
	}

	c := f.Client()
	defer c.Close()
	testcheck.NoError(f.T, do(client.WithReviewer(f.T.Context(), preview), c))
}

// request previews and calls an operation.
func (f *standingFleet) request(operation string, req any) {
	f.T.Helper()
	f.change(func(ctx context.Context, c *client.Client) error { return c.Call(ctx, operation, req, nil) })
}

// redefine previews and makes a change to the newest version of a definition.
func (f *standingFleet) redefine(typ string, item fleet.DefineItem, content []byte) {
	f.T.Helper()
	item.Expect = f.version(typ, item.Name)
	f.change(func(ctx context.Context, c *client.Client) error {
		_, err := c.Define(ctx, typ, []client.Change{{DefineItem: item, Content: content}})
		return err
	})
}

// keep stores a text, or the JSON of a value.
func (f *standingFleet) keep(typ, name string, value any) {
	f.T.Helper()
	content, err := json.Marshal(value)
	testcheck.NoError(f.T, err)
	if text, ok := value.(string); ok {
		content = []byte(text)
	}

	item := fleet.DefineItem{Name: name}
	if definition.Of(typ).Owned || typ == fleet.GrantType {
		item.Attributes = map[string]string{fleet.OwnerAttribute: "svc"}
	}
	f.redefine(typ, item, content)
}

// drop removes a definition.
func (f *standingFleet) drop(typ, name string) {
	f.T.Helper()
	f.redefine(typ, fleet.DefineItem{Name: name, Remove: true}, nil)
}

// setPaused pauses or resumes the window, the association and the runbook.
func (f *standingFleet) setPaused(paused bool) {
	f.T.Helper()
	for _, typ := range []string{fleet.WindowType, fleet.AssociationType, fleet.RunbookType} {
		name := strings.ToLower(typ)
		move := fleet.LabelMove{Label: fleet.PausedLabel, From: f.version(typ, name)}
		if paused {
			move.From, move.To = 0, move.From
		}
		f.redefine(typ, fleet.DefineItem{Name: name, Labels: []fleet.LabelMove{move}}, nil)
	}
}

// role creates or replaces a role.
func (f *standingFleet) role(name string, rules ...fleet.AccessRule) {
	f.T.Helper()
	f.keep(fleet.RoleType, name, fleet.AccessRole{Rules: rules})
}

// account creates or changes a service account. A life of 0 is unlimited.
func (f *standingFleet) account(name, role string, life time.Duration) {
	f.T.Helper()
	isNew := f.store().Operator(fleet.OperatorName(name)) == nil
	req := map[string]any{"Name": name, "May": []string{}, "Roles": []string{role}, "Service": isNew}
	if life != 0 {
		req["Until"] = f.Now().Add(life).Unix()
	}
	f.request("PutOperator", req)
}

// label sets labels of a host, each given as KEY=VALUE.
func (f *standingFleet) label(host string, labels ...string) {
	f.T.Helper()
	req := ssm.AddTagsToResourceRequest{ResourceType: ssm.ResourceManagedInstance, ResourceId: string(f.Nodes[host].ID())}
	for _, l := range labels {
		key, value, _ := strings.Cut(l, "=")
		req.Tags = append(req.Tags, ssm.Tag{Key: key, Value: value})
	}
	f.request("AddTagsToResource", req)
}

func (f *standingFleet) newKey() (identity.PrivateKey, []byte) {
	key, err := identity.GenerateKey()
	testcheck.NoError(f.T, err)
	public := key.Public()
	return key, public[:]
}

// lease issues a lease that may send commands.
func (f *standingFleet) lease(name string, life time.Duration) {
	f.T.Helper()
	_, public := f.newKey()
	f.request("CreateLease", fleet.CreateLeaseRequest{
		Name: name, PublicKey: public, May: []string{"SendCommand"}, Until: f.Now().Add(life).Unix(),
	})
}

// warnings returns "CODE SUBJECT" of all warnings but OneVoter. Metrics must have the same.
func (f *standingFleet) warnings() []string {
	f.T.Helper()
	brief := func(all []fleet.Warning) (lines []string) {
		for _, w := range all {
			if w.Code != "OneVoter" {
				lines = append(lines, w.Code+" "+w.Subject)
			}
		}
		slices.Sort(lines)
		return lines
	}

	var status fleet.GetStatusResult
	f.Call("GetStatus", fleet.GetStatusRequest{}, &status)
	if local := f.Nodes["n1"].LocalWarnings(f.T.Context()).Warnings; !slices.Equal(brief(local), brief(status.Warnings)) {
		f.T.Errorf("the source of metrics has %v, want the warnings of status: %v", local, status.Warnings)
	}
	return brief(status.Warnings)
}

// warningEvents returns "STATUS CODE" of the events since a time.
func (f *standingFleet) warningEvents(since time.Time) (lines []string) {
	f.T.Helper()
	for _, e := range f.Events(fleet.ListEventsRequest{Since: fleet.InstantOf(since.UnixNano()), On: []string{"warning"}}) {
		lines = append(lines, e.Text("status")+" "+e.Text("code"))
	}
	slices.Sort(lines)
	return lines
}
