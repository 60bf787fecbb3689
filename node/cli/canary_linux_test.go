package cli

import (
	"bytes"
	"io"
	"os"
	"os/exec"
	"path/filepath"
	"strings"
	"sync"
	"testing"
	"time"

	"filippo.io/age"
	"golang.org/x/sys/unix"

	"fleet/node/lib/testcheck"
)

const (
	canary = "c4n4ry/in/cl3ar!"
	open   = "0pen/f0r/all" // stored as plaintext, as a positive control for the search
)

// TestCanary sets, reads and backs up a secret, and passes it to a program and a command. It
// then rotates the logs, kills the agent with a core-dumping signal and restarts it. The
// plaintext must not appear in any file, log, backup, core dump or process list.
func TestCanary(t *testing.T) {
	testcheck.Long(t)
	t.Parallel()
	dir := shortDir(t)
	at := func(name string) string { return filepath.Join(dir, name) }
	env := append(os.Environ(), "HOME="+dir, "FLEET_CREDENTIAL="+at("acme"), "FLEET_SOCKET="+at("d/fleet.sock"),
		"FLEET_ADDRESS=", "FLEET_PARAMETERS=none", "GOTRACEBACK=crash")
	run := func(stdin string, args ...string) string {
		t.Helper()
		cmd := exec.Command("fleet", args...)
		cmd.Env, cmd.Stdin = env, strings.NewReader(stdin)
		out, err := cmd.Output()
		if err != nil {
			t.Fatalf("fleet %s: %v\n%s", strings.Join(args, " "), err, err.(*exec.ExitError).Stderr)
		}
		return string(out)
	}

	listed := make(chan struct{})
	var lists sync.WaitGroup
	seen := map[string]bool{}
	lists.Go(func() {
		for {
			processes, _ := filepath.Glob("/proc/[0-9]*/cmdline")
			for _, p := range processes {
				b, _ := os.ReadFile(p) // empty if the process has exited
				for _, text := range []string{canary, open} {
					seen[text] = seen[text] || holds(b, text)
				}
			}
			select {
			case <-listed:
				return
			case <-time.After(10 * time.Millisecond):
			}
		}
	})

	// dumped runs a program that may leave a core dump in the directory "cores".
	if err := os.Mkdir(at("cores"), 0o700); err != nil {
		t.Fatal(err)
	}
	dumped := func(log string, args ...string) *exec.Cmd {
		t.Helper()
		f, err := os.Create(at(log))
		if err != nil {
			t.Fatal(err)
		}
		defer f.Close()
		cmd := exec.Command("sh", append([]string{"-c", `ulimit -c unlimited && exec "$@"`, "sh"}, args...)...)
		cmd.Env, cmd.Dir, cmd.Stdout, cmd.Stderr = env, at("cores"), f, f
		if err := cmd.Start(); err != nil {
			t.Fatal(err)
		}
		return cmd
	}
	end := func(cmd *exec.Cmd, by unix.Signal) {
		_ = cmd.Process.Signal(by)
		_ = cmd.Wait()
	}
	cores := func() []string {
		found, err := filepath.Glob(at("cores/*"))
		if err != nil {
			t.Fatal(err)
		}
		return found
	}

	listen := testcheck.FreeAddress(t)
	run("", "init", "--name", "acme", "--root-key", at("root.key"), "--credential", at("acme"), "--enroll-only", "--data-dir", at("d"), "--listen", listen, "--node-name", "host1")
	start := func(log string) *exec.Cmd {
		t.Helper()
		agent := dumped(log, "fleet", "agent", "--data-dir", at("d"), "--listen", listen, "--log-level", "debug")
		for began := time.Now(); ; time.Sleep(50 * time.Millisecond) {
			probe := exec.Command("fleet", "status")
			probe.Env = env
			if out, _ := probe.Output(); bytes.Contains(out, []byte("reachable, last response")) {
				return agent
			}
			if time.Since(began) > time.Minute {
				t.Fatal("the agent does not start")
			}
		}
	}
	agent := start("agent.log")
	defer func() { end(agent, unix.SIGKILL) }()

	run(canary, "param", "put", "/app/password", "--secret")
	run("", "param", "put", "/app/open", open)
	run("", "param", "grant", "/app/", "--all")
	time.Sleep(propagationDelay)
	read := func() {
		t.Helper()
		if got := run("", "param", "get", "/app/password"); got != canary+"\n" {
			t.Errorf("an operator reads %q", got)
		}
		mine := env
		env = append(env[:len(env):len(env)], "FLEET_CREDENTIAL=", "HOME="+at("nobody"))
		if got := run("", "param", "exec", "/app", "--", "sh", "-c", "sleep 0.3; echo $PASSWORD", open); got != canary+"\n" {
			t.Errorf("an application reads %q", got)
		}
		env = mine
		if got := run("", "run", "host1", "--document", "length"); !strings.Contains(got, "16 signs") {
			t.Errorf("command output: %q", got)
		}
	}
	if err := os.WriteFile(at("length.json"), []byte(`{"schemaVersion":"2.2","mainSteps":[{"action":"aws:runShellScript","name":"x",
		"inputs":{"runCommand":["p=\"{{ssm:/app/password}}\"; sleep 0.3; echo \"${#p} signs\""]}}]}`), 0o600); err != nil {
		t.Fatal(err)
	}
	run("", "document", "put", at("length.json"))
	read()
	run("", "backup", "create", at("sealed"), "--recipient", backupPublic)
	run("", "debug", "bundle", "--data-dir", at("d"), "-o", at("bundle.tar.gz"))
	if err := os.Rename(at("agent.log"), at("agent.log.1")); err != nil {
		t.Fatal(err)
	}
	read()

	end(agent, unix.SIGABRT)
	if left := cores(); len(left) > 0 {
		t.Errorf("the agent leaves a core dump: %v", left)
	}
	other := dumped("sleep.log", "sleep", "60")
	time.Sleep(100 * time.Millisecond) // wait for the shell to exec the program
	end(other, unix.SIGABRT)
	if len(cores()) == 0 {
		t.Log("core dumps go elsewhere on this machine, so the core dump check is inconclusive")
	}
	agent = start("agent.log")
	read()
	end(agent, unix.SIGTERM)

	close(listed)
	lists.Wait()
	if seen[canary] || !seen[open] {
		t.Errorf("process lists contain the secret: %v, the plaintext control: %v", seen[canary], seen[open])
	}
	identity, err := age.ParseX25519Identity(backupKey)
	if err != nil {
		t.Fatal(err)
	}
	sealed, err := os.Open(at("sealed"))
	if err != nil {
		t.Fatal(err)
	}
	defer sealed.Close()
	backup, err := age.Decrypt(sealed, identity)
	if err != nil {
		t.Fatal(err)
	}
	b, err := io.ReadAll(backup)
	if err != nil || holds(b, canary) || !holds(b, open) {
		t.Errorf("the backup contains the secret: %v, the plaintext control: %v; %v", holds(b, canary), holds(b, open), err)
	}
	if out, err := exec.Command("tar", "-xzf", at("bundle.tar.gz"), "-C", dir).CombinedOutput(); err != nil {
		t.Fatalf("%v: %s", err, out)
	}
	assertSecretAbsent(t, dir, canary)
}
