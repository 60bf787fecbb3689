package process

import (
	"os"
	"os/exec"
	"path/filepath"
	"syscall"
	"testing"

	"fleet/node/lib/testcheck"
)

// A host sees the processes of its containers, whose agents use the same paths as its own.
// Uninstalling fleet from the host must not stop their commands.
func TestKeepersOfContainersAreNotOurs(t *testing.T) {
	if os.Geteuid() != 0 {
		t.Skip("only root can create a PID namespace")
	}
	dir := t.TempDir()
	testcheck.NoError(t, os.WriteFile(filepath.Join(dir, KeeperCommand), []byte("echo started; read line"), 0o600))
	startKeeper := func(namespaces uintptr) (pid int) {
		cmd := exec.CommandContext(t.Context(), "sh", KeeperCommand, filepath.Join(dir, "command"))
		cmd.Dir = dir
		cmd.SysProcAttr = &syscall.SysProcAttr{Cloneflags: namespaces}
		_, err := cmd.StdinPipe() // it keeps the script waiting
		testcheck.NoError(t, err)
		stdout, err := cmd.StdoutPipe()
		testcheck.NoError(t, err)

		testcheck.NoError(t, cmd.Start())
		t.Cleanup(func() { _ = cmd.Wait() }) // it reports the signal
		_, err = stdout.Read(make([]byte, 1))
		testcheck.NoError(t, err)
		return cmd.Process.Pid
	}
	own := startKeeper(0)
	startKeeper(syscall.CLONE_NEWPID)

	if got := KeepersBelow(dir); len(got) != 1 || got[0].PID != own {
		t.Errorf("got the keepers %+v, want only the process %d", got, own)
	}
}
