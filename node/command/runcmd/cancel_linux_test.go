package runcmd

import (
	"context"
	"fmt"
	"os"
	"os/exec"
	"path/filepath"
	"strconv"
	"strings"
	"syscall"
	"testing"
	"time"

	"fleet/node/fleet"
	"fleet/node/lib/testcheck"
)

// treeScript writes three PIDs to dir/tree: its own, a child in a new session, and a
// background child. All of them ignore SIGTERM.
func treeScript(dir string) string {
	return fmt.Sprintf(`trap '' TERM INT HUP
echo begun
(setsid sh -c 'trap "" TERM; echo $$ >> %[1]s/tree; sleep 600' &)
sh -c 'echo $$ >> %[1]s/tree; sleep 600' &
echo $$ >> %[1]s/tree
wait`, dir)
}

// tree waits for the script to write its PIDs.
func tree(t *testing.T, dir string) (pids []int) {
	t.Helper()
	for deadline := time.Now().Add(20 * time.Second); ; time.Sleep(5 * time.Millisecond) {
		b, _ := os.ReadFile(filepath.Join(dir, "tree"))
		if words := strings.Fields(string(b)); len(words) >= 3 && strings.HasSuffix(string(b), "\n") {
			for _, w := range words {
				n, err := strconv.Atoi(w)
				if err != nil {
					t.Fatal(err)
				}
				pids = append(pids, n)
			}
			return pids
		}
		if time.Now().After(deadline) {
			t.Fatalf("the script wrote %q", b)
		}
	}
}

// gone fails the test for each process that is still running.
func gone(t *testing.T, pids []int) {
	t.Helper()
	for _, pid := range pids {
		if alive(pid) {
			t.Errorf("process %d survived", pid)
			_ = syscall.Kill(pid, syscall.SIGKILL)
		}
	}
}

// A process tree that ignores SIGTERM is dead by the time of the result, which includes its output.
func TestCancelEndsTheWholeTree(t *testing.T) {
	dir := t.TempDir()
	w := newWorld(time.Now().Round(0))
	h := w.newHost(t, t.TempDir(), nil)
	h.start()
	h.deliver(t, w.delivery(w.shell(1, treeScript(dir))))
	pids := tree(t, dir)
	if a := h.cancel(t, w.cancellation(1)); a.State != Accepted {
		t.Fatalf("cancelled: %+v", a)
	}
	results, details := h.reports(t, 1)
	if r := results[0]; r.State != fleet.Cancelled || r.Code != 128+int32(syscall.SIGKILL) {
		t.Errorf("result %+v", r.Result)
	}
	if got := string(details[0].Steps[0].Stdout.Inline); got != "begun\n" {
		t.Errorf("output %q", got)
	}
	gone(t, pids)
}

// A graceful agent shutdown kills all of a command's processes.
func TestAnOrderlyStopEndsTheWholeTree(t *testing.T) {
	dir := t.TempDir()
	w := newWorld(time.Now().Round(0))
	h := w.newHost(t, t.TempDir(), nil)
	h.start()
	h.deliver(t, w.delivery(w.shell(1, treeScript(dir))))
	pids := tree(t, dir)
	h.stop()
	if err := <-h.ended; err != nil {
		t.Error(err)
	}
	h.stop = nil
	gone(t, pids)
	e, _ := h.journal.Lookup(commandKey(1))
	if e.Finished == nil {
		t.Fatal("no result in the journal")
	}
}

// cancelFile makes the agent of a test cancel its command.
const cancelFile = "cancel"

// agentThatCancels runs in a subprocess. It accepts a command, cancels it, prints the answer,
// and runs until it is killed.
func agentThatCancels(h *host, w *world, dir string) {
	if a, err := h.Deliver(context.Background(), w.delivery(w.shell(1, treeScript(dir)))); err != nil || a.State != Accepted {
		fmt.Printf("answer %d, %v\n", a.State, err)
	}
	for {
		b, _ := os.ReadFile(filepath.Join(dir, "tree"))
		if len(strings.Fields(string(b))) >= 3 {
			break
		}
		time.Sleep(5 * time.Millisecond)
	}
	a, err := h.Cancel(context.Background(), w.cancellation(1))
	fmt.Printf("cancel %d, %v\n", a.State, err)
	select {}
}

// If the agent is killed during a cancel, the next agent kills the remaining processes and
// reports Cancelled, as journaled.
func TestCancelAndKillTheAgent(t *testing.T) {
	dir := t.TempDir()
	for name, content := range map[string]string{"begin": strconv.FormatInt(time.Now().UnixNano(), 10), cancelFile: ""} {
		testcheck.NoError(t, os.WriteFile(filepath.Join(dir, name), []byte(content), 0o600))
	}
	lines := make(chan string, 16)
	start := func() *exec.Cmd {
		cmd := exec.Command(os.Args[0])
		cmd.Env = append(os.Environ(), agentVariable+"="+dir)
		cmd.Stderr = os.Stderr
		cmd.Stdout = lineWriter(lines)
		testcheck.NoError(t, cmd.Start())
		t.Cleanup(func() { _ = cmd.Process.Kill(); _ = cmd.Wait() })
		return cmd
	}
	next := func(prefix string) string {
		t.Helper()
		for {
			select {
			case l := <-lines:
				if strings.HasPrefix(l, prefix) {
					return l
				}
			case <-time.After(30 * time.Second):
				t.Fatalf("the agent does not say %q", prefix)
			}
		}
	}
	first := start()
	if got := next("cancel"); got != "cancel 1, <nil>" {
		t.Fatalf("it says %q", got)
	}
	pids := tree(t, dir)
	testcheck.NoError(t, first.Process.Kill())
	_ = first.Wait()
	left := 0
	for _, pid := range pids {
		if alive(pid) {
			left++
		}
	}
	if left == 0 {
		t.Skip("no processes were left: the machine is too slow for this test")
	}
	start()
	if got := next("result"); !strings.HasPrefix(got, "result Cancelled cancelled; ") || !strings.Contains(got, "were killed") {
		t.Errorf("the second agent says %q", got)
	}
	gone(t, pids)
}

// lineWriter is an io.Writer that sends lines to a channel.
type lineWriter chan<- string

func (w lineWriter) Write(b []byte) (int, error) {
	for l := range strings.Lines(string(b)) {
		w <- strings.TrimSpace(l)
	}
	return len(b), nil
}
