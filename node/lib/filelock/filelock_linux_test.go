package filelock

import (
	"os"
	"path/filepath"
	"strconv"
	"syscall"
	"testing"
)

// A duplicate descriptor stands for the one that a child has between its fork and its exec.
func TestReleaseDoesNotWaitForChildren(t *testing.T) {
	path := filepath.Join(t.TempDir(), "lock")
	release, ok, err := Try(path)
	if !ok {
		t.Fatal("not locked:", err)
	}
	open, err := filepath.Glob("/proc/self/fd/*")
	if err != nil {
		t.Fatal(err)
	}
	copies := 0
	for _, link := range open {
		fd, err := strconv.Atoi(filepath.Base(link))
		if target, _ := os.Readlink(link); err != nil || target != path {
			continue
		}
		if fd, err = syscall.Dup(fd); err != nil {
			t.Fatal(err)
		}
		t.Cleanup(func() { _ = syscall.Close(fd) })
		copies++
	}
	release()
	if release, ok, err = Try(path); !ok || copies == 0 {
		t.Fatalf("locked again: %v, with %d copies: %v", ok, copies, err)
	}
	release()
}
