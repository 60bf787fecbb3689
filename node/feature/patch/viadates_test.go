package patch

import (
	"testing"
	"time"

	"fleet/node/lib/testcheck"
)

func TestAbsentIndexKeepsItsDate(t *testing.T) {
	v := &viaPeers{w: &worker{order: Order{Dir: t.TempDir()}}}
	now := time.Now()
	testcheck.NoError(t, v.checkDates(map[string]time.Time{"main": now, "security": now}))
	testcheck.NoError(t, v.checkDates(map[string]time.Time{"main": now}))

	if v.checkDates(map[string]time.Time{"security": now.Add(-time.Hour)}) == nil {
		t.Error("an older index was accepted")
	}
}
