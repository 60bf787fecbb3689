package resource

import (
	"bytes"
	"context"
	"fmt"
	"os"
	"path/filepath"
	"slices"
	"strings"
	"testing"

	"golang.org/x/sys/unix"

	"fleet/node/command/runcmd"
	"fleet/node/document"
	"fleet/node/feature/resource/files"
	"fleet/node/fleet"
	"fleet/node/lib/hosttemplate"
	"fleet/node/peer/rpc"
	"fleet/node/spec/folder"
	"fleet/node/spec/paramstore"
	"fleet/node/system/process"
)

// siteRig runs whole documents. Its service reads the directory etc, and rejects the word bad.
type siteRig struct {
	fileRig
	parameters      map[string][]string
	plainParameters map[string]string // stored, by name
	groups          []hosttemplate.Group
}

func newSiteRig(t *testing.T, before string) *siteRig {
	r := &siteRig{fileRig: newFileRig(t)}
	r.system.waits.Reload = 0
	r.system.waits.Health = 0
	r.programs(map[string]string{"systemctl": `PATH=/usr/bin:/bin
case "$*" in
show*ngnix*) printf 'Id=ngnix.service\nLoadState=not-found\nActiveState=inactive\n' ;;
show*job*) printf 'Id=job.service\nLoadState=loaded\nActiveState=inactive\nType=oneshot\n' ;;
show*) printf 'Id=app.service\nLoadState=loaded\nActiveState=%s\n' $(cat ` + r.File("state") + ` || echo active) ;;
*restart*) echo "$*" | grep -Eo '[a-z-]*restart' >>` + r.File("calls") + `; ! grep -rqs bad ` + r.path("etc") + ` ;;
esac`})
	r.sh("chmod 755 . ..; mkdir etc src; " + before)
	r.secrets["/key"] = "hunter2\nswordfish\n"
	return r
}

// calls returns the reloads and restarts since the last call.
func (r *siteRig) calls() string {
	b, _ := os.ReadFile(r.File("calls"))
	os.Remove(r.File("calls"))
	return strings.ReplaceAll(strings.Join(strings.Fields(string(b)), " "), "-or-restart", "")
}

// apply runs steps of the form "ACTION INPUTS", in which @ stands for the directory etc. The
// outcome is that of the first step that fails.
func (r *siteRig) apply(steps ...string) (got rigResult) {
	r.t.Helper()
	text := "schemaVersion: '2.2'\nparameters: {Check: {type: String, default: 'False'}, Text: {type: String, default: x}, Sites: {type: MapList, default: []}}\nmainSteps:\n"
	for i, s := range steps {
		action, inputs, _ := strings.Cut(strings.ReplaceAll(s, "@", r.path("etc")), " ")
		text += fmt.Sprintf("- {action: 'fleet:%s', name: s%d, inputs: {%s}}\n", action, i, inputs)
	}
	whole, _, err := folder.EmbedSources(r.path("site.yaml"), []byte(text))
	r.must(err)
	d, err := document.Parse(whole)
	r.must(err)
	resolved, _, err := document.ResolveOnHost(d, r.parameters, func(_, name string) ([]byte, error) { return []byte(document.SecretMark(name, 1)), nil })
	r.must(err)
	plugins := r.part().WithValues(files.Values{
		Record: func(context.Context, fleet.CommandID) (*rpc.OwnRecord, error) {
			return &rpc.OwnRecord{Name: "web1"}, nil
		},
		Groups: func(context.Context, fleet.CommandID) ([]hosttemplate.Group, error) { return r.groups, nil },
		Parameter: func(_ context.Context, name, _ string) (*paramstore.Version, error) {
			if value, plain := r.plainParameters[name]; plain {
				return &paramstore.Version{Name: name, Version: 1, Content: value}, nil
			}
			return &paramstore.Version{Name: name, Version: 1, Content: r.secrets[name], Attributes: map[string]string{"Type": "SecureString"}}, nil
		},
	}).Plugins()
	var stdout, stderr bytes.Buffer
	siblings := runcmd.NewSiblings(resolved)
	got.State = fleet.Success
	for _, s := range siblings.Steps {
		task := &runcmd.Task{Step: s, Siblings: siblings, Account: process.Account{Own: true}, Stdout: &stdout, Stderr: &stderr, Env: []string{"PATH=/usr/bin:/bin"}}
		task.WithSecrets(func(_ context.Context, name string, _ uint32) (string, error) { return r.secrets[name], nil })
		if o := plugins[s.Action].Run(r.t.Context(), task); got.State == fleet.Success {
			got.Outcome = o
		}
	}
	short := strings.NewReplacer(r.path("etc"), "@")
	got.stdout, got.stderr = short.Replace(stdout.String()), short.Replace(stderr.String())
	if all := fmt.Sprint(got); strings.Contains(all, "hunter") || strings.Contains(all, "sword") {
		r.t.Errorf("a secret was revealed: %s", all)
	}
	return got
}

// succeeds requires that a check changes nothing, that a run succeeds, and that the next one is unchanged.
func (r *siteRig) succeeds(steps ...string) rigResult {
	r.t.Helper()
	steps[0] += ", check: '{{ Check }}'" // the other steps must follow
	before, parameters := r.tree(), r.parameters
	r.parameters = map[string][]string{"Check": {"True"}}
	if got := r.apply(steps...); got.State != fleet.Success || r.tree() != before || r.calls() != "" {
		r.t.Fatalf("the check failed or changed the host: %+v", got)
	}
	r.parameters = parameters
	got, again := r.apply(steps...), r.apply(steps...)
	if got.State != fleet.Success || strings.Count(again.stdout, "unchanged: ") != len(steps) {
		r.t.Fatalf("%q\nfirst: %+v\nsecond: %+v", steps, got, again)
	}
	return got
}

// fails requires that a run fails, reports no change and leaves none.
func (r *siteRig) fails(reason string, steps ...string) {
	r.t.Helper()
	before := r.tree()
	if got := r.apply(steps...); got.State != fleet.Failed || !strings.Contains(got.Reason, reason) || got.stdout != "" || r.tree() != before {
		r.t.Errorf("%q: got %+v, want %q\nbefore:\n%s\nafter:\n%s", steps, got, reason, before, r.tree())
	}
}

func (r *siteRig) wantCalls(want string) {
	r.t.Helper()
	if got := r.calls(); got != want {
		r.t.Errorf("the service got %q, want %q", got, want)
	}
}

func TestFilesChangeTogether(t *testing.T) {
	r := newSiteRig(t, "echo 1 >etc/a; echo bad >etc/b") // as release 0.3.0 could leave it
	const a, b = "file path: @/a, reload: app, content: ", "file path: @/b, reload: app.service, content: "
	got := r.succeeds(a+"two", "file path: @/d, state: directory", b+"two")
	if !strings.HasSuffix(got.stdout, "@/d: create\nchanged: file @/b: set the content\nchanged: file @/b: reload app\n") {
		t.Error(got.stdout)
	}
	r.wantCalls("reload")
	r.fails("rolled back: reload app", a+"three", b+"bad")
	r.wantCalls("reload reload")

	r.fails("the verify command exited with code 1: bad", a+"three, verify: '! grep -rh bad @'", b+"bad")
	r.fails("step s1 failed", a+"three", b+"x, validate: 'false %s'")
	r.fails("has no input", a+"three", b+"x, notify: app")
	r.fails("no entry for key", a+"three", b+"'{{ .Labels.env }}', template: true")
	r.fails("does not exist", "file path: @/a, content: three, reload: ngnix")
	r.fails("code 1: *** ***", a+"'{{ssm-secure:/key}}', verify: 'echo $(cut -c1-6 @/a); false'")
	r.wantCalls("")

	r.fails("the health command", a+"three, health: 'false'")
	r.fails("rolled back earlier", a+"three, health: 'false'") // a schedule must not repeat the outage
	r.wantCalls("reload reload")
	r.must(os.WriteFile(r.File("state"), []byte("inactive"), 0o600))
	if got := r.apply(a + "three, health: 'false'"); got.State != fleet.Success {
		t.Errorf("the delay also applied to a stopped service: %+v", got)
	}
	r.must(os.Remove(r.File("state")))

	r.succeeds(a+"four", "file path: @/c, restart: app", b+"four")
	r.wantCalls("restart")
	r.succeeds(a+"five", "file path: @/c, restart: app")
	r.wantCalls("reload")
	r.succeeds("file path: @/job, restart: job")
	r.wantCalls("restart")
	r.fails("rolled back", "file path: @/job, content: bad, restart: job")
	r.wantCalls("restart")
}

func TestServiceNamedLater(t *testing.T) {
	r := newSiteRig(t, "")
	r.succeeds("file path: @/a, content: x", "line path: @/b, line: x, create: true")
	r.succeeds("file path: @/b, restart: app") // another step changed that file
	r.wantCalls("")
	r.fails("the health command", "file path: @/a, content: x, reload: app, health: 'false'")
	r.wantCalls("reload")
	for _, c := range [][2]string{{"reload: app", "reload"}, {"restart: app", "restart"}, {"reload: app", ""}, {"reload: other", "reload"}, {"restart: app", ""}} {
		r.succeeds("file path: @/a, content: x, " + c[0])
		r.wantCalls(c[1])
	}
	r.succeeds("file path: @/c, content: x, restart: app", "file path: @/c, mode: '640'")
	r.wantCalls("restart")
}

// apply reports any secret in the output.
func TestSecretsOfOtherStepsAreMasked(t *testing.T) {
	const verify = "file path: @/b, verify: 'head -1 @/key; false'"
	const reference, lookup = "file path: @/key, content: '{{ssm-secure:/key}}'", `file path: @/key, content: '{{ param "/key" }}', template: true`
	r := newSiteRig(t, "")
	for _, steps := range [][]string{{reference, verify}, {lookup, verify}, {verify, reference}} {
		if got := r.apply(steps...); !strings.Contains(got.Reason, "code 1: ***") {
			t.Errorf("%q: %+v", steps, got)
		}
	}
	r.fails("code 1: ***", reference+", mode: '400', verify: 'head -1 @/key | tr a-z A-Z; false'")
	r.fails("/key:***", "file path: @/b, verify: 'grep -H . @/key; false'") // another document wrote it
}

func TestSecretsOfOtherDocumentsAreMasked(t *testing.T) {
	r := newSiteRig(t, "")
	r.secrets["/db"] = "a$b!c(d"
	r.secrets["/api"] = "Tr0ub4dor"
	r.succeeds("file path: @/key, content: '{{ssm-secure:/key}}'")
	r.succeeds("file path: @/conf, content: 'login [{{ssm-secure:/db}}];'")
	r.succeeds("line path: @/conf, line: 'token {{ssm-secure:/api}}'")

	// No output names the file.
	r.fails("code 1: ***", "file path: @/b, verify: 'tail -1 @/key; false'")
	r.fails("code 1: login [***];", "file path: @/b, verify: 'head -1 @/conf; false'")
	r.fails("code 1: token ***", "file path: @/b, verify: 'tail -1 @/conf | tr A-Z a-z; false'")

	// The transaction changes the file, but does not know its secrets.
	r.fails("token ***", "line path: @/conf, line: more, verify: 'grep -H token @/conf; false'")
	r.fails("token ***", "line path: @/conf, line: more, validate: 'grep token %s; false'")

	r.sh("rm etc/key; mkfifo etc/key")
	if got := r.apply("file path: @/b, verify: 'echo Tr0ub; false'"); !strings.Contains(got.Reason, "code 1: Tr0ub") {
		t.Errorf("the output confirms a partial guess: %+v", got)
	}
}

const everyKind = `cd etc; mkdir -m 2750 dir empty; echo 1 >dir/f; echo 2 >f; echo 4 >target; ln -s target link; ln -s f link2; echo 3 >gone; touch -d 2020-06-01 gone
chown -h 71:72 . dir f link target; chmod 4750 f; truncate -s 17M ../../large; echo new >../src/new`

var everyChange = []string{
	"line path: @/f, line: x, mode: '600', reload: app", "block path: @/f, block: y, reload: app",
	"file path: @/link, content: x, reload: app", "file path: @/link2, state: link, target: x, reload: app",
	"file path: @/gone, state: absent, reload: app", "file path: @/empty, state: absent, reload: app",
	"tree path: @/dir, source: src, purge: true, directoryMode: '700', reload: app", "tree path: @/new, source: src, reload: app",
}

func TestRollbackRestoresEverything(t *testing.T) {
	r := newSiteRig(t, everyKind)
	supported := unix.Setxattr(r.path("etc/gone"), "user.note", []byte("kept"), 0) == nil
	large := filepath.Join(r.dir, "../large")
	r.fails("rolled back: reload", slices.Concat(everyChange, []string{"file mode: '600', reload: app, path: " + large, "file path: @/last, content: bad, reload: app"})...)
	if n, err := unix.Getxattr(r.path("etc/gone"), "user.note", nil); supported && n != 4 {
		t.Errorf("the attribute was lost: %v", err)
	}
	if info, err := os.Stat(r.path("etc/gone")); err != nil || info.ModTime().Year() != 2020 {
		t.Errorf("the modification time was lost: %v", err)
	}
	if info, err := os.Stat(large); err != nil || info.Size() != 17<<20 || info.Mode() != 0o644 {
		t.Errorf("the large file: %v, %v", info, err)
	}
}

func TestRollbackAfterCrash(t *testing.T) {
	for _, moment := range []string{"verify", "health"} {
		r := newSiteRig(t, everyKind)
		before := r.tree()
		r.succeeds(slices.Concat(everyChange, []string{fmt.Sprintf("file path: @/last, reload: app, %s: cp %s %s", moment, r.File(guardFile), r.File("crash"))})...)
		r.must(os.Rename(r.File("crash"), r.File(guardFile)))
		r.calls()
		if r.part().guard.Recover(t.Context()); r.tree() != before {
			t.Errorf("%s: got\n%s\nwant\n%s", moment, r.tree(), before)
		}
		r.wantCalls("reload")
	}
}

// If the service rejects the old files too, the version that has them must not be in sync.
func TestFailedRollbackStaysVisible(t *testing.T) {
	r := newSiteRig(t, "printf one >etc/a; echo bad >etc/foreign")
	r.fails("the old files are back, but", "file path: @/a, content: two, reload: app")
	r.fails("reload app", "file path: @/a, content: one, reload: app")
	r.calls()
	r.succeeds("file path: @/a, content: one, reload: app", "file path: @/foreign, state: absent, reload: app")
}

func TestValidationSummary(t *testing.T) {
	r := newSiteRig(t, `printf '%s\n' 'echo "$1:1:5: syntax error"; echo "%ops ALL"; echo "    ^~~"; false' >visudo`)
	r.fails("/etc/a:1:5: syntax error", "file path: @/a, content: x, validate: 'sh @/../visudo %s'")
}
