package recordings

import (
	"testing"
	"time"

	"fleet/node/fleet"
	"fleet/node/lib/testcheck"
	"fleet/node/peer/rpc"
	"fleet/node/system/disk"
	"fleet/raftfsm/state"
)

func (voter) ID() fleet.NodeID { return web1 }

func TestCleanupRecordingIsLimited(t *testing.T) {
	const onVoter, elsewhere = 1, 2
	const chunks = 16
	full := disk.New("/proc", 1<<30, time.Now) // it reports no free space
	k := NewStore(voter{dir: t.TempDir(), budget: full, store: state.New()})
	putCommand(k, onVoter, web1, "kim", "")
	putCommand(k, elsewhere, web2, "kim", "")
	record := func(session int, n uint32) error {
		return k.appendChunk(&rpc.RecordRequest{Command: sessionID(session), N: n, Sealed: make([]byte, cleanupLength/chunks)})
	}

	testcheck.Error(t, record(elsewhere, 0), fleet.Unavailable, "no disk space")
	for n := range uint32(chunks) {
		testcheck.NoError(t, record(onVoter, n))
	}
	testcheck.Error(t, record(onVoter, chunks), fleet.Unavailable, "no disk space")
}
