package login

import "os"

func prepareProcess() error { return nil }

func executable() (string, error) { return os.Executable() }
