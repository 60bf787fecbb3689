package identity

import (
	"os"
	"testing"

	"fleet/node/lib/passphrase"
)

func TestMain(m *testing.M) {
	passphrase.Work = 10
	os.Exit(m.Run())
}
