package runcmd

import (
	"archive/zip"
	"bytes"
	"cmp"
	"context"
	"crypto/ed25519"
	"encoding/json"
	"encoding/pem"
	"errors"
	"fmt"
	"io"
	"net"
	"net/http"
	"net/http/cgi"
	"net/http/httptest"
	"os"
	"os/exec"
	"path/filepath"
	"slices"
	"strings"
	"testing"
	"time"

	"golang.org/x/crypto/ssh"

	"fleet/node/document"
	"fleet/node/fleet"
	"fleet/node/lib/testcheck"
	"fleet/node/system/process"
)

func needTools(t *testing.T, names ...string) {
	t.Helper()
	for _, name := range names {
		if _, err := exec.LookPath(name); err != nil && os.Getenv("FLEET_REQUIRE_TOOLS") != "" {
			t.Fatal(err)
		} else if err != nil {
			t.Skip(err)
		}
	}
}

// sendDocument runs a built-in document, or the given content, on a real host that can
// read secret as /secret. It returns the state, and the output of all steps with the reason.
func sendDocument(t *testing.T, doc, secret string, given in) (state fleet.InvocationState, output string) {
	t.Helper()
	content, _, builtin := document.Builtin(doc)
	if !builtin {
		content = []byte(doc)
	}
	d, err := document.Parse(content)
	if err != nil {
		t.Fatal(err)
	}
	parameters := map[string][]string{}
	for name, v := range given {
		text, ok := v.(string)
		if !ok {
			b, _ := json.Marshal(v)
			text = string(b)
		}
		parameters[name] = []string{text}
	}
	parameters, err = document.Bind(d, parameters, func(_, name string) ([]byte, error) { return []byte(document.SecretMark(name, 1)), nil })
	if err != nil {
		return fleet.Undeliverable, err.Error()
	}
	home := t.TempDir()
	w := newWorld(time.Now().Round(0))
	h := w.newHost(t, t.TempDir(), func(c *Config) {
		c.Secret = func(_ context.Context, name string, _ uint32) (string, error) {
			if name != "/secret" {
				return "", errors.New("no grant for " + name)
			}
			return secret, nil
		}
		c.Account = func(name string) (process.Account, error) {
			a, err := process.LookupUser(name)
			a.Home = home
			return a, err
		}
		c.Starter = func(ctx context.Context, spec process.Spec) (process.Exit, error) {
			if secret != "" && strings.Contains(strings.Join(spec.Args, " "), secret) {
				t.Errorf("the secret is in the arguments %q", spec.Args)
			}
			return process.Run(ctx, spec)
		}
	})
	h.start()
	h.deliver(t, w.delivery(w.order(1, string(content), parameters)))
	results, details := h.reports(t, 1)
	for _, s := range details[0].Steps {
		output += string(s.Stdout.Inline) + string(s.Stderr.Inline)
	}
	output += results[0].Reason
	h.halt(t)
	if secret != "" && strings.Contains(output+h.log.String(), secret) {
		t.Errorf("the secret is in the output or the log: %s%s", output, h.log)
	}
	return results[0].State, output
}

const greeting = `{"schemaVersion":"2.2","parameters":{"who":{"type":"String"}},"mainSteps":[
	{"action":"aws:runShellScript","name":"hello","inputs":{"runCommand":["echo hello {{ who }}"]}}]}`

// newRepository makes a repository whose bin/run.sh prints "first" in the returned commit,
// "second" on the default branch and "next" on the branch next.
func newRepository(t *testing.T) (dir, first string) {
	needTools(t, "git")
	dir = t.TempDir()
	cmd := exec.Command("/bin/sh", "-ec", `git init -q; mkdir bin; printf %s "$0" >greet.json
		commit() { printf '#!/bin/sh\necho %s "$@"\n' $1 >bin/run.sh; git add .; git -c user.name=t -c user.email=t@example.org commit -qm $1; }
		commit first; git rev-parse HEAD; commit second; git checkout -qb next; commit next; git checkout -q -`, greeting)
	cmd.Dir, cmd.Env = dir, []string{"PATH=" + os.Getenv("PATH"), "GIT_CONFIG_NOSYSTEM=1"}
	out, err := cmd.Output()
	if err != nil {
		t.Fatal(err)
	}
	return dir, strings.TrimSpace(string(out))
}

// serveSSH serves a repository to the returned private key.
func serveSSH(t *testing.T, dir string) (url, key string) {
	private := ed25519.NewKeyFromSeed(make([]byte, ed25519.SeedSize))
	signer, _ := ssh.NewSignerFromKey(private)
	config := &ssh.ServerConfig{PublicKeyCallback: func(_ ssh.ConnMetadata, k ssh.PublicKey) (*ssh.Permissions, error) {
		if !bytes.Equal(k.Marshal(), signer.PublicKey().Marshal()) {
			return nil, errors.New("unknown key")
		}
		return &ssh.Permissions{}, nil
	}}
	config.AddHostKey(signer)
	l, err := net.Listen("tcp", "127.0.0.1:0")
	if err != nil {
		t.Fatal(err)
	}
	t.Cleanup(func() { l.Close() })
	serve := func(c net.Conn) {
		defer c.Close()
		_, channels, requests, err := ssh.NewServerConn(c, config)
		if err != nil {
			return
		}
		go ssh.DiscardRequests(requests)
		for offered := range channels {
			channel, requests, _ := offered.Accept()
			for r := range requests {
				if r.Reply(true, nil); r.Type == "exec" {
					cmd := exec.Command("git", "upload-pack", dir)
					cmd.Stdout = channel
					stdin, _ := cmd.StdinPipe()
					go func() { io.Copy(stdin, channel); stdin.Close() }()
					cmd.Run()
					channel.SendRequest("exit-status", false, make([]byte, 4))
					channel.Close()
				}
			}
		}
	}
	go func() {
		for c, err := l.Accept(); err == nil; c, err = l.Accept() {
			go serve(c)
		}
	}()
	block, _ := ssh.MarshalPrivateKey(private, "")
	return "ssh://git@" + l.Addr().String() + "/repository", strings.TrimSpace(string(pem.EncodeToMemory(block)))
}

func TestRemoteScriptsAndDocuments(t *testing.T) {
	needTools(t, "ssh", "ssh-agent", "ssh-add")
	const password, secret = `p$ 'w" \n`, "{{ssm-secure:/secret}}"
	repository, first := newRepository(t)
	sshURL, key := serveSSH(t, repository)
	git, _ := exec.LookPath("git")
	foreign := http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) {
		if r.Header.Get("Authorization") != "" {
			t.Error("the password followed a redirect")
		}
		w.Header().Set("WWW-Authenticate", `Basic realm="other"`)
		w.WriteHeader(http.StatusUnauthorized)
	})
	plain, other := httptest.NewServer(foreign), httptest.NewTLSServer(foreign)
	t.Cleanup(plain.Close)
	t.Cleanup(other.Close)
	server := httptest.NewTLSServer(http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) {
		top, rest, _ := strings.Cut(r.URL.RequestURI()[1:], "/")
		switch u, p, _ := r.BasicAuth(); {
		case top == "moved":
			http.Redirect(w, r, other.URL+"/"+rest, http.StatusFound)
		case u != "u" || p != password:
			w.Header().Set("WWW-Authenticate", `Basic realm="test"`)
			w.WriteHeader(http.StatusUnauthorized)
		case top == "run.sh":
			io.WriteString(w, "#!/bin/sh\necho web \"$@\"\n")
		case top == "greet.json":
			io.WriteString(w, greeting)
		case top == "plain" || top == "other":
			http.Redirect(w, r, map[string]string{"plain": plain.URL, "other": other.URL}[top]+"/"+rest, http.StatusFound)
		default:
			(&cgi.Handler{Path: git, Args: []string{"http-backend"}, Env: []string{"GIT_PROJECT_ROOT=" + repository, "GIT_HTTP_EXPORT_ALL=1"}}).ServeHTTP(w, r)
		}
	}))
	t.Cleanup(server.Close)
	ca := filepath.Join(t.TempDir(), "ca.pem")
	testcheck.NoError(t, os.WriteFile(ca, pem.EncodeToMemory(&pem.Block{Type: "CERTIFICATE", Bytes: server.Certificate().Raw}), 0o600))
	t.Setenv("SSL_CERT_FILE", ca)
	t.Setenv("NO_PROXY", "*")

	script := func(kind, line string, info in) in {
		return in{"sourceType": kind, "sourceInfo": info, "commandLine": line}
	}
	greet := func(kind string, info in) in {
		return in{"sourceType": kind, "sourceInfo": info, "documentParameters": in{"who": "you"}}
	}
	login := func(key, path string) in { return in{key: server.URL + path, "username": "u", "password": secret} }
	kept := t.TempDir() + "/new"
	tests := []struct {
		name, document, secret string
		given                  in
		state                  fleet.InvocationState
		want                   string
	}{
		{name: "default branch", given: script("Git", `bin/run.sh "a  b" && git log -1 --format=%s`, in{"repository": repository}), want: "second a  b\nsecond\n"},
		{name: "branch", given: script("Git", "bin/run.sh", in{"repository": repository, "getOptions": "branch:refs/remotes/origin/next"}), want: "next\n"},
		{name: "commit", given: script("Git", "bin/run.sh", in{"repository": repository, "getOptions": "commitID:" + first}), want: "first\n"},
		{name: "directory", given: script("Git", "run.sh; ls -A", in{"repository": repository, "path": "bin"}), want: "second\nrun.sh\n"},
		{name: "file", given: in{"sourceType": "Git", "sourceInfo": in{"repository": repository, "path": "bin/run.sh"}, "commandLine": "run.sh $PWD", "workingDirectory": kept},
			want: "second " + kept + "\n"},
		{name: "password", given: script("Git", "bin/run.sh; grep -c helper .git/config; true", login("repository", "/.git")), want: "second\n0\n"},
		{name: "key", secret: key, given: script("Git", "bin/run.sh", in{"repository": sshURL, "privateSSHKey": secret, "skipHostKeyChecking": true}), want: "second\n"},
		{name: "HTTP", given: script("HTTP", "run.sh 1 | tr a-z A-Z", login("url", "/run.sh")), want: "WEB 1\n"},
		{name: "exit code", given: script("HTTP", "exit 7", login("url", "/run.sh")), state: fleet.Failed, want: "exit code 7"},
		{name: "wrong password", secret: "wrong one", given: script("Git", "true", login("repository", "/.git")), state: fleet.Failed, want: "Authentication failed"},
		{name: "unknown host key", secret: key, given: script("Git", "true", in{"repository": sshURL, "privateSSHKey": secret}), state: fleet.Failed, want: "Host key verification failed"},
		{name: "damaged key", given: script("Git", "true", in{"repository": sshURL, "privateSSHKey": secret}), state: fleet.Failed, want: "cannot load privateSSHKey"},
		{name: "no grant", given: script("HTTP", "true", in{"url": server.URL, "password": "{{ssm:/other}}"}), state: fleet.Failed, want: "no grant for /other"},
		{name: "redirect to http", given: script("Git", "true", login("repository", "/plain")), state: fleet.Failed, want: "unable to access"},
		{name: "redirect to another server", given: script("Git", "true", login("repository", "/other")), state: fleet.Failed, want: "Authentication failed"},
		{name: "redirect before the login", given: script("Git", "true", login("repository", "/moved")), state: fleet.Failed, want: "could not read Username"},
		{name: "no such commit", given: script("Git", "true", in{"repository": repository, "getOptions": "commitID:0000000"}), state: fleet.Failed, want: "no commit 0000000"},
		{name: "no such path", given: script("Git", "true", in{"repository": repository, "path": "x"}), state: fleet.Failed, want: "skipped: runShellScript"},
		{name: "document from Git", document: "AWS-RunDocument", given: greet("Git", in{"repository": repository, "path": "greet.json"}), want: "hello you\n"},
		{name: "document by HTTP", document: "AWS-RunDocument", given: greet("HTTP", login("url", "/greet.json")), want: "hello you\n"},
		{name: "document without path", document: "AWS-RunDocument", given: greet("Git", in{"repository": repository}), state: fleet.Undeliverable, want: "path is required"},
		{name: "download twice", want: "next\n-rw", document: fmt.Sprintf(`{"schemaVersion":"2.2","mainSteps":[
			{"action":"aws:downloadContent","name":"a","inputs":{"sourceType":"Git","sourceInfo":{"repository":%[1]q},"destinationPath":%[2]q}},
			{"action":"aws:downloadContent","name":"b","inputs":{"sourceType":"Git","sourceInfo":{"repository":%[1]q,"getOptions":"branch:next"},"destinationPath":%[2]q}},
			{"action":"aws:runShellScript","name":"c","inputs":{"workingDirectory":%[2]q,"runCommand":"git status -s; sh bin/run.sh; ls -l greet.json; ! test -x greet.json"}}]}`,
			repository, t.TempDir())},
	}
	for _, test := range tests {
		t.Run(test.name, func(t *testing.T) {
			t.Parallel()
			state, output := sendDocument(t, cmp.Or(test.document, "AWS-RunRemoteScript"), cmp.Or(test.secret, password), test.given)
			if state != cmp.Or(test.state, fleet.Success) || !strings.Contains(output, test.want) {
				t.Errorf("got %v, %q, want %q", state, output, test.want)
			}
		})
	}
}

func TestGitUsesTheAgentsProxy(t *testing.T) {
	agent := map[string]string{"HTTPS_PROXY": "http://127.0.0.1:3128", "no_proxy": "example.org"}
	env := gitEnvironment(&document.Repository{}, func(name string) string { return agent[name] })
	if !slices.Contains(env, "https_proxy=http://127.0.0.1:3128") || !slices.Contains(env, "no_proxy=example.org") {
		t.Errorf("got %q", env)
	}
}

// A Git server gets no access to the agent that holds privateSSHKey, whatever the host's ssh
// configuration asks for.
func TestGitForwardsNothing(t *testing.T) {
	needTools(t, "ssh")
	config := filepath.Join(t.TempDir(), "config")
	const forwarding = "ForwardAgent yes\nForwardX11 yes\nRemoteForward 2200 127.0.0.1:22\n"
	testcheck.NoError(t, os.WriteFile(config, []byte(forwarding), 0o600))

	// With -G, ssh prints its settings and does not connect.
	ssh := exec.CommandContext(t.Context(), "sh", "-c", `$GIT_SSH_COMMAND -G -F "$0" server`, config)
	ssh.Env = append(os.Environ(), gitEnvironment(&document.Repository{}, os.Getenv)...)
	settings, err := ssh.Output()
	testcheck.NoError(t, err)

	for _, unwanted := range []string{"forwardagent yes", "forwardx11 yes", "remoteforward 2200"} {
		if strings.Contains(string(settings), "\n"+unwanted) {
			t.Errorf("ssh has the setting %q, want no forwarding", unwanted)
		}
	}
}

func TestAnsiblePlaybooks(t *testing.T) {
	testcheck.Long(t)
	t.Parallel()
	needTools(t, "ansible-playbook", "unzip")
	var bundle bytes.Buffer
	z := zip.NewWriter(&bundle)
	f, _ := z.Create("plays/my site.yml")
	io.WriteString(f, `[{hosts: all, gather_facts: false, vars: {ansible_python_interpreter: "{{ ansible_playbook_python }}", ansible_pipelining: true},
  tasks: [{file: {path: "{{ dir }}/{{ word }}", state: directory}}]}]`)
	f, _ = z.Create("web.yml")
	io.WriteString(f, `[{hosts: webservers, tasks: []}]`)
	z.Close()
	server := httptest.NewServer(http.HandlerFunc(func(w http.ResponseWriter, _ *http.Request) { w.Write(bundle.Bytes()) }))
	t.Cleanup(server.Close)
	for _, test := range []struct {
		name, playbook, check string
		state                 fleet.InvocationState
		want                  string
	}{
		{"apply", "plays/my site.yml", "False", fleet.Success, "changed=1"},
		{"check", "plays/my site.yml", "True", fleet.Success, "changed=1"},
		{"no play matches", "web.yml", "False", fleet.Failed, "no play in web.yml matches this host"},
		{"missing", "site.yml", "False", fleet.Failed, "no playbook site.yml"},
	} {
		t.Run(test.name, func(t *testing.T) {
			t.Parallel()
			dir := t.TempDir()
			state, output := sendDocument(t, "AWS-ApplyAnsiblePlaybooks", "", in{
				"SourceType": "HTTP", "SourceInfo": in{"url": server.URL + "/bundle.zip", "allowInsecureDownload": true}, "InstallDependencies": "False",
				"PlaybookFile": test.playbook, "Check": test.check, "ExtraVariables": "dir=" + dir + ` word="a b"`,
			})
			_, err := os.Stat(dir + "/a b")
			if state != test.state || !strings.Contains(output, test.want) || (err == nil) != (test.name == "apply") {
				t.Errorf("got %v, %v, %s", state, err, output)
			}
		})
	}
}

// The package manager is a stand-in, and nothing else is in PATH.
func TestAnsibleIsInstalledOnRequest(t *testing.T) {
	content, _, _ := document.Builtin("AWS-ApplyAnsiblePlaybooks")
	d, _ := document.Parse(content)
	lines, _ := document.Strings(d.Steps[1].Inputs["runCommand"])
	for _, test := range []struct{ manager, install, want string }{
		{"apt-get", "True", "-q update\n-q -y install ansible\n--inventory localhost, --connection local -v ./site.yml\n"},
		{"dnf", "True", "-y install ansible-core\n--inventory localhost, --connection local -v ./site.yml\n"},
		{"apt-get", "False", "ansible-playbook is not installed: install it, or set InstallDependencies=True\n"},
		{"unknown", "True", "cannot install ansible-playbook with this host's package manager\n"},
	} {
		dir := t.TempDir()
		root, _ := os.OpenRoot(dir)
		defer root.Close()
		stub := "#!/bin/sh\necho \"$@\"\ncase $* in *--list-hosts*) echo '    hosts (1):' ;; esac\n[ -e ansible-playbook ] || /bin/ln -s \"$0\" ansible-playbook\n"
		testcheck.NoError(t, errors.Join(process.WriteScript(root, test.manager, []byte(stub), process.Account{Own: true}), root.WriteFile("site.yml", nil, 0o600)))
		cmd := exec.Command("/bin/sh", "-c", strings.Join(lines, "\n"))
		cmd.Dir, cmd.Env = dir, []string{"PATH=" + dir, "SSM_PlaybookFile=site.yml", "SSM_Verbose=-v", "SSM_InstallDependencies=" + test.install}
		if out, err := cmd.CombinedOutput(); string(out) != test.want || (err == nil) != strings.Contains(test.want, "--inventory") {
			t.Errorf("%+v: got %q, %v", test, out, err)
		}
	}
}
