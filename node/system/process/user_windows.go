package process

import (
	"errors"
	"os"

	"golang.org/x/sys/windows"
)

func directoryUser(func(string, ...string) (string, error), string) (Account, bool, error) {
	return Account{}, false, nil
}

// runTool is not needed on Windows, where the native lookup covers directory services.
func runTool(string, ...string) (string, error) { return "", errors.ErrUnsupported }

func loginShell(string) string { return "" }

func isUnknownUser(err error) bool { return errors.Is(err, windows.ERROR_NONE_MAPPED) }

func ownedByUs(os.FileInfo) bool { return true }
