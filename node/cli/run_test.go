package cli

import (
	"crypto/sha256"
	"fmt"
	"math/rand/v2"
	"os"
	"path/filepath"
	"strings"
	"testing"

	"fleet/node/cli/remoterun"
	"fleet/node/devfleet"
	"fleet/node/lib/testcheck"
)

// Arguments, stdin and script files reach the hosts intact.
func TestRunPassesInputIntact(t *testing.T) {
	w, _ := startFleet(t, 2, 1)
	answer := func(want string, args ...string) {
		t.Helper()
		w.check(t, 0, `^node\[01-02\] \(2\)\n  `+want+`\n$`, ``, args...)
	}
	file := filepath.Join(t.TempDir(), "script")
	save := func(text string) {
		t.Helper()
		if err := os.WriteFile(file, []byte(text), 0o600); err != nil {
			t.Fatal(err)
		}
	}

	// Arguments.
	answer(`\[/a/my dir\]\[\]\[x\]`, "run", "--all", "--args", "exact", "--", "printf", "[%s]", "/a/my dir", "", "x")
	answer(`a\n  b`, "run", "--all", "--args", "join", "--", "echo", "a", "&&", "echo", "b")
	answer(fmt.Sprint("/ ", os.Geteuid()), "run", "--all", "--", "echo / $(id -u)")

	// Arbitrary bytes on stdin.
	input := make([]byte, remoterun.MaxInput)
	for i := range input {
		input[i] = byte(rand.Uint32())
	}
	w.stdin.Write(input)
	answer(fmt.Sprintf("%x  -", sha256.Sum256(input)), "run", "--all", "--stdin", "--", "sha256sum")
	w.check(t, 0, `(?m)^what +sha256sum$`, ``, "command", "show", "last")
	answer(fmt.Sprintf("%x  -", sha256.Sum256(input)), "command", "rerun", "last")
	w.stdin.Write(input)
	w.stdin.WriteByte(0)
	w.check(t, 1, `^$`, `stdin has 98305 bytes, which exceeds the limit of 96 KiB`, "run", "--all", "--stdin", "--", "sha256sum")
	w.stdin.Reset()
	answer(`0`, "run", "--all", "--stdin", "--", "wc -c")
	w.stdin.WriteString("echo not me\n")
	answer(`0`, "run", "--all", "--", "wc -c")
	if w.stdin.Len() == 0 {
		t.Error("stdin was read without --stdin")
	}

	// Scripts, their arguments and their input.
	w.stdin.Reset()
	w.stdin.WriteString("in")
	save("#!/usr/bin/env -S bash -u\necho \"${BASH_VERSION:+bash} $# $1 $2\"\ncat # END")
	answer(`bash 2 a b it's \$x\n  in`, "run", "--all", "-i", "--script", file, "--", "a b", "it's $x")
	answer(`bash 2 -v --all`, "run", "node[01-02]", "--script", file, "--", "-v", "--all")
	for _, saved := range []string{
		"#!/bin/bash\r\ncd \"$(mktemp -d)\"\r\ntouch made\r\nls made*\r\n",
		"\ufeff#!/bin/bash\ncd \"$(mktemp -d)\"\ntouch made\nls made*\n",
		"cd \"$(mktemp -d)\"\r\ntouch made\r\nls made*\r",
	} {
		save(saved)
		answer(`made`, "run", "--all", "--script", file)
	}
	save("echo a\necho b\r\n")
	w.check(t, 64, `^$`, `--script: mixed line endings: line 2 ends in CRLF`, "run", "--all", "--script", file)
	save("echo a\necho \xe9\n")
	w.check(t, 64, `^$`, `cannot send --script: line 2 is not UTF-8`, "run", "--all", "--script", file)

	// Scripts and input at the size limit.
	save("# " + strings.Repeat("x", remoterun.MaxScript-10) + "\necho x")
	answer(`x`, "run", "--all", "--script", file)
	w.stdin.Write(input)
	w.check(t, 1, `^$`, `total 25\d\.\d KiB; the limit is 192 KiB`, "run", "--all", "-i", "--script", file)
	w.stdin.Reset()
	save(strings.Repeat("x", remoterun.MaxScript+1))
	w.check(t, 1, `^$`, `has 131073 bytes, which exceeds the limit of 128 KiB`, "run", "--all", "--script", file)

	// The comment is shown next to the command.
	answer(`x`, "run", "--all", "--comment", "apt-get update", "--", "echo x")
	w.check(t, 0, `echo x +apt-get update\n`, ``, "command", "ls", "--limit", "1")
	w.check(t, 0, `(?m)^what +echo x\ncomment +apt-get update$`, ``, "command", "show", "last")
	w.check(t, 0, ``, `^"last" is command .*\nrerunning on node\[01-02\] \(2\): echo x\n`, "command", "rerun", "last")

	// FLEET_CREDENTIAL can hold the credential itself.
	key, err := os.ReadFile(w.vars["FLEET_CREDENTIAL"])
	if err != nil {
		t.Fatal(err)
	}
	w.vars["FLEET_CREDENTIAL"] = string(key)
	answer(`x`, "run", "--all", "--", "echo x")
	w.check(t, 0, `(?m)^used +FLEET_CREDENTIAL$`, ``, "whoami")

	// "last" means the caller's own most recent command.
	other := filepath.Join(t.TempDir(), "other")
	w.check(t, 0, ``, ``, "operator", "add", "other", "--new", other, "--may", "SendCommand,CancelCommand")
	w.check(t, 1, ``, `other has not sent any commands yet\nhint: +list those of all operators with: fleet command ls`, "command", "cancel", "last", "--credential", other)
	w.check(t, 0, ``, ``, "run", "--all", "--credential", other, "--", "echo theirs")
	w.check(t, 0, ``, `: echo x\n`, "command", "rerun", "last")
	w.check(t, 0, ``, `: echo theirs\n`, "command", "rerun", "last", "--credential", other)
}

// All commands accept the same host syntax, including host list files.
func TestHostSyntaxIsConsistent(t *testing.T) {
	testcheck.Long(t)
	w, _ := startFleet(t, 4, 1, func(o *devfleet.Options) { o.AskFrom = 3 })
	file := filepath.Join(t.TempDir(), "hosts.txt")
	for _, kept := range []string{
		"node01\nnode02\n",
		"\ufeff# the front row\r\nnode01, # old\r\n\r\n  node02\r\n",
		"node01,node02",
		"node[01-03]!node03\n",
	} {
		if err := os.WriteFile(file, []byte(kept), 0o600); err != nil {
			t.Fatal(err)
		}
		w.check(t, 0, `^node\[01-02\] \(2\)\n`, ``, "run", "-w", "@"+file, "--", "echo x")
		w.check(t, 0, `^node\[03-04\] \(2\)\n`, ``, "run", "--all", "-x", strings.TrimPrefix(kept, "\ufeff"), "--", "echo x")
	}
	w.check(t, 64, `^$`, `hosts.txt lists no hosts`, "run", "-w", "@"+emptied(t, file), "--", "echo x")
	w.check(t, 1, `^$`, `open .*/none: no such file`, "run", "-w", "@"+filepath.Dir(file)+"/none", "--", "echo x")

	w.check(t, 0, `^node02  env=dev role=web\nnode03  env=dev role=web\n$`, ``, "node", "label", "node[02-03]", "role=web")
	w.check(t, 0, `(?s)"Name": "node02".*"role": "web".*"Name": "node03"`, ``, "node", "label", "node[02-03]", "role=web", "-o", "json")
	w.check(t, 0, `^NAME[^\n]*\nnode02[^\n]*\nnode03[^\n]*\n$`, ``, "node", "ls", "node[02-04]", "--label", "role=web")
	w.check(t, 0, `^NAME[^\n]*\nnode04[^\n]*\n$`, ``, "node", "ls", "node[02-04]", "--label", "role!=web")
	w.check(t, 1, `^$`, `host "node05" not found`, "node", "ls", "node[04-05]")
	w.check(t, 0, `^node\[01,04\] \(2\)\n`, ``, "run", "-l", "role!=web", "--", "echo x")
	w.check(t, 0, `^node\[01,04\] \(2\)\n`, ``, "run", "node*", "-l", "role?!=db,web", "--", "echo x")
	w.check(t, 64, `^$`, `saved targets do not support --label KEY!=VALUE`, "target", "put", "x", "-l", "role!=web")
	w.check(t, 0, ``, ``, "run", "--all", "--", "true")
	w.check(t, 0, `(?s)node02.*node03`, ``, "command", "show", "last", "--node", "node[02-03]")
	if strings.Contains(w.stdout.String(), "node04") {
		t.Errorf("output includes a host that was not selected: %s", w.stdout.String())
	}

	// The fleet's ask-from setting determines how many hosts trigger the prompt.
	w.InTTY = true
	w.stdin.WriteString("n\n")
	w.check(t, 1, `^$`, `^Run on 4 hosts\? \[y/N\] error: aborted\n`, "run", "--all", "--", "echo x")
	w.check(t, 0, `x\n`, ``, "run", "node[01-02]", "--", "echo x")
	w.check(t, 0, `x\n`, ``, "run", "--all", "--yes", "--", "echo x")
	w.InTTY = false
	w.check(t, 0, `^removed node03 mi-\w+\nremoved node04 mi-\w+\n$`, ``, "node", "rm", "node[03-04],node03", "--yes")
}

func emptied(t *testing.T, file string) string {
	t.Helper()
	if err := os.WriteFile(file, []byte("# nobody\n"), 0o600); err != nil {
		t.Fatal(err)
	}
	return file
}
