package folders

import (
	"context"
	"encoding/base64"
	"encoding/json"
	"fmt"
	"maps"
	"net/http"
	"net/http/httptest"
	"os"
	"path"
	"path/filepath"
	"slices"
	"strings"
	"testing"
	"time"

	"fleet/node/api/client"
	"fleet/node/fleet"
	"fleet/node/lib/testcheck"
	"fleet/node/operator"
	"fleet/node/operator/access"
	"fleet/node/operator/backups"
	"fleet/node/operator/compliance"
	"fleet/node/operator/cves"
	"fleet/node/operator/definitions"
	"fleet/node/operator/freezes"
	"fleet/node/operator/hardening"
	"fleet/node/operator/packages"
	"fleet/node/operator/params"
	"fleet/node/operator/providers"
	"fleet/node/operator/sessions"
	"fleet/node/operator/snapshots"
	"fleet/node/operator/targets"
	"fleet/node/spec/definition"
	"fleet/node/spec/folder"
	"fleet/node/trust/authz"
)

// newerVoter is the API of a fleet whose voters run a newer release. It serves only reads.
type newerVoter struct {
	stored      map[string][]fleet.DefinitionView // by type
	unsupported []fleet.UnsupportedDefinition
	responses   map[string]string // by operation
}

func (n *newerVoter) store(typ, name, content string, attributes map[string]string) {
	if n.stored == nil {
		n.stored = map[string][]fleet.DefinitionView{}
	}
	n.stored[typ] = append(n.stored[typ], fleet.DefinitionView{
		Name: name, Version: 1, Newest: 1, Content: content, SHA256: fleet.Sum([]byte(content)).String(), Attributes: attributes,
	})
}

func (n *newerVoter) RoundTrip(r *http.Request) (*http.Response, error) {
	var answer any = struct{}{}
	switch path.Base(r.URL.Path) {
	case "DescribeDefinitions":
		var req fleet.DescribeDefinitionsRequest
		if err := json.NewDecoder(r.Body).Decode(&req); err != nil {
			return nil, err
		}
		answer = n.describe(req)
	case "CheckAccess":
		answer = fleet.CheckAccessResult{Allowed: true}
	case "GetCallerIdentity":
		answer = fleet.GetCallerIdentityResult{May: []string{authz.All}}
	}
	if response, given := n.responses[path.Base(r.URL.Path)]; given {
		answer = json.RawMessage(response)
	}

	w := httptest.NewRecorder()
	err := json.NewEncoder(w).Encode(answer)
	return w.Result(), err
}

func (n *newerVoter) describe(req fleet.DescribeDefinitionsRequest) fleet.DescribeDefinitionsResult {
	result := fleet.DescribeDefinitionsResult{Unsupported: n.unsupported}
	for _, v := range n.stored[req.Type] {
		asked := slices.ContainsFunc(req.Names, func(reference string) bool {
			name, _ := fleet.CutSelector(reference)
			return name == v.Name
		})
		if len(req.Names) > 0 && !asked {
			continue
		}

		if !req.Contents {
			v.Content = ""
		}
		result.Definitions = append(result.Definitions, v)
	}
	return result
}

// A lister returns everything that the listing of a type shows.
type lister func(context.Context, *client.Client) (any, error)

func listWith[T any](list func(context.Context, *client.Client) (T, error)) lister {
	return func(ctx context.Context, api *client.Client) (any, error) { return list(ctx, api) }
}

// A typeSample describes two definitions of a type: one of this release, and one of a newer one.
type typeSample struct {
	names      [2]string // defaults to "known" and "newer"
	content    string
	newer      string            // defaults to content with an additional JSON key
	attributes map[string]string // of the newer one
	list       lister            // defaults to definitions.AllReadable
}

func typeSamples() map[string]typeSample {
	digest := fleet.Sum(nil).String()
	files := `"Manifest":"` + digest + `"`
	manifest := `{"schemaVersion":"2.0","version":"1","packages":{"_any":{"_any":{"_any":{"file":"a.zip"}}}},` +
		`"files":{"a.zip":{"checksums":{"sha256":"` + digest + `"}}}}`
	const (
		steps   = `"mainSteps":[{"action":"aws:runShellScript","name":"a","inputs":{"runCommand":["true"]}}]`
		sleep   = `{"schemaVersion":"0.3","mainSteps":[{"name":"a","action":"aws:sleep","inputs":{"Duration":"PT1S"}}]}`
		auditor = "age1mupxlej3jzc8eafj0plzefwn0y97gll2fr3yvjn0vcqqnur965sq04xr8u"
	)

	return map[string]typeSample{
		folder.Document: {content: `{"schemaVersion":"2.2",` + steps + `}`, newer: `{"schemaVersion":"9.9",` + steps + `}`},
		folder.Baseline: {content: `{"OperatingSystem":"DEBIAN"}`},
		folder.Rule: {
			content: "SELECT node FROM node\n", newer: "-- severity: fatal\nSELECT node FROM node\n",
			list: func(ctx context.Context, api *client.Client) (any, error) {
				rules, _ := definitions.All(ctx, api, folder.Rule)
				return compliance.Rules(ctx, api, "", rules)
			},
		},
		definition.Parameter:       {content: "1", newer: "2", attributes: map[string]string{"fleet:future": "1"}},
		definition.SessionDocument: {content: `{"schemaVersion":"1.0","sessionType":"Standard_Stream"}`, newer: `{"schemaVersion":"1.0","sessionType":"Future"}`},
		fleet.GrantType: {
			content: string((&fleet.ReadGrant{Readers: []fleet.Reader{{}}}).Encode()),
			list: func(ctx context.Context, api *client.Client) (any, error) {
				_, all, err := params.Grants(ctx, api)
				return all, err
			},
		},
		fleet.AdvisoriesType: {
			names:   [2]string{"debian-12", "debian-13"},
			content: `{` + files + `,"Newest":"2026-12-01T09:00:00Z","MaxAgeDays":7}`,
			list:    func(ctx context.Context, api *client.Client) (any, error) { return cves.List(ctx, api, time.Now()) },
		},
		fleet.ProviderType: {
			content: `{"OIDC":{"Issuer":"https://id.example","ClientID":"fleet"},"Groups":[{"Group":"ops","Roles":["viewer"]}]}`,
			list:    func(ctx context.Context, api *client.Client) (any, error) { return providers.List(ctx, api) },
		},
		fleet.BundleSignerType:       {content: `{"Key":"` + fleet.PublicKey{1}.Text() + `"}`},
		fleet.SnapshotType:           {content: `{` + files + `,"Created":"2026-12-01T09:00:00Z","Size":1,"MaxAgeDays":7,"Origin":"peer"}`, list: listWith(snapshots.List)},
		fleet.SnapshotLabelType:      {content: `{"Snapshot":"december"}`},
		fleet.SnapshotDefaultType:    {names: [2]string{"default", "newer"}, content: `{"Snapshot":"production"}`},
		fleet.RiskAcceptanceType:     {names: [2]string{"CVE-2026-1000", "CVE-2026-2000"}, content: `{"Reason":"unused","Until":"2099-01-01T00:00:00Z"}`},
		fleet.HardeningContentType:   {content: `{` + files + `,"SHA256":"` + digest + `"}`, list: listWith(hardening.Contents)},
		fleet.HardeningGroupType:     {content: `{"Content":"ssg","Profile":"cis"}`},
		fleet.HardeningExceptionType: {content: `{"Rule":"sshd","Reason":"unused","Until":"2099-01-01T00:00:00Z"}`},
		fleet.PackageType: {
			content: `{` + files + `,"Source":"` + base64.StdEncoding.EncodeToString([]byte(manifest)) + `","Sizes":{"a.zip":1}}`,
			list:    listWith(packages.List),
		},
		fleet.RoleType:            {content: `{"Rules":[{"Operations":["Read"]}]}`, list: listWith(access.Roles)},
		fleet.RunbookType:         {content: sleep, newer: strings.Replace(sleep, "aws:sleep", "aws:future", 1)},
		fleet.WindowType:          {content: `{"Duration":"1h","Targets":[{"All":true}],"Tasks":[{"Name":"a","Script":"true"}]}`},
		fleet.FreezeType:          {content: `{"Periods":[{"From":"2099-01-01T00:00:00Z","Until":"2099-01-02T00:00:00Z"}]}`, list: listWith(freezes.List)},
		fleet.AssociationType:     {content: `{"Script":"true","Targets":[{"All":true}]}`},
		fleet.NotificationType:    {content: `{"On":["failure"],"Webhook":{"URL":"https://hook.example/"}}`},
		fleet.RecordingPolicyType: {content: `{"All":true,"Auditors":["` + auditor + `"]}`, list: listWith(sessions.RecordingPolicies)},
	}
}

// withDefaults returns the sample of a type with its defaults filled in.
func (s typeSample) withDefaults(typ string) typeSample {
	if s.names[0] == "" {
		s.names = [2]string{"known", "newer"}
	}
	if s.newer == "" {
		s.newer = strings.Replace(s.content, "{", `{"Future":true,`, 1)
	}
	if s.list == nil {
		s.list = func(ctx context.Context, api *client.Client) (any, error) {
			return definitions.AllReadable(ctx, api, typ)
		}
	}
	return s
}

func TestEveryTypeToleratesNewerFields(t *testing.T) {
	samples := typeSamples()
	for _, typ := range definition.Types {
		t.Run(typ.Name, func(t *testing.T) {
			sample, ok := samples[typ.Name]
			if !ok {
				t.Fatal("add the type to typeSamples, with the function that lists it")
			}
			sample = sample.withDefaults(typ.Name)
			known, newer := sample.names[0], sample.names[1]
			testcheck.NoError(t, typ.Check(known, []byte(sample.content), nil))

			voter := new(newerVoter)
			voter.store(typ.Name, known, sample.content, nil)
			voter.store(typ.Name, newer, sample.newer, sample.attributes)
			api := client.InProcess(voter)

			checkListing(t, api, sample)

			_, err := definitions.Find(t.Context(), api, typ.Name, newer)
			wantNewerObject(t, "show", err, newer)

			replacement := definitions.NewVersion(newer, []byte(sample.content), nil)
			_, err = definitions.Put(t.Context(), api, typ.Name, []client.Change{replacement}, nil)
			wantNewerObject(t, "put", err, newer)

			if typ.Dir != "" {
				checkFolder(t, api, typ, sample)
			}
		})
	}
}

func checkListing(t *testing.T, api *client.Client, sample typeSample) {
	known, newer := sample.names[0], sample.names[1]

	_, err := sample.list(t.Context(), api)
	wantNewerObject(t, "a list whose caller collects no omissions", err, newer)

	ctx, omissions := operator.WithOmissions(t.Context())
	listed, err := sample.list(ctx, api)
	testcheck.NoError(t, err)
	wantNames(t, "omitted from the list", omissions.All(), newer)

	text, err := json.Marshal(listed)
	testcheck.NoError(t, err)
	if !strings.Contains(string(text), `"`+known+`"`) {
		t.Errorf("list: got %s, want %s in it", text, known)
	}
}

// checkFolder exports and compares a folder without, and then with, a file for the newer definition.
func checkFolder(t *testing.T, api *client.Client, typ definition.Type, sample typeSample) {
	known, newer := sample.names[0], sample.names[1]
	dir := t.TempDir()

	x := exportPruning(t, api, dir)
	wantNames(t, "skipped by export", x.Skipped, newer)
	if len(x.Items) != 1 || x.Items[0].Name != known {
		t.Fatalf("export: got %v, want only %s", x.Items, known)
	}
	checkPlanSpares(t, api, dir, newer)
	if typ.Name == fleet.SnapshotDefaultType {
		return // a folder cannot have a second file of this type
	}

	file := *x.Items[0]
	file.Name = newer
	f, err := folder.Open(dir)
	testcheck.NoError(t, err)
	_, err = f.Write([]*folder.Item{&file}, nil)
	testcheck.NoError(t, err)

	before := filesIn(t, dir)
	exportPruning(t, api, dir)
	if after := filesIn(t, dir); !maps.Equal(after, before) {
		t.Errorf("export changed the files of %s: got %q, want %q", typ.Plural(), after, before)
	}
	checkPlanSpares(t, api, dir, newer)
}

func exportPruning(t *testing.T, api *client.Client, dir string) *Edit {
	t.Helper()
	x, err := PlanExport(t.Context(), api, dir, Scope{on: true})
	testcheck.NoError(t, err)

	_, err = x.Folder.Write(x.Items, x.Remove)
	testcheck.NoError(t, err)
	return x
}

// checkPlanSpares requires that apply --prune neither updates nor removes a definition.
func checkPlanSpares(t *testing.T, api *client.Client, dir, name string) {
	t.Helper()
	items, err := Read(dir)
	testcheck.NoError(t, err)
	plan, err := Compare(t.Context(), api, dir, items, Scope{on: true}, false)
	testcheck.NoError(t, err)

	for _, change := range plan.Changes {
		if change.Name == name {
			t.Errorf("apply --prune: got %q, want no change to it", change.String())
		}
	}

	hasFile := slices.ContainsFunc(items, func(item *folder.Item) bool { return item.Name == name })
	if neverPruned := definition.Of(items[0].Type).HasFiles; neverPruned && !hasFile {
		wantNames(t, "named by apply", plan.Unreadable, name)
	} else {
		wantNames(t, "skipped by apply", plan.Skipped, name)
	}
}

func filesIn(t *testing.T, dir string) map[string]string {
	t.Helper()
	files := map[string]string{}
	err := filepath.WalkDir(dir, func(file string, entry os.DirEntry, err error) error {
		if err != nil || entry.IsDir() {
			return err
		}
		content, err := os.ReadFile(file)
		files[file] = string(content)
		return err
	})
	testcheck.NoError(t, err)
	return files
}

func wantNewerObject(t *testing.T, what string, err error, name string) {
	t.Helper()
	if !fleet.NewerObject.In(err) || !strings.Contains(err.Error(), name) {
		t.Errorf("%s: got %v, want an error about %s with the cause NewerObject", what, err, name)
	}
}

func wantNames(t *testing.T, what string, all []definition.Unreadable, want ...string) {
	t.Helper()
	got := operator.Map(all, func(u definition.Unreadable) string { return u.Name })
	if !slices.Equal(got, want) {
		t.Errorf("%s: got %v, want %q", what, all, want)
	}
}

func TestFolderWithNewerType(t *testing.T) {
	voter := &newerVoter{unsupported: []fleet.UnsupportedDefinition{{Noun: "quota", Kind: "quota", Name: "disk"}}}
	voter.store(definition.Parameter, "/a", "1", nil)
	api := client.InProcess(voter)

	dir := t.TempDir()
	file := filepath.Join(dir, "disk.yaml")
	const content = "kind: quota\nLimit: 5\n"
	testcheck.NoError(t, os.WriteFile(file, []byte(content), 0o600))

	wantNames(t, "skipped by export", exportPruning(t, api, dir).Skipped, "disk")
	if got := filesIn(t, dir); len(got) != 2 || got[file] != content {
		t.Errorf("after export: got %q, want the quota and the parameter", got)
	}

	if _, err := Read(dir); !MayBeNewer(err) {
		t.Errorf("Read: got %v, want an error that the fleet may explain", err)
	}
	items, ignored, err := ReadAgainst(t.Context(), api, dir)
	testcheck.NoError(t, err)
	wantNames(t, "ignored files", ignored, file)
	if len(items) != 1 {
		t.Errorf("got %d items, want the parameter", len(items))
	}

	// A kind that the fleet does not have either is a mistake.
	voter.unsupported = nil
	if _, _, err := ReadAgainst(t.Context(), api, dir); err == nil {
		t.Error("a misspelled kind: got no error")
	}
}

func TestApplySkipsWhatRefersToNewerObject(t *testing.T) {
	samples := typeSamples()
	voter := new(newerVoter)
	voter.store(folder.Document, "deploy", samples[folder.Document].newer, nil)
	voter.store(fleet.RoleType, "deployer", samples[fleet.RoleType].content, nil)

	role := &folder.Item{Type: fleet.RoleType, Name: "deployer", Content: []byte(`{"Rules":[{"Operations":["SendCommand"],"Documents":[{"Name":"deploy"}]}]}`)}
	plan, err := Compare(t.Context(), client.InProcess(voter), "", []*folder.Item{role}, Scope{on: true}, false)
	testcheck.NoError(t, err)

	wantNames(t, "skipped", plan.Skipped, "deployer")
	if len(plan.Changes) > 0 {
		t.Errorf("got the changes %v, want none", plan.Changes)
	}
}

// The folder's window has moved to a new document, but the stored one still runs the old document.
func TestApplyKeepsWhatSkippedWorkMayUse(t *testing.T) {
	samples := typeSamples()
	window := samples[fleet.WindowType].withDefaults(fleet.WindowType)
	document := samples[folder.Document].content
	grant := samples[fleet.GrantType].content

	voter := new(newerVoter)
	voter.store(fleet.WindowType, "nightly", window.newer, nil)
	voter.store(folder.Document, "old", document, nil)
	voter.store(fleet.GrantType, "/kept", grant, nil)
	voter.store(fleet.GrantType, "/revoked", grant, nil)

	items := []*folder.Item{
		{Type: fleet.WindowType, Name: "nightly", Content: []byte(window.newer)},
		{Type: folder.Document, Name: "new", Content: []byte(document)},
		{Type: fleet.GrantType, Name: "/kept", Content: []byte(grant)},
	}
	plan, err := Compare(t.Context(), client.InProcess(voter), "", items, Scope{on: true}, false)
	testcheck.NoError(t, err)

	got := operator.Map(plan.Changes, func(c Change) string { return c.Change + " " + c.Name })
	if want := []string{"create new", "remove /revoked"}; !slices.Equal(got, want) {
		t.Errorf("changes: got %q, want %q", got, want)
	}

	const warning = "not pruning document old, which the skipped window nightly may use"
	if !slices.ContainsFunc(plan.Warnings(), func(w fleet.Warning) bool { return w.Message == warning }) {
		t.Errorf("warnings: got %v, want %q", plan.Warnings(), warning)
	}
}

func TestDraftKeepsNewerObject(t *testing.T) {
	sample := typeSamples()[fleet.RoleType].withDefaults(fleet.RoleType)
	voter := new(newerVoter)
	voter.store(fleet.RoleType, "web", sample.newer, nil)
	api := client.InProcess(voter)

	_, err := OpenDraft(t.Context(), api, fleet.RoleType, "web")
	wantNewerObject(t, "open", err, "web")

	draft := &Draft{Type: fleet.RoleType, Name: "web", Version: 1, Text: sample.content}
	_, err = draft.Save(t.Context(), api)
	wantNewerObject(t, "save", err, "web")
}

func TestSavedTargetWithNewerFields(t *testing.T) {
	const newer = `{"Name":"newer","Targets":[{"Key":"tag:env","Values":["prod"],"Negate":true}]}`
	voter := &newerVoter{responses: map[string]string{
		"DescribeTargets": fmt.Sprintf(`{"Targets":[{"Name":"known","NodeSet":"web1"},%s]}`, newer),
	}}
	api := client.InProcess(voter)

	checkListing(t, api, typeSample{
		names: [2]string{"known", "newer"},
		list:  func(ctx context.Context, api *client.Client) (any, error) { return targets.ListSaved(ctx, api) },
	})

	voter.responses["DescribeTargets"] = fmt.Sprintf(`{"Targets":[%s]}`, newer)
	_, err := targets.FindSaved(t.Context(), api, "newer")
	wantNewerObject(t, "show", err, "newer")

	_, err = targets.Save(t.Context(), api, "newer", "", nil, []fleet.LabelFilter{{Key: "env"}})
	wantNewerObject(t, "put", err, "newer")
}

func TestOperatorWithNewerFields(t *testing.T) {
	api := client.InProcess(&newerVoter{responses: map[string]string{
		"DescribeOperators": `{"Operators":[{"Name":"known","May":["Read"]},{"Name":"newer","May":["Read"],"OnlyFrom":"10.0.0.0/8"}]}`,
	}})

	ctx, omissions := operator.WithOmissions(t.Context())
	all, err := access.ListOperators(ctx, api)
	testcheck.NoError(t, err)
	wantNames(t, "named by the list", omissions.All(), "newer")
	if len(all.Operators) != 2 {
		t.Errorf("list: got %v, want both operators", all.Operators)
	}

	_, _, err = access.Update(t.Context(), api, fleet.PutOperatorRequest{Name: "newer", Roles: []string{"viewer"}}, false)
	wantNewerObject(t, "update", err, "newer")
}

func TestBackupScheduleWithNewerFields(t *testing.T) {
	api := client.InProcess(&newerVoter{responses: map[string]string{
		"DescribeBackupSchedules": `{"Schedules":[{"Name":"known","Voters":[{"NewerStatus":1}]},{"Name":"newer","Future":true}]}`,
	}})

	ctx, omissions := operator.WithOmissions(t.Context())
	all, err := backups.Schedules(ctx, api)
	testcheck.NoError(t, err)
	wantNames(t, "named by the list", omissions.All(), "newer")
	if len(all) != 2 {
		t.Errorf("list: got %v, want both schedules", all)
	}

	_, err = backups.PutSchedule(t.Context(), api, "newer", nil, "robot")
	wantNewerObject(t, "new owner", err, "newer")
	_, err = backups.PutSchedule(t.Context(), api, "newer", &fleet.ScheduleBackupRequest{Directory: "/backup"}, "robot")
	wantNewerObject(t, "new settings", err, "newer")
}

func TestImportKeepsNewerFile(t *testing.T) {
	const steps = `"mainSteps":[{"action":"aws:runShellScript","name":"a","inputs":{"runCommand":["true"]}}]`
	dir := t.TempDir()
	planOver := func(existing string) error {
		testcheck.NoError(t, os.WriteFile(filepath.Join(dir, "deploy.json"), []byte(existing), 0o600))
		im := new(folder.Import)
		im.File("deploy.json", []byte(`{"schemaVersion":"2.2","description":"imported",`+steps+`}`))
		_, err := PlanImport(im, dir)
		return err
	}

	testcheck.NoError(t, planOver(`{"schemaVersion":"2.2",`+steps+`}`))
	wantNewerObject(t, "import", planOver(`{"schemaVersion":"9.9",`+steps+`}`), "deploy.json")
}
