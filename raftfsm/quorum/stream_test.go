package quorum

import (
	"fmt"
	"net"
	"strings"
	"testing"
)

// endlessSnapshot is a connection that fills every read with more of one snapshot.
type endlessSnapshot struct{ net.Conn }

func (endlessSnapshot) Read(b []byte) (int, error) {
	b[0] = rpcInstallSnapshot
	return len(b), nil
}

func TestOversizedSnapshotNamesItsLimit(t *testing.T) {
	c := &streamConn{Conn: endlessSnapshot{}, layer: &streamLayer{}, accepted: true}
	block := make([]byte, 1<<20)
	var err error
	for range maxSnapshot>>20 + 1 {
		_, err = c.Read(block)
	}
	if want := fmt.Sprint(int64(maxSnapshot)); err == nil || !strings.Contains(err.Error(), want) {
		t.Errorf("got %v, want a limit of %s bytes", err, want)
	}
}
