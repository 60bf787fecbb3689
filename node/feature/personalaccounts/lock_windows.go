package personalaccounts

import (
	"errors"
	"os"
)

// Windows has no personal accounts, so nothing is ever locked.

func lockShared(string) (*os.File, error) { return nil, errors.ErrUnsupported }
func tryLock(string) (*os.File, error)    { return nil, errors.ErrUnsupported }
func unlock(*os.File)                     {}
