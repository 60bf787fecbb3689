package openssh

import (
	"bufio"
	"errors"
	"os"
	"path/filepath"
	"strings"
	"testing"
)

const password = `it's $ecret`

const askingSudo = `
while [ "$typed" != "it's \$ecret" ]; do
	printf %s "$3" >&2
	read -r typed || exit 1
done
shift 3; exec "$@"`

// localShell opens a shell on this machine, through scripts in place of ssh and sudo.
func localShell(t *testing.T, sudo, password string) (*Shell, error) {
	t.Helper()
	dir := t.TempDir()
	scripts := map[string]string{"ssh": "printf 'a banner'; exec /bin/sh", "id": "echo 1000", "sudo": sudo}
	for name, script := range scripts {
		if err := os.WriteFile(filepath.Join(dir, name), []byte("#!/bin/sh\n"+script), 0o700); err != nil {
			t.Fatal(err)
		}
	}
	t.Setenv("PATH", dir+":"+os.Getenv("PATH"))

	destination := Destination{Host: "web1", Program: filepath.Join(dir, "ssh")}
	shell, err := destination.OpenRootShell(t.Context(), password)
	if err == nil {
		t.Cleanup(shell.Close)
	}
	return shell, err
}

func TestSudoFailures(t *testing.T) {
	for _, c := range []struct{ sudo, password, want string }{
		{askingSudo, "", "needs a password"},
		{askingSudo, "wrong", "rejected the password"},
		{askingSudo, password + "\nid", "more than one line"},
		{`shift 3; echo "not allowed to execute $*" >&2; exit 1`, password, "cannot become root: not allowed"},
	} {
		_, err := localShell(t, c.sudo, c.password)
		if err == nil || !strings.Contains(err.Error(), c.want) {
			t.Errorf("got %v, want %q", err, c.want)
		}
	}
}

func TestUploadAndRun(t *testing.T) {
	// A password that sudo did not ask for would reach the shell, and break it with its quote.
	for _, sudo := range []string{askingSudo, `shift 3; exec "$@"`} {
		shell, err := localShell(t, sudo, password)
		if err != nil {
			t.Fatal(err)
		}

		path := filepath.Join(t.TempDir(), "it's a file")
		content := strings.Repeat("\x00exit\n", 50_000) + "end"
		if err := shell.Upload(t.Context(), path, strings.NewReader(content), int64(len(content))); err != nil {
			t.Fatal(err)
		}
		if output, err := shell.Run(t.Context(), "cat - "+Quote(path)); err != nil || output != content {
			t.Errorf("read back %d of %d bytes: %v", len(output), len(content), err)
		}

		_, err = shell.Run(t.Context(), "echo why >&2; (exit 3)")
		if exit, ok := errors.AsType[*ExitError](err); !ok || exit.Code != 3 || exit.Output != "why" {
			t.Errorf("got %#v, want exit code 3 and its reason", err)
		}
	}
}

func TestFailedUploadIsNotRun(t *testing.T) {
	shell, err := localShell(t, askingSudo, password)
	if err != nil {
		t.Fatal(err)
	}

	witness := filepath.Join(t.TempDir(), "ran")
	content := strings.NewReader(strings.Repeat("\n", 100_000) + "touch " + witness + "\n")
	if err := shell.Upload(t.Context(), "/dev/full", content, content.Size()); err == nil {
		t.Error("the upload to a full disk succeeded")
	}

	shell.Close()
	if _, err := os.Stat(witness); err == nil {
		t.Error("the shell ran the rest of the file")
	}
}

func FuzzReadStatus(f *testing.F) {
	f.Add("banner\noutput" + marker + "0\n")
	f.Add("Permission denied\r\n")
	f.Fuzz(func(t *testing.T, input string) {
		_, status, err := readStatus(bufio.NewScanner(strings.NewReader(input)))
		if err == nil && !strings.Contains(input, marker+status) {
			t.Errorf("the status %q is not in the input", status)
		}
	})
}
