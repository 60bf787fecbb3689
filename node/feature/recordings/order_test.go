package recordings

import (
	"bytes"
	"errors"
	"io"
	"math"
	"testing"

	"fleet/node/lib/testcheck"
	"fleet/node/lib/wire"
	"fleet/node/protocol/sessioncast"
)

// cappedBuffer fails once it is larger than any recording in these tests.
type cappedBuffer struct{ bytes.Buffer }

func (b *cappedBuffer) Write(p []byte) (int, error) {
	if b.Len() > 1024 {
		return 0, errors.New("the recording does not end")
	}
	return b.Buffer.Write(p)
}

// A host chooses the numbers of its chunks.
func TestHighestChunkNumberEndsARecording(t *testing.T) {
	var stored bytes.Buffer
	testcheck.NoError(t, wire.WriteFrame(&stored, sessioncast.Frame(math.MaxUint32, []byte("chunk"))))
	want := stored.String()

	var merged cappedBuffer
	gap, err := writeInOrder([]*part{newPart(io.NopCloser(&stored))}, 0, &merged)
	testcheck.NoError(t, err)
	if !gap || merged.String() != want {
		t.Errorf("got %q and the gap %t, want the chunk once, after a gap", merged.String(), gap)
	}
}
