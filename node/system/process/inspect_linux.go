package process

// This file inspects processes that are not children of this one.

import (
	"bytes"
	"context"
	"fmt"
	"os"
	"path/filepath"
	"slices"
	"strconv"
	"strings"
	"syscall"

	"fleet/node/lib/bounded"
	"fleet/node/lib/sleep"
)

// Identify returns the identity of the process that has a PID now.
func Identify(pid int) Identity { return identify(pid, "") }

// Alive reports whether the process is still running.
func (id Identity) Alive() bool {
	boot, err := BootID()
	return err == nil && boot == id.Boot && alive(id)
}

// Name returns the short name of the process's program, or "" if it has exited.
func (id Identity) Name() string {
	name, _ := readKernelFile(procFile(id.PID, "comm"))
	return strings.TrimSuffix(string(name), "\n")
}

// Getenv returns a variable with which the process was started, or "".
func (id Identity) Getenv(name string) string {
	for _, variable := range readWords(procFile(id.PID, "environ")) {
		if value, found := strings.CutPrefix(variable, name+"="); found {
			return value
		}
	}
	return ""
}

func procFile(pid int, name string) string { return filepath.Join("/proc", strconv.Itoa(pid), name) }

// readWords reads a file of NUL-separated words. It returns none for a process that has exited.
func readWords(path string) (words []string) {
	f, err := os.Open(path)
	if err != nil {
		return nil
	}
	defer f.Close()

	content, _ := bounded.Excerpt(f, maxEnviron) // use whatever could be read
	for word := range bytes.SplitSeq(content, []byte{0}) {
		words = append(words, string(word))
	}
	return words
}

// KeepersBelow returns the keepers whose state is below dir. It leaves out one that this process runs
// under, and those of containers, where the same path is another directory.
func KeepersBelow(dir string) (keepers []Identity) {
	ancestors := map[int]bool{}
	for s, err := readStat(os.Getpid()); err == nil && s.parent > 1; s, err = readStat(s.parent) {
		ancestors[s.parent] = true
	}

	prefix := filepath.Clean(dir) + "/"
	for pid := range listPIDs() {
		args := readWords(procFile(pid, "cmdline"))
		isKeeper := len(args) > 2 && args[1] == KeeperCommand && strings.HasPrefix(args[2], prefix)
		if isKeeper && !ancestors[pid] && sharesPIDNamespace(pid) {
			keepers = append(keepers, Identify(pid))
		}
	}
	return keepers
}

func sharesPIDNamespace(pid int) bool {
	own, _ := os.Readlink("/proc/self/ns/pid") // a kernel without namespaces has neither link
	other, _ := os.Readlink(procFile(pid, "ns/pid"))
	return own == other
}

// StopKeepers makes keepers stop their children, as a cancellation does, and waits for them. A child
// that must not be killed, such as a package manager, finishes first.
func StopKeepers(ctx context.Context, keepers []Identity) error {
	for _, k := range keepers {
		signalOne(stat{pid: k.PID, start: k.Start}, syscall.SIGTERM)
	}

	for slices.ContainsFunc(keepers, Identity.Alive) {
		if !sleep.For(ctx, keeperPollInterval) {
			return fmt.Errorf("wait for the running commands to stop: %w", context.Cause(ctx))
		}
	}
	return nil
}
