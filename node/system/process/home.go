package process

import (
	"os"
	"os/user"
)

// HomeOf returns a user's home directory; "" is the current user. Unlike LookupUser,
// it needs no privileges.
func HomeOf(name string) (string, error) {
	if name == "" {
		return os.UserHomeDir()
	}
	u, err := user.Lookup(name)
	if err == nil {
		return u.HomeDir, nil
	}
	if a, ok, err := directoryUser(runTool, name); ok || err != nil {
		return a.Home, err
	}
	return "", err
}
