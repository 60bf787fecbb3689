package runcmd

import (
	"fmt"
	"io"
	"net/http"
	"net/http/httptest"
	"os"
	"os/exec"
	"strings"
	"testing"

	"fleet/node/fleet"
)

func shellIn(t *testing.T, dir, script string) string {
	t.Helper()
	cmd := exec.Command("/bin/sh", "-ec", script)
	cmd.Dir, cmd.Env = dir, []string{"PATH=" + os.Getenv("PATH"), "GIT_CONFIG_NOSYSTEM=1"}
	out, err := cmd.CombinedOutput()
	if err != nil {
		t.Fatalf("%s: %v: %s", script, err, out)
	}
	return string(out)
}

func downloadTo(t *testing.T, kind, info, to string) (fleet.InvocationState, string) {
	t.Helper()
	return sendDocument(t, fmt.Sprintf(`{"schemaVersion":"2.2","mainSteps":[{"action":"aws:downloadContent","name":"a",
		"inputs":{"sourceType":%q,"sourceInfo":%s,"destinationPath":%q}}]}`, kind, info, to), "", nil)
}

func TestGitDownloadKeepsLocalHistory(t *testing.T) {
	t.Parallel()
	repository, _ := newRepository(t)
	info := fmt.Sprintf(`{"repository":%q}`, repository)
	const changed, snapshot = "has changed since", "find . -type f -exec cksum {} + | sort"
	for change, want := range map[string]string{
		"git status; git log":                  "",
		"rm bin/run.sh":                        "",
		"echo edit >bin/run.sh":                "bin/run.sh has local edits",
		"git branch mine":                      changed,
		"git remote add mine /nowhere":         changed,
		"echo new >file; git add file":         changed,
		"rm -rf .git; git init -q":             changed,
		"echo own >own; ln -sf own greet.json": "greet.json is a symbolic link",
	} {
		dir := t.TempDir()
		if state, output := downloadTo(t, "Git", info, dir); state != fleet.Success {
			t.Fatal(output)
		}
		shellIn(t, dir, change)
		before := shellIn(t, dir, snapshot)
		state, output := downloadTo(t, "Git", info, dir)
		if want == "" {
			if status := shellIn(t, dir, "git status -s"); state != fleet.Success || status != "" {
				t.Errorf("%s: got %v, %s, %s", change, state, output, status)
			}
		} else if state != fleet.Failed || !strings.Contains(output, want) || shellIn(t, dir, snapshot) != before {
			t.Errorf("%s: got %v, %s", change, state, output)
		}
	}
}

func TestDownloadKeepsOwnerAndMode(t *testing.T) {
	t.Parallel()
	server := httptest.NewServer(http.HandlerFunc(func(w http.ResponseWriter, _ *http.Request) { io.WriteString(w, "new\n") }))
	t.Cleanup(server.Close)
	dir := t.TempDir()
	const list = "ls -A; stat -c '%a %u %g' private program readonly target"
	before := shellIn(t, dir, `for f in private program readonly target; do echo older >$f; done; ln -s target link
		chmod 600 private; chmod 755 program; chmod 400 readonly; [ "$(id -u)" != 0 ] || chown 65534:65534 private; `+list)
	for _, name := range []string{"private", "program", "readonly", "link"} {
		if state, output := downloadTo(t, "HTTP", fmt.Sprintf(`{"url":%q,"allowInsecureDownload":true}`, server.URL), dir+"/"+name); state != fleet.Success {
			t.Errorf("%s: %s", name, output)
		}
	}
	if got := shellIn(t, dir, list+"; cat private program readonly link target"); got != before+"new\nnew\nnew\nnew\nnew\n" {
		t.Errorf("got %q, had %q", got, before)
	}
}

// A file that changed upstream is not a local edit, even if its commit was rewritten since.
func TestGitDownloadFollowsRewrittenHistory(t *testing.T) {
	t.Parallel()
	repository, _ := newRepository(t)
	info := fmt.Sprintf(`{"repository":%q}`, repository)
	dir := t.TempDir()
	if state, output := downloadTo(t, "Git", info, dir); state != fleet.Success {
		t.Fatal(output)
	}
	shellIn(t, repository, `git branch -D next; echo rewritten >bin/run.sh
		git -c user.name=t -c user.email=t@example.org commit -qa --amend -m rewritten
		git reflog expire --expire=now --all; git gc -q --prune=now`)

	state, output := downloadTo(t, "Git", info, dir)

	if got := shellIn(t, dir, "cat bin/run.sh"); state != fleet.Success || got != "rewritten\n" {
		t.Errorf("got %v, %s and the content %q, want the new commit's", state, output, got)
	}
}

func TestDownloadFollowsOnlySafeLinks(t *testing.T) {
	if os.Geteuid() != 0 {
		t.Skip("requires root")
	}
	t.Parallel()
	repository, _ := newRepository(t)
	const links = "mkdir home target; echo old >target/greet.json; ln -s ../target home/dir; ln -s ../target/greet.json home/file; chown -hR 71 home; "
	for _, c := range []struct{ path, to string }{{"", "home/dir"}, {"greet.json", "home/dir/"}, {"greet.json", "home/file"}} {
		for owner, want := range map[string]string{"0": "old\n", "71": greeting} {
			dir := t.TempDir()
			shellIn(t, dir, links+"chown -R "+owner+" target")

			_, output := downloadTo(t, "Git", fmt.Sprintf(`{"repository":%q,"path":%q}`, repository, c.path), dir+"/"+c.to)

			refused := strings.Contains(output, "another user controls")
			if got := shellIn(t, dir, "cat target/greet.json"); got != want || refused != (owner == "0") {
				t.Errorf("%+v with the owner %s: the target has %.20q, want %.20q; output: %s", c, owner, got, want, output)
			}
		}
	}
}

func TestDownloadExplainsImmutableFile(t *testing.T) {
	t.Parallel()
	repository, _ := newRepository(t)
	dir := t.TempDir()
	shellIn(t, dir, "echo old >f")
	if err := exec.Command("chattr", "+i", dir+"/f").Run(); err != nil {
		t.Skipf("cannot set the attribute: %v", err)
	}
	defer shellIn(t, dir, "chattr -i f")

	state, output := downloadTo(t, "Git", fmt.Sprintf(`{"repository":%q,"path":"greet.json"}`, repository), dir+"/f")

	if state != fleet.Failed || !strings.Contains(output, "chattr -i "+dir+"/f") {
		t.Errorf("got %v, %s, want a failure that names the remedy", state, output)
	}
}

// An account other than the agent's follows links itself. For the agent's, a link can only be a new one.
func TestPlaceAndLinks(t *testing.T) {
	t.Parallel()
	for _, c := range []struct{ env, to, want string }{
		{"", "file", "new\n"},
		{"", "dir/f", "new\n"},
		{"FLEET_RESOLVED=1", "file", "old\n"},
		{"FLEET_RESOLVED=1", "dir/f", "old\n"},
	} {
		dir := t.TempDir()
		shellIn(t, dir, "mkdir real; echo old >real/f; echo new >from; ln -s real dir; ln -s real/f file")

		place := exec.Command("/bin/sh", "-c", c.env+"\n"+placeScript+`place "$@"`, "sh", dir+"/from", dir+"/"+c.to, "name")
		output, err := place.CombinedOutput()

		if got := shellIn(t, dir, "cat real/f"); got != c.want || (err == nil) != (c.env == "") {
			t.Errorf("%+v: the target has %q; %v: %s", c, got, err, output)
		}
	}
}
