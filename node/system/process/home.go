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
	u, localErr := user.Lookup(name)
	if localErr == nil {
		return u.HomeDir, nil
	}

	account, found, err := directoryUser(runTool, name)
	if err != nil {
		return "", err
	}
	if !found {
		return "", localErr
	}
	return account.Home, nil
}
