package process

import "errors"

// Become does not work here: Windows has no way for it.
func Become([]string, []string) error {
	return errors.New("replacing the running process is not supported on Windows")
}
