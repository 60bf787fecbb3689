//go:build unix

package process

import (
	"fmt"
	"os/exec"
	"syscall"
)

// Become puts a program into the place of this one. It returns only when that
// fails.
func Become(argv, env []string) error {
	path, err := exec.LookPath(argv[0])
	if err != nil {
		return err
	}
	return fmt.Errorf("%s: %w", path, syscall.Exec(path, argv, env))
}
