package process

import "errors"

// Exec is not supported on Windows.
func Exec([]string, []string) error {
	return errors.New("replacing the running process is not supported on Windows")
}
