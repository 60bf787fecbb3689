package transport

import (
	"bytes"
	"net"
	"slices"
	"testing"
)

type writeLog struct {
	net.Conn
	writes []string
}

func (l *writeLog) Write(b []byte) (int, error) {
	l.writes = append(l.writes, string(b))
	return len(b), nil
}

func TestBatch(t *testing.T) {
	var b batch
	var to writeLog
	for i, record := range bytes.Fields([]byte("a bb cc d e")) {
		if i == 1 {
			b.due.Store(5)
		}
		if n, err := b.write(&to, record); n != len(record) || err != nil {
			t.Fatalf("wrote %d bytes of %s: %v", n, record, err)
		}
	}
	if want := []string{"a", "bbccd", "e"}; !slices.Equal(to.writes, want) {
		t.Errorf("got the writes %q, want %q", to.writes, want)
	}
}
