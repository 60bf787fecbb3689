package runcmd

import (
	"encoding/json"
	"fmt"
	"net/http"
	"net/http/httptest"
	"os"
	"path/filepath"
	"strings"
	"testing"
	"time"

	"fleet/node/document"
	"fleet/node/fleet"
)

// TestDownloadsAndDocuments runs download and nested-document steps with real processes.
func TestDownloadsAndDocuments(t *testing.T) {
	const greet = `{"schemaVersion":"2.2","parameters":{"who":{"type":"String"},"code":{"type":"String","default":"0"}},"mainSteps":[
		{"action":"aws:runShellScript","name":"hello","inputs":{"runCommand":["echo hello \"{{ who }}\""]}},
		{"action":"aws:runShellScript","name":"end","inputs":{"runCommand":["exit {{ code }}"]}}]}`
	others := map[string]string{
		"greet": greet,
		"deep:2": `{"schemaVersion":"2.2","mainSteps":[{"action":"aws:runDocument","name":"inner","inputs":{"documentType":"SSMDocument",
			"documentPath":"greet","documentParameters":{"who":"from below"}}}]}`,
		"endless": `{"schemaVersion":"2.2","mainSteps":[{"action":"aws:runDocument","name":"inner","inputs":{"documentType":"SSMDocument","documentPath":"endless"}}]}`,
	}
	server := httptest.NewServer(http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) {
		if r.URL.Path == "/greet.json" {
			_, _ = w.Write([]byte(greet))
			return
		}
		_, _ = w.Write([]byte("echo script $1\n"))
	}))
	t.Cleanup(server.Close)
	dir := t.TempDir()
	type step struct {
		action string
		inputs in
	}
	run := func(kind, path string, parameters any) step {
		return step{document.ActionDocument, in{"documentType": kind, "documentPath": path, "documentParameters": parameters}}
	}
	get := func(path, to string) step {
		return step{document.ActionDownload, in{
			"SourceType": "http", "destinationPath": to,
			"SourceInfo": fmt.Sprintf(`{"url": "%s%s", "allowInsecureDownload": true}`, server.URL, path),
		}}
	}
	shell := func(script string) step { return step{ActionShell, in{"runCommand": script}} }
	// withTemplate writes a document that exits before its template step, which has no plugin here.
	withTemplate := func(template string) string {
		path := filepath.Join(t.TempDir(), "document.json")
		content := fmt.Appendf(nil, `{"schemaVersion":"2.2","parameters":{"who":{"type":"String","default":"x"}},"mainSteps":[
			{"action":"aws:runShellScript","name":"first","inputs":{"runCommand":["echo ran; exit 168"]}},
			{"action":"fleet:file","name":"f","inputs":{"path":"/f","template":true,"content":%q}}]}`, template)
		if err := os.WriteFile(path, content, 0o600); err != nil {
			t.Fatal(err)
		}
		return path
	}
	chosenRead := withTemplate(`{{ param .Parameters.who }}`)
	fixedRead := withTemplate(`{{ .Parameters.who }} {{ param "/web/key" }}`)
	hostRead := withTemplate(`{{ param (print "/web/" .Name) }}`)
	tests := []struct {
		name    string
		steps   []step
		state   fleet.InvocationState
		printed string // output, excluding download messages
		words   string // substring of the reason, or of the validation error
		refused bool   // rejected before it is sent
	}{
		{"another document", []step{run("SSMDocument", "greet", in{"who": "a b;id"})}, fleet.Success, "hello a b;id\n", "", false},
		{"its parameters as text", []step{run("SSMDocument", "greet", `{"who": {{ p }}}`)}, fleet.Success, "hello d\n", "", false},
		{"one that runs another", []step{run("SSMDocument", "deep:2", nil)}, fleet.Success, "hello from below\n", "", false},
		{"a built-in one", []step{run("SSMDocument", "AWS-RunShellScript", in{"commands": []string{"echo 1", "echo 2"}})}, fleet.Success, "1\n2\n", "", false},
		{"its failure", []step{run("SSMDocument", "greet", in{"who": "x", "code": "7"})}, fleet.Failed, "hello x\n", "step end: exit code 7", false},
		{"its 168 is its own", []step{run("SSMDocument", "greet", in{"who": "x", "code": "168"}), shell("echo after")}, fleet.Success, "hello x\nafter\n", "", false},
		{"missing parameter", []step{run("SSMDocument", "greet", nil)}, 0, "", "parameter who is required", true},
		{"missing document", []step{run("SSMDocument", "nothing", nil)}, 0, "", "no document", true},
		{"endless", []step{run("SSMDocument", "endless", nil)}, 0, "", "nested more than 3 levels deep", true},
		{"a script by HTTP", []step{get("/x/run.sh", ""), shell("sh run.sh here")}, fleet.Success, "script here\n", "", false},
		{"to a path", []step{get("/run.sh", dir+"/a/b"), get("/run.sh", dir+"/c/"), shell("cat '" + dir + "/a/b' '" + dir + "/c/run.sh'")},
			fleet.Success, "echo script $1\necho script $1\n", "", false},
		{"a document by HTTP", []step{get("/greet.json", "docs/"), run("LocalPath", "docs/greet.json", in{"who": "web"})}, fleet.Success, "hello web\n", "", false},
		{"a document of the fleet as a file", []step{
			{document.ActionDownload, in{"sourceType": "SSMDocument", "sourceInfo": in{"name": "greet"}}}, run("LocalPath", "greet.json", in{"who": "file"}),
		}, fleet.Success, "hello file\n", "", false},
		{"the sender chooses a secret", []step{run("LocalPath", chosenRead, in{"who": "/db/password"})}, fleet.Failed, "", "must call param with fixed names", false},
		{"a default chooses a secret", []step{run("LocalPath", chosenRead, nil)}, fleet.Success, "ran\n", "", false},
		{"the file names a secret", []step{run("LocalPath", fixedRead, in{"who": "a"})}, fleet.Success, "ran\n", "", false},
		{"the host chooses a secret", []step{run("LocalPath", hostRead, in{"who": "a"})}, fleet.Success, "ran\n", "", false},
		{"outside", []step{get("/run.sh", "../../x")}, fleet.Failed, "", "is outside", false},
		{"another source", []step{{document.ActionDownload, in{"sourceType": "S3", "sourceInfo": in{"path": "x"}}}}, fleet.Failed, "", "invalid S3 location", false},
		{"a slip of the digest", []step{{document.ActionDownload, in{"sourceType": "HTTP", "sourceInfo": in{"url": server.URL, "sha-256": "x"}}}},
			0, "", `unknown key "sha-256": expected one of`, true},
	}
	for _, test := range tests {
		t.Run(test.name, func(t *testing.T) {
			t.Parallel()
			var all []in
			for i, s := range test.steps {
				all = append(all, in{"action": s.action, "name": fmt.Sprintf("s%d", i), "inputs": s.inputs})
			}
			content, err := json.Marshal(in{"schemaVersion": "2.2", "mainSteps": all, "parameters": in{"p": in{"type": "String", "default": "d"}}})
			if err != nil {
				t.Fatal(err)
			}
			d, err := document.Parse(content)
			if err != nil {
				t.Fatal(err)
			}
			parameters, err := document.Bind(d, nil, func(_, name string) ([]byte, error) {
				if other, ok := others[name]; ok {
					return []byte(other), nil
				}
				return nil, fleet.Errorf(fleet.NotFound, "no document %s", name)
			})
			if test.refused {
				if err == nil || !strings.Contains(err.Error(), test.words) {
					t.Errorf("bind: %v, want %q", err, test.words)
				}
				return
			} else if err != nil {
				t.Fatal(err)
			}
			if seconds, err := document.ExecutionSeconds(d, parameters); err != nil || seconds < 3600 {
				t.Errorf("%d seconds, %v", seconds, err)
			}
			w := newWorld(time.Now().Round(0))
			h := w.newHost(t, t.TempDir(), nil)
			h.start()
			h.deliver(t, w.delivery(w.order(1, string(content), parameters)))
			results, details := h.reports(t, 1)
			printed := ""
			for _, s := range details[0].Steps {
				for _, line := range strings.SplitAfter(string(s.Stdout.Inline), "\n") {
					if !strings.HasPrefix(line, "Content downloaded to ") {
						printed += line
					}
				}
			}
			if r := results[0]; r.State != test.state || printed != test.printed || !strings.Contains(r.Reason, test.words) {
				t.Errorf("got %v, %q, %q, want %v, %q, %q; stderr %q", r.State, r.Reason, printed, test.state, test.words, test.printed, details[0].Steps[0].Stderr.Inline)
			}
		})
	}
	t.Cleanup(func() {
		if b, err := os.ReadFile(filepath.Join(dir, "a", "b")); err != nil || string(b) != "echo script $1\n" {
			t.Errorf("%q, %v", b, err)
		}
	})
}
