package process

import (
	"os"
	"os/exec"
	"syscall"
	"time"
)

// killTree ends the child's process group.
func (p *Process) killTree(ended <-chan struct{}) (survivors int) {
	signalGroup(p.id.PID, syscall.SIGTERM)
	select {
	case <-ended:
	case <-time.After(p.spec.Grace):
	}
	signalGroup(p.id.PID, syscall.SIGKILL)
	select {
	case <-ended:
		return 0
	case <-time.After(killTimeout):
		return 1
	}
}

func (g *group) directory() *os.File { return nil }

func createIn(*syscall.SysProcAttr, *os.File) {}

// closeOnExec does nothing on macOS, so children can inherit descriptors that this process inherited.
func closeOnExec() {}

func forkElsewhere(*exec.Cmd, *os.File, *os.File) (bool, error) { return false, nil }
