package process

import "errors"

// Become does not work here: Windows has no way for it.
func Become([]string, []string) error {
	return errors.New("on Windows no program can take the place of another")
}
