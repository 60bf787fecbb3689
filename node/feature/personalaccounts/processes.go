package personalaccounts

// This file kills the processes of an account, and writes to their terminals.

import (
	"context"
	"fmt"
	"os"
	"slices"
	"strings"
	"syscall"
	"time"

	"fleet/node/fleet"
	"fleet/node/lib/sleep"
)

const (
	killTimeout = 3 * time.Second
	killPoll    = 10 * time.Millisecond

	// terminalTimeout limits the wait for a terminal that nobody reads.
	terminalTimeout = 50 * time.Millisecond
	maxTerminals    = 32

	// readingTime lets a terminal's last line reach its user before the programs that show it are killed.
	readingTime = 200 * time.Millisecond
)

func (*system) processes(a fleet.PersonalAccount, s selection) ([]userProcess, error) {
	var groupIDs []string
	if !s.isEverything() {
		local, err := readRecords(groupFile)
		if err != nil {
			return nil, err
		}
		for _, name := range s.groups {
			groupIDs = append(groupIDs, local[name][fieldID]) // a missing group matches nothing
		}
	}

	table, err := readProcessTable()
	if err != nil {
		return nil, err
	}
	return table.find(idText(a), groupIDs, s.sudo), nil
}

// kill repeats its search until it finds nothing, because a process can fork in between.
func (db *system) kill(ctx context.Context, a fleet.PersonalAccount, s selection) error {
	killing, cancel := context.WithTimeout(context.WithoutCancel(ctx), killTimeout)
	defer cancel()

	killedManager := false
	for {
		found, err := db.processes(a, s)
		if err != nil {
			return err
		}
		if len(found) == 0 {
			break
		}

		for _, p := range found {
			if p.implicit && !p.inSession {
				killedManager = true
			}
			killIfUnchanged(p.procStatus)
		}
		if !sleep.For(killing, killPoll) {
			return fmt.Errorf("process %d is still running", found[0].pid)
		}
	}

	if killedManager {
		forgetUserManager(ctx, a)
	}
	return nil
}

// killIfUnchanged checks a process again after taking a handle, in case its PID has been reused.
func killIfUnchanged(p procStatus) {
	handle, err := os.FindProcess(p.pid)
	if err != nil {
		return // it has exited
	}
	defer handle.Release() //nolint:errcheck // it cannot fail on Linux

	if now, alive := readStatus(p.pid); alive && now.uid == p.uid && now.name == p.name {
		_ = handle.Kill() // the next search finds a survivor
	}
}

// forgetUserManager keeps systemd from reporting the host as degraded because the account's manager was
// killed. The errors only mean that the unit is already gone.
func forgetUserManager(ctx context.Context, a fleet.PersonalAccount) {
	unit := "user@" + idText(a) + ".service"
	_, _ = runTool(ctx, "systemctl", "stop", unit) // waits until systemd has noticed the exit
	_, _ = runTool(ctx, "systemctl", "reset-failed", unit)
}

// tell is best effort, like wall(1).
func (db *system) tell(a fleet.PersonalAccount, text string) {
	running, _ := db.processes(a, everything) // the caller reports that error

	var told []string
	for _, p := range running {
		terminal := terminalOf(p.pid)
		if p.uid != idText(a) || terminal == "" || slices.Contains(told, terminal) || len(told) == maxTerminals {
			continue
		}
		told = append(told, terminal)
		writeToTerminal(terminal, "\r\nfleet: "+text+"\r\n")
	}
	if len(told) > 0 {
		sleep.For(context.Background(), readingTime)
	}
}

// terminalOf returns the pseudoterminal from which a process reads, or "".
func terminalOf(pid int) string {
	input := fmt.Sprintf("/proc/%d/fd/0", pid)
	path, err := os.Readlink(input)
	if err != nil || !strings.HasPrefix(path, "/dev/pts/") {
		return ""
	}

	// In a container, the same name belongs to another terminal.
	theirs, theirsErr := os.Stat(input)
	ours, oursErr := os.Stat(path)
	if theirsErr != nil || oursErr != nil || !os.SameFile(theirs, ours) {
		return ""
	}
	return path
}

func writeToTerminal(path, text string) {
	terminal, err := os.OpenFile(path, os.O_WRONLY|syscall.O_NOCTTY|syscall.O_NONBLOCK, 0)
	if err != nil {
		return // it has been closed
	}
	defer terminal.Close()

	if terminal.SetWriteDeadline(time.Now().Add(terminalTimeout)) == nil {
		_, _ = terminal.WriteString(text) // the next session shows the reason for a kill too
	}
}
