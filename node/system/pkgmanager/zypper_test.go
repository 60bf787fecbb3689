package pkgmanager

import (
	"fmt"
	"testing"

	"fleet/node/system/pkgtool"
)

func TestZypperExitCodes(t *testing.T) {
	for code := 100; code <= 107; code++ {
		same(t, fmt.Sprint("failure of ", code), zypperError(&pkgtool.ExitError{Code: code}) != nil, code >= 104)
	}
}
