package backup

import (
	"bytes"
	"encoding/binary"
	"hash/crc32"
	"slices"
	"strings"
	"testing"

	"filippo.io/age"

	"fleet/node/fleet"
	"fleet/node/lib/testcheck"
	"fleet/node/lib/wire"
	"fleet/raftfsm/entry"
)

// snapshotFrame encodes one row of a snapshot.
func snapshotFrame(table string, row map[string]any) []byte {
	body := wire.MustMarshal(map[string]any{"t": table, "r": wire.MustMarshal(row)})
	head := binary.BigEndian.AppendUint32(nil, uint32(len(body)))
	head = binary.BigEndian.AppendUint32(head, crc32.Checksum(body, crc32.MakeTable(crc32.Castagnoli)))
	return append(head, body...)
}

func TestNewerReleaseIsNotDamage(t *testing.T) {
	f, k := newTestFleet(t), recipient(t)
	const header = "FLEETFSM\x01"
	level := func(l uint32) []byte { return snapshotFrame("features", map[string]any{"l": l}) }
	newTable, newField := snapshotFrame("windows", map[string]any{"n": 1}), snapshotFrame("applied", map[string]any{"i": 1, "new": 1})
	wantUpgrade := func(t *testing.T, err error, kind fleet.Kind) {
		t.Helper()
		testcheck.Error(t, err, kind, "newer release")
		if !strings.Contains(fleet.HintOf(err), "upgrade fleet on this machine") {
			t.Errorf("got the hint %q", fleet.HintOf(err))
		}
	}
	for name, state := range map[string][]byte{
		"feature level":    slices.Concat([]byte(header), level(entry.MaxLevel+1)),
		"table before it":  slices.Concat([]byte(header), bytes.Repeat(newTable, 10000), level(entry.MaxLevel+1)),
		"field before it":  slices.Concat([]byte(header), newField, level(entry.MaxLevel+1)),
		"snapshot version": []byte("FLEETFSM\x02"),
	} {
		t.Run(name, func(t *testing.T) {
			state = append(state, make([]byte, 200<<10)...) // the rest, which is not read
			_, err := Read(bytes.NewReader(f.written(t, k.Recipient(), part{StatePart, state})), k)
			wantUpgrade(t, err, fleet.Invalid)
			_, err = newWriter(new(plain), f.id).State(f.id, bytes.NewReader(state))
			wantUpgrade(t, err, fleet.Conflict)
		})
	}
	t.Run("backup version", func(t *testing.T) {
		var file bytes.Buffer
		w, err := age.Encrypt(&file, k.Recipient())
		testcheck.NoError(t, err)
		_, err = w.Write(append(append([]byte(magic), version+1), f.id...))
		testcheck.NoError(t, err)
		testcheck.NoError(t, w.Close())
		_, err = Read(&file, k)
		wantUpgrade(t, err, fleet.Invalid)
	})
	t.Run("unknown table at a known level", func(t *testing.T) {
		state := slices.Concat([]byte(header), newTable, level(entry.MaxLevel))
		_, err := Read(bytes.NewReader(f.written(t, k.Recipient(), part{StatePart, state})), k)
		testcheck.Error(t, err, fleet.Corrupt, "the backup is corrupt")
	})
}

// The previous release must read the backups of a fleet that is still at its feature level.
func TestWrittenVersion(t *testing.T) {
	f := newTestFleet(t)

	file := f.inner(t, f.stateStep(t), f.end)

	if got := file[len(magic)]; got != 4 {
		t.Errorf("got version %d, want 4", got)
	}
	if !bytes.Contains(file, f.state(t)) {
		t.Error("the backup does not contain the snapshot unchanged")
	}
}
