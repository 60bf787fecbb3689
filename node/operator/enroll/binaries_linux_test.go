package enroll

import (
	"os"
	"path/filepath"
	"testing"

	"fleet/node/fleet"
	"fleet/node/protocol/upgradeorder"
)

// localSSH is an ssh that starts a shell on this machine. Its own id makes sudo unnecessary.
const localSSH = `#!/bin/sh
dir=$(dirname "$0")
echo 'echo 0' >"$dir/id"
chmod +x "$dir/id"
PATH=$dir:$PATH exec /bin/sh
`

func TestUploadIsVerified(t *testing.T) {
	dir := t.TempDir()
	script := filepath.Join(dir, "ssh")
	if err := os.WriteFile(script, []byte(localSSH), 0o700); err != nil {
		t.Fatal(err)
	}
	h := &host{binary: filepath.Join(dir, "upload")}
	h.SSH.Program = script
	if err := h.logIn(t.Context()); err != nil {
		t.Fatal(err)
	}
	defer h.shell.Close()

	binary := Binary{Path: script, Program: upgradeorder.Program{Size: int64(len(localSSH))}}
	expectError(t, "wrong digest", h.upload(t.Context(), binary), "different SHA-256")
	binary.Digest = fleet.Sum([]byte(localSSH))
	expectError(t, "right digest", h.upload(t.Context(), binary), "")
}
