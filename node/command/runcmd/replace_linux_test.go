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
		"echo edit >bin/run.sh; git status; git log": "",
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
	if got := shellIn(t, dir, list+"; cat private program readonly link target"); got != before+"new\nnew\nnew\nnew\nolder\n" {
		t.Errorf("got %q, had %q", got, before)
	}
}
