package resource

import (
	"os"
	"strings"
	"testing"

	"fleet/node/lib/hosttemplate"
)

func TestTemplates(t *testing.T) {
	r := newSiteRig(t, `printf '{{ .Name }} {{ Text }} {{ssm-secure:/key}}' >src/t`)
	r.parameters = map[string][]string{"Text": {`"}}{{ .Name }}`}}
	r.succeeds("file path: @/t, source: src/t, template: true", "file path: @/plain, source: src/t", `file path: @/p, content: '{{ param "/key" }}', template: true`)
	r.want("etc/t", "-rw------- 0:0 web1 \"}}{{ .Name }} hunter2\nswordfish\n")
	r.want("etc/plain", "-rw-r--r-- 0:0 {{ .Name }} {{ Text }} {{ssm-secure:/key}}")
	r.want("etc/p", "-rw------- 0:0 hunter2\nswordfish\n")
	r.fails("imitates", `file path: @/t, content: '{{ "{{fleet-" }}secret:/key:1}}', template: true`)
	r.fails("only be inserted", `file path: @/t, content: '{{ param "/key" | upper }}', template: true`)
	r.fails("was not stored", "file path: @/t, source: src/missing")
	r.fails("only one", "file path: @/t, source: src/t, content: x")
	r.fails("use the action fleet:tree", "file path: @/t, source: src")
}

// A host that calls itself "all" gets no access from an allow list. The others keep theirs.
func TestKeywordAddressIsReported(t *testing.T) {
	r := newSiteRig(t, "")
	r.groups = []hosttemplate.Group{{
		Selector: hosttemplate.Selector{"app"},
		Members:  []hosttemplate.Member{{Name: "app1", Address: "10.0.0.1"}, {Name: "app2", Address: "all"}},
	}}

	got := r.succeeds(`file path: @/f, template: true, content: '{{ range hosts "app" }}allow {{ .Address }};{{ end }}'`)

	r.want("etc/f", "-rw-r--r-- 0:0 allow 10.0.0.1;allow 192.0.2.0;")
	if want := "warning: app2 is listed as 192.0.2.0"; !strings.Contains(got.stderr, want) {
		t.Errorf("the step printed %q, want %q", got.stderr, want)
	}
}

// The template uses the secret, so its placeholder alone is no evidence of an imitation.
func TestPlainValuesCannotMoveSecrets(t *testing.T) {
	r := newSiteRig(t, "true")
	r.plainParameters = map[string]string{
		"/whole": "{{fleet-secret:/key:1}}", "/upper": "{{FLEET-SECRET:/KEY:1}}", "/left": "{{fleet-sec", "/right": "ret:/key:1}}",
	}
	for _, banner := range []string{`{{ param "/whole" }}`, `{{ param "/upper" | lower }}`, `{{ param "/left" }}{{ param "/right" }}`} {
		r.fails("imitates", `file path: @/t, content: 'key {{ param "/key" }} banner `+banner+`', template: true`)
	}
}

func TestDiffs(t *testing.T) {
	for _, c := range []struct{ before, step, want string }{
		{"printf 'a\nb\n' >etc/f", `file content: "a\nc\n"`, " a\n-b\n+c\n"},
		{"printf 'a\nhunter\n' >etc/f; chmod 640 etc/f", `file content: "a\nc\n"`, " a\n-(hidden)\n+c\n"},
		{"echo hunter >etc/f; chmod 750 etc", `line line: c`, " (hidden)\n+c\n"},
		{"printf 'port 81\nhunter\n' >etc/f; chmod 640 etc/f", `file content: "port 80\n"`, "-port 81\n-(hidden)\n+port 80\n"},
		{"echo db_passwd=hunter >etc/f", `line line: c`, " db_passwd=(hidden)\n+c\n"},
		{
			"printf 'bindpw hunter\nstats auth admin:hunter\nREDIS_AUTH=hunter\n' >etc/f", `file content: "x\n"`,
			"-bindpw (hidden)\n-(hidden)\n-REDIS_AUTH=(hidden)\n+x\n",
		},
		{"echo k=hunter1 >etc/f", `file content: "k={{ssm-secure:/key}}z\n"`, "-k=(hidden)\n+k=(secret /key)\n+(secret /key)\n+z\n"},
		{"printf 'a\r\n' >etc/f", `block block: "{{ssm-secure:/key}}", marker: '{mark}', mode: '644'`, " (hidden)\n+BEGIN\r\n+(secret /key)\n+END\r\n"},
		{"printf 'a\n-----BEGIN EC PRIVATE KEY-----\nhunter\n-----END EC PRIVATE KEY-----\n' >etc/f", `file content: "b\n"`, "-a\n-(hidden)\n+b\n"},
		{"", `file content: "a\n-----BEGIN EC PRIVATE KEY-----\nhunter\n-----END EC PRIVATE KEY-----\nb\n"`, "+a\n+(hidden)\n+b\n"},
		{"echo a >etc/f", `file content: b, diff: false`, ""},
	} {
		got := newSiteRig(t, c.before).succeeds(c.step + ", path: @/f")
		if _, diff, _ := strings.Cut(got.stderr, " @@\n"); diff != c.want {
			t.Errorf("%s: got %q, want %q", c.step, got.stderr, c.want)
		}
	}
	r := newSiteRig(t, "") // apply detects a secret that the second version reveals
	r.succeeds("file path: @/f, mode: '644', content: '{{ssm-secure:/key}}'")
	r.succeeds("file path: @/f, content: gone")
}

// The host no longer knows the value that the file has, and it is too short to be masked.
func TestDriftHidesOnlyTheSecret(t *testing.T) {
	const step = `file path: @/f, content: "port = 80\ndsn = app:{{ssm-secure:/db}}@db1\nmode = a\n"`
	for _, c := range []struct{ edit, want string }{
		{"", " port = 80\n-dsn = (hidden)\n+dsn = app:(secret /db)@db1\n mode = a\n"},
		{"s/80/81/; s/db1/db2/", "-port = 81\n-dsn = (hidden)\n+port = 80\n+dsn = app:(secret /db)@db1\n mode = a\n"},
		{"s/dsn/url/", " port = 80\n-(hidden)\n+dsn = app:(secret /db)@db1\n mode = a\n"},
		{"$a debug = on", " port = 80\n-dsn = (hidden)\n+dsn = app:(secret /db)@db1\n mode = a\n-debug = on\n"},
		{"$a copy = Qx7", " port = 80\n-dsn = (hidden)\n+dsn = app:(secret /db)@db1\n mode = a\n-(hidden)\n"},
		{"$a # dsn = app:Zz9@db1", " port = 80\n-dsn = (hidden)\n+dsn = app:(secret /db)@db1\n mode = a\n-# dsn = (hidden)\n"},
	} {
		r := newSiteRig(t, "")
		r.secrets["/db"] = "Qx7"
		r.succeeds(step)
		r.sh("sed -i '" + c.edit + "' etc/f")
		r.secrets["/db"] = "rotated-value"

		got := r.succeeds(step)

		if _, diff, _ := strings.Cut(got.stderr, " @@\n"); diff != c.want {
			t.Errorf("after %q: got %q, want %q", c.edit, diff, c.want)
		}
	}
}

func TestFailedValidationHidesOnlyTheSecret(t *testing.T) {
	r := newSiteRig(t, "")
	r.secrets["/db"] = "Qx7"
	r.fails("code 1: unknown directive: listn ***",
		`file path: @/f, content: 'listn {{ssm-secure:/db}}', validate: 'echo unknown directive: $(cat %s); false'`)
}

func TestEdits(t *testing.T) {
	const block = "block marker: '{mark}', "
	for _, c := range []struct{ before, step, want string }{
		{"a", "line line: b", "a\nb\n"},
		{"a\nb", "line line: b", "a\nb"},
		{"\ufeffk=1\r\nz\r\n", "line line: k=2, regexp: '^k=.$'", "\ufeffk=2\r\nz\r\n"},
		{"k=1\nk=2\n", "line line: k=3, regexp: ^k=", "k=1\nk=3\n"},
		{"on\non\non\n", "line line: 'off', regexp: ^on", "off\noff\noff\n"},
		{"a\nb\na\nc\n", "line line: $1, insertAfter: a", "a\nb\na\n$1\nc\n"},
		{"a\nb\n", "line line: x, insertBefore: b", "a\nx\nb\n"},
		{"a\n", "line line: x, insertBefore: BOF", "x\na\n"},
		{"a\nab\na", "line line: a, state: absent", "ab\n"},
		{"a\n", "line regexp: a, state: absent", ""},
		{"a", block + "block: x", "a\nBEGIN\nx\nEND\n"},
		{"a\nBEGIN\nold\nEND\nz", block + `block: "x\n\ny\n"`, "a\nBEGIN\nx\n\ny\nEND\nz"},
		{"a\nBEGIN\nold\nEND\nz", block + "state: absent", "a\nz"},
		{"a", block + "state: absent", "a"},
	} {
		r := newSiteRig(t, "touch etc/f")
		r.must(os.WriteFile(r.path("etc/f"), []byte(c.before), 0))
		r.succeeds(c.step + ", path: @/f")
		r.want("etc/f", "-rw-r--r-- 0:0 "+c.want)
	}
	r := newSiteRig(t, "printf 'BEGIN\nmine\n' >etc/f; ln -s f etc/l")
	r.fails("repair the markers", block+"path: @/f, block: x")
	r.fails("every user can read", "block path: @/f, block: '{{ssm-secure:/key}}'")
	r.fails("does not exist", "line path: @/new, line: x")
	r.fails("line is required", "line path: @/f, regexp: x")
	r.fails("input regexp", "line path: @/f, line: x, regexp: '('")
	r.succeeds("line path: @/new, line: x, create: true", "line path: @/none/f, line: x, state: absent")
	r.want("etc/new", "-rw-r--r-- 0:0 x\n")
	r.succeeds("line path: @/l, line: x")
	r.want("etc/f", "-rw-r--r-- 0:0 BEGIN\nmine\nx\n")
}

func TestTree(t *testing.T) {
	r := newSiteRig(t, `mkdir -p src/d src/empty outside etc/f/sub etc/logs; printf '{{ .Name }}' >src/d/t; printf '{{\0' >src/.bin; printf x >src/f; chmod 700 src/f
touch outside/t etc/f/sub/x etc/extra etc/logs/a.log etc/logs/b; ln -s ../outside etc/d; ln -s ../outside etc/l`)
	const tree = "tree path: @, source: src/, template: true, reload: app"
	r.fails("is a symbolic link, not a directory", tree)
	r.succeeds(tree+", purge: true, keep: 'none, *.log'", "file path: @/other")
	for name, want := range map[string]string{
		"etc/d/t": "-rw-r--r-- 0:0 web1", "etc/.bin": "-rw-r--r-- 0:0 {{\x00", "etc/f": "-rwxr-xr-x 0:0 x", "etc/empty": "drwxr-xr-x 0:0 ",
		"etc/extra": "absent", "etc/l": "absent", "etc/logs/b": "absent", "etc/logs/a.log": "-rw-r--r-- 0:0 ", "outside/t": "-rw-r--r-- 0:0 ",
	} {
		r.want(name, want)
	}
	r.sh("touch etc/upload etc/x")
	r.calls()
	r.succeeds(tree + ", purge: true, keep: '[!x]*'")
	r.want("etc/upload", "-rw-r--r-- 0:0 ")
	r.want("etc/x", "absent")
	r.fails("was not stored", "tree path: @, source: scr, purge: true")
	r.fails("overlaps fleet's data", "tree source: src, purge: true, path: "+r.data)
	r.fails("system directory", "tree path: /etc, source: src, purge: true, check: true")
	r.sh("mkdir -p etc/systemd/system; touch etc/systemd/system/fleet.service")
	r.fails("fleet or sshd needs", tree+", purge: true")
	r.sh("cd etc; seq 1001 | xargs touch")
	r.fails("more than 1000", tree+", purge: true")
}

func TestTreesShareADirectory(t *testing.T) {
	r := newSiteRig(t, "mkdir -p one/sub one/empty two/sub etc/sub; touch one/a one/sub/b two/c two/sub/d etc/sub/extra")
	r.succeeds("tree path: @, source: one", "tree path: @, source: two, purge: true")
	for _, name := range []string{"a", "sub/b", "c", "sub/d"} {
		r.want("etc/"+name, "-rw-r--r-- 0:0 ")
	}
	r.want("etc/empty", "drwxr-xr-x 0:0 ")
	r.want("etc/sub/extra", "absent")
}
