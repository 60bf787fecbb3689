//go:build unix

package process

import (
	"fmt"
	"os/exec"
	"syscall"
)

// Exec replaces the current process with a program. It returns only on failure.
func Exec(argv, env []string) error {
	path, err := exec.LookPath(argv[0])
	if err != nil {
		return err
	}
	return fmt.Errorf("%s: %w", path, syscall.Exec(path, argv, env))
}
