package journal

import (
	"os"
	"testing"

	"fleet/node/fleet"
	"fleet/node/lib/testcheck"
)

func TestCheckDetectsALostEnd(t *testing.T) {
	j, path := create(t)
	testcheck.NoError(t, j.Accept(key(1), acceptedOf(1)))
	testcheck.NoError(t, j.Start(key(1), 11, 0))
	durable := j.Size()
	testcheck.NoError(t, j.Spawn(key(1), spawnedOf(1))) // not synced, so a crash may lose it
	testcheck.NoError(t, j.Close())

	for size := j.Size(); size >= 0; size-- {
		testcheck.NoError(t, os.Truncate(path, size))
		err := Check(path)
		isDamaged := fleet.KindOf(err) == fleet.Corrupt
		if isDamaged != (size < durable) {
			t.Fatalf("%d bytes, of which %d were durable: %v", size, durable, err)
		}
	}
}

func TestCompactionIsNotDamage(t *testing.T) {
	j, path := create(t)
	testcheck.NoError(t, j.Refuse(key(1), acceptedOf(1), finishedOf(1)))
	oldNote, err := os.ReadFile(sizeNoteName(path))
	testcheck.NoError(t, err)

	testcheck.NoError(t, j.Compact(acceptedOf(1).Expires+int64(2*AnswerRetention)))
	testcheck.NoError(t, Check(path))

	// Release 0.4.0 leaves the note as it is.
	testcheck.NoError(t, os.WriteFile(sizeNoteName(path), oldNote, 0o600))
	testcheck.NoError(t, Check(path))
}

func TestAnOpenJournalIsNotMoved(t *testing.T) {
	_, path := create(t)
	testcheck.Error(t, MoveAway(path, path+".damaged"), fleet.Conflict, "the agent is using it")
}

func FuzzSizeNote(f *testing.F) {
	f.Add([]byte("v1 00000000000000000007 00000000000000000000 00000000000000000099\n"))
	f.Fuzz(func(t *testing.T, note []byte) {
		one := &Journal{origin: 7}
		other := &Journal{origin: 8}
		if one.notedSize(note) != 0 && other.notedSize(note) != 0 {
			t.Errorf("%q describes two journals", note)
		}
	})
}
