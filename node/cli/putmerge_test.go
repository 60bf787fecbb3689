package cli

import (
	"encoding/json"
	"encoding/pem"
	"net/http/httptest"
	"os"
	"path/filepath"
	"slices"
	"strings"
	"testing"

	"filippo.io/age"
	"github.com/urfave/cli/v2"

	"fleet/node/api/client"
	"fleet/node/cli/cmdenv"
	"fleet/node/fleet"
	"fleet/node/lib/testcheck"
	"fleet/node/operator/access"
	"fleet/node/operator/backups"
	"fleet/node/operator/definitions"
	"fleet/node/operator/targets"
	"fleet/node/operator/windows"
)

// A putCase is an object with as many settings as fit together.
type putCase struct {
	noun, typ, name string

	// settings are separated by spaces. Each is FLAG=VALUE|OTHER, or FLAG=VALUE if no other value fits, or FLAG
	// for a switch that can be turned off.
	settings string
	fixed    string // flags that every put has
}

const windowSchedule = "schedule=cron(0~2~?~*~SUN~*)|cron(0~3~?~*~SUN~*) timezone=Europe/Berlin|Asia/Tokyo offset=1|2 description=a|b "

// putCases use ~ for a space, and $NAME for the values of putFixtures.
var putCases = []putCase{
	{"role", fleet.RoleType, "ops", "may=SendCommand|SendCommand,CancelCommand label=env=test|env=dev,qa voters account=app|web " +
		"document=Fleet-Service|Fleet-User add-path=/app max-duration=2h|3h kill-at-expiry description=a|b", ""},
	{"role", fleet.RoleType, "restart", "may=SendCommand document=Fleet-Service parameter=Name=nginx|Name=php " +
		"approver=dev|role:viewer approvals=1", ""},
	{"role", fleet.RoleType, "people", "may=StartSession account=+personal group=adm|staff", ""},
	{"role", fleet.RoleType, "tunnel", "may=StartSession tunnel=localhost:1|localhost:2", ""},
	{"role", fleet.RoleType, "author", "may=DefineDocument,GetSecrets prefix=web-|db- path=/web|/db", ""},

	{"window", fleet.WindowType, "patch", windowSchedule + "duration=3h|4h cutoff=1h|2h start-date=2097-01-01|2097-02-01 " +
		"end-date=2098-01-01|2098-02-01 label=env=a|env=b exclude=node01|node02 patch=true baseline=one|two reboot=never|if-needed " +
		"only=curl|bash allow-remove=a|b before=$ONE|$TWO after=$ONE|$TWO health=$ONE|$TWO watch=1m|2m timeout=2h|3h " +
		"concurrency=2|3 max-errors=4|5 canary=2|3 deliver-within=5m|6m stop-on-failure snapshot=none", ""},
	{"window", fleet.WindowType, "like", "duration=1h node=node01,node02 patch=true like=node01|node02 via=node01|node02", ""},
	{"window", fleet.WindowType, "scan", "duration=1h node=node01|node02 scan=true script=$ONE|$TWO shell=bash|sh env=A=1|B=2 " +
		"workdir=/a|/b user=app|web timeout=2h|3h", ""},
	{"window", fleet.WindowType, "document", "duration=1h target=some document=Fleet-Service param=Name=a|Name=b follow-documents", ""},
	{"window", fleet.WindowType, "runbook", "duration=1h all=true runbook=each each=Host|Other concurrency=2|3 max-errors=1|2", ""},

	{"state", fleet.AssociationType, "script", windowSchedule + "only-at-schedule skip-during-freeze severity=high|low " +
		"label=env=a|env=b exclude=node01|node02 script=$ONE|$TWO shell=bash|sh env=A=1|B=2 workdir=/a|/b timeout=2h|3h " +
		"canary=0|2 concurrency=2|3 max-errors=4|5 before=$ONE|$TWO after=$ONE|$TWO health=$ONE|$TWO", "--paused"},
	{"state", fleet.AssociationType, "document", "node=node01,node02 document=Fleet-Service param=Name=a|Name=b check " +
		"follow-documents canary=node01|node02", "--paused"},
	{"state", fleet.AssociationType, "scan", "all=true patch-scan=true baseline=one|two mode=ssm", "--paused"},
	{"state", fleet.AssociationType, "user", "target=some script=$ONE user=app|web", "--paused"},
	{"state", fleet.AssociationType, "runbook", "all=true runbook=each each=Host|Other", "--paused"},

	{"notify", fleet.NotificationType, "hook", "on=window-upcoming|window-upcoming,host lead=2h|3h description=a|b " +
		`pattern={"source":["a"]}|{"source":["b"]} webhook=https://127.0.0.1:1/a|https://127.0.0.1:1/b signing-key=/a|/b ` +
		"authorization=/a|/b ca=$CERT proxy=none|http://127.0.0.1:1", ""},
	{"notify", fleet.NotificationType, "mail", "on=approval mail-to=a@example.com|b@example.com mail-from=a@example.com|b@example.com " +
		"smtp=smtp://127.0.0.1:1|smtp://127.0.0.1:2 smtp-user=a|b smtp-password=/a|/b", ""},
	{"notify", fleet.NotificationType, "log", "on=approval syslog=tls://127.0.0.1:1|tls://127.0.0.1:2 " +
		"syslog-framing=newline|octet-counting client-cert=$CERT client-key=/a|/b", ""},
	{"notify", fleet.NotificationType, "s3", "on=approval s3=s3://logs/a|s3://logs/b s3-endpoint=http://127.0.0.1:1|http://127.0.0.1:2 " +
		"s3-region=a|b s3-access-key=A|B s3-secret-key=/a|/b s3-output s3-recordings s3-inventory", ""},
	{"notify", fleet.NotificationType, "slack", "on=approval slack=/url", ""},
	{"notify", fleet.NotificationType, "teams", "on=approval teams=/url", ""},

	{"sso", fleet.ProviderType, "oidc", "issuer=https://127.0.0.1:1|https://127.0.0.1:2 client-id=a|b client-secret=/a|/b scope=a|b " +
		"user-claim=a|b groups-claim=a|b redirect-url=http://localhost:1/a|http://localhost:1/b proxy=http://127.0.0.1:1 " +
		"group=web=viewer|web=patcher ca=$CERT lifetime=2h|3h description=a|b", ""},
	{"sso", fleet.ProviderType, "ldap", "ldap=127.0.0.1:1|127.0.0.1:2 domain=a.example|b.example base-dn=DC=a|DC=b bind-dn=CN=a|CN=b " +
		"bind-password=/a|/b user-attribute=a|b user-filter=(a=b)|(a=c) group-base-dn=DC=c|DC=d console=dev " +
		"console-url=https://127.0.0.1:1|https://127.0.0.1:2 console-ca=$CERT", ""},

	{"backup schedule", "", "nightly", "schedule=cron(0~2~?~*~SUN~*)|cron(0~3~?~*~SUN~*) timezone=Europe/Berlin|Asia/Tokyo " +
		"directory=/nowhere/a|/nowhere/b keep=60|61 recipient=$AGE1|$AGE2 with-keys with-audit with-files", ""},
	{"target", "", "front", "node=node01|node02 label=env=a|env=b description=a|b", ""},
	{"session recording", fleet.RecordingPolicyType, "prod", "label=env=c|env=d auditor=$AGE1|$AGE2 syslog", ""},
	{"freeze", fleet.FreezeType, "launch", "from=2097-01-01|2097-01-02 until=2097-02-01|2097-02-02 window=a|b description=a|b", ""},
	{"param grant", fleet.GrantType, "/a", "user=app|web", "--label=env=a"},
	{"hardening exception", fleet.HardeningExceptionType, "rule", "reason=a|b until=$SOON|$LATER label=env=a|env=b profile=a|b", ""},
	{"hardening group", fleet.HardeningGroupType, "web", "label=env=a|env=b content=$SCAP profile=relaxed tailoring=$TAILORING", ""},
}

// notSettings are the flags that putCases need not have. They are other spellings of a setting, or stand for no field.
var notSettings = strings.Fields(`merge replace file owner paused strict detach quiet yes args all name from refresh no-approvers
	param-file param-from pattern-file recipients-file new-key calendar horizon timezone`)

// TestPutNeverDropsSettings tries each setting of each kind of object in three ways. To repeat the put changes
// nothing. Neither does omitting the setting. With --merge, the setting alone has the effect of the whole line.
func TestPutNeverDropsSettings(t *testing.T) {
	testcheck.Long(t)
	w, f := startFleet(t, 2, 1)
	api, err := client.Open(t.Context(), f.Credential(), client.Options{})
	testcheck.NoError(t, err)
	defer api.Close()
	expand := putFixtures(t, w)

	for _, c := range putCases {
		put := func(settings ...string) int {
			args := slices.Concat(strings.Fields(c.noun), []string{"put", c.name}, strings.Fields(c.fixed))
			for _, setting := range settings {
				args = append(args, "--"+expand.Replace(setting))
			}
			return w.run(t, args...)
		}
		mustPut := func(settings ...string) string {
			if put(settings...) != 0 {
				t.Errorf("%s put %s %q: %s", c.noun, c.name, settings, w.stderr.String())
			}
			return c.stored(t, api)
		}

		values, others := c.values()
		original := mustPut(values...)
		if repeated := mustPut(values...); repeated != original {
			t.Errorf("%s %s: a repeated put has stored\n%s\ninstead of\n%s", c.noun, c.name, repeated, original)
		}

		for i, other := range others {
			put(slices.Delete(slices.Clone(values), i, i+1)...)
			if got := c.stored(t, api); got != original {
				t.Errorf("%s %s: omitting %s has stored\n%s\ninstead of\n%s", c.noun, c.name, values[i], got, original)
			}
			if other == "" {
				continue
			}

			merged := mustPut(other, "merge")
			whole := mustPut(append(slices.Replace(slices.Clone(values), i, i+1, other), "replace")...)
			if merged != whole || merged == original {
				t.Errorf("%s %s: merging %s has stored\n%s\nwant\n%s", c.noun, c.name, other, merged, whole)
			}
			mustPut(append(slices.Clone(values), "replace")...)
		}
	}
}

// A merge must not undo a change that someone has made since it read the definition.
func TestPutChecksTheVersion(t *testing.T) {
	w, f := startFleet(t, 1, 1)
	api, err := client.Open(t.Context(), f.Credential(), client.Options{})
	testcheck.NoError(t, err)
	defer api.Close()

	w.succeeds(t, "window", "put", "w", "--duration", "1h", "--all", "--", "true")
	w.succeeds(t, "role", "put", "r", "--may", "SendCommand")
	readWindow, err := windows.Content(t.Context(), api, "w")
	testcheck.NoError(t, err)
	readRole, err := access.StoredRole(t.Context(), api, "r")
	testcheck.NoError(t, err)
	w.succeeds(t, "window", "put", "w", "--duration", "2h", "--merge")
	w.succeeds(t, "role", "put", "r", "--label", "env=test", "--merge")

	_, windowErr := windows.Put(definitions.Expect(t.Context(), fleet.WindowType, "w", 1), api, "w", readWindow, "", w.Now())
	_, roleErr := access.PutRole(definitions.Expect(t.Context(), fleet.RoleType, "r", 1), api, "r", readRole)
	if fleet.KindOf(windowErr) != fleet.Conflict || fleet.KindOf(roleErr) != fleet.Conflict {
		t.Errorf("got %v and %v, want two conflicts", windowErr, roleErr)
	}
}

// values returns each setting as FLAG=VALUE, and then with its other value, or "".
func (c putCase) values() (values, others []string) {
	for setting := range strings.FieldsSeq(c.settings) {
		if !strings.Contains(setting, "=") {
			setting += "=true|false"
		}
		flag, _, _ := strings.Cut(setting, "=")
		value, other, hasOther := strings.Cut(setting, "|")
		if hasOther {
			other = flag + "=" + other
		}
		values, others = append(values, value), append(others, other)
	}
	return values, others
}

// stored returns the object as the voters have it.
func (c putCase) stored(t *testing.T, api *client.Client) string {
	var content []byte
	var err error
	switch c.noun {
	case "backup schedule":
		schedule, findErr := backups.StoredSettings(t.Context(), api, fleet.ScheduleName(c.name))
		testcheck.NoError(t, findErr)
		content, err = json.Marshal(schedule)
	case "target":
		saved, findErr := targets.FindSaved(t.Context(), api, c.name)
		testcheck.NoError(t, findErr)
		content, err = json.Marshal([]any{saved.Description, saved.NodeSet, saved.Targets})
	default:
		content, err = definitions.NewestContent(t.Context(), api, c.typ, c.name)
	}
	testcheck.NoError(t, err)
	return string(content)
}

// putFixtures creates what putCases refer to, and returns the replacer for their variables.
func putFixtures(t *testing.T, w *world) *strings.Replacer {
	dir := t.TempDir()
	write := func(name, content string) string {
		path := filepath.Join(dir, name)
		testcheck.NoError(t, os.WriteFile(path, []byte(content), 0o600))
		return path
	}
	recipient := func() string {
		key, err := age.GenerateX25519Identity()
		testcheck.NoError(t, err)
		return key.Recipient().String()
	}
	server := httptest.NewTLSServer(nil)
	defer server.Close()

	const baseline = `{"OperatingSystem": "DEBIAN", "ApprovedPatches": ["curl"]}`
	const runbook = `schemaVersion: "0.3"
parameters: {Host: {type: String, default: a}, Other: {type: String, default: b}}
mainSteps: [{name: nap, action: "aws:sleep", inputs: {Duration: PT1S}}]`
	for _, args := range [][]string{
		{"baseline", "put", write("one.json", baseline), write("two.json", baseline)},
		{"runbook", "put", write("each.yaml", runbook)},
		{"node", "label", "node01,node02", "env=a"},
		{"target", "put", "some", "--label", "env=a"},
		{"param", "put", "/a", "--secret", "--file", write("a", "the first secret")},
		{"param", "put", "/b", "--secret", "--file", write("b", "the second secret")},
		{"param", "put", "/url", "--secret", "--file", write("url", "https://127.0.0.1:1/hook")},
	} {
		w.check(t, 0, ``, ``, args...)
	}

	scap, err := filepath.Abs("../spec/scap/testdata/ds.xml")
	testcheck.NoError(t, err)
	return strings.NewReplacer("~", " ",
		"$ONE", write("one.sh", "echo 1"), "$TWO", write("two.sh", "echo 2"),
		"$CERT", write("ca.pem", string(pem.EncodeToMemory(&pem.Block{Type: "CERTIFICATE", Bytes: server.Certificate().Raw}))),
		"$AGE1", recipient(), "$AGE2", recipient(),
		"$SOON", w.Now().AddDate(0, 1, 0).Format("2006-01-02"), "$LATER", w.Now().AddDate(0, 2, 0).Format("2006-01-02"),
		"$SCAP", scap, "$TAILORING", filepath.Join(filepath.Dir(scap), "tailoring.xml"))
}

// A new flag of a put command needs a place in putCases.
func TestPutCasesHaveAllFlags(t *testing.T) {
	tried := map[string]bool{}
	for _, c := range putCases {
		for setting := range strings.FieldsSeq(c.settings + " " + c.fixed) {
			flag, _, _ := strings.Cut(strings.TrimPrefix(setting, "--"), "=")
			tried[c.noun+" put --"+flag] = true
		}
	}
	common := cmdenv.Flags(cmdenv.ClientFlags(), cmdenv.OutputFlag(), cmdenv.TimeoutFlag())

	leaves(commandTree(newWorld(t).Env), nil, func(path []*cli.Command) {
		flags := path[len(path)-1].Flags
		has := func(flags []cli.Flag, name string) bool {
			return slices.ContainsFunc(flags, func(f cli.Flag) bool { return f.Names()[0] == name })
		}
		if !has(flags, "merge") {
			return
		}

		for _, flag := range flags {
			name := flag.Names()[0]
			key := strings.Join(cmdenv.Names(path), " ") + " --" + name
			if !tried[key] && !has(common, name) && !slices.Contains(notSettings, name) && name != "dry-run" {
				t.Errorf("putCases lack %s", key)
			}
		}
	})
}
