package recordings

// Sessions are listed from an index of summaries, so a recording without a summary would not appear.
// This file reconstructs such summaries. A session can have several, and the stage of each is a
// number that ranks how complete it is.

import (
	"context"
	"errors"
	"os"

	"fleet/node/fleet"
	"fleet/node/lib/sleep"
	"fleet/raftfsm/entry"
)

// backfill adds summaries for recordings that have none, such as those that earlier
// releases stored. Without the command, only the time of the last write is known.
func (k *Store) backfill(ctx context.Context) error {
	entries, err := os.ReadDir(k.dir())
	if err != nil {
		return ignoreMissing(err)
	}

	// Wait until this voter has caught up. Commands that it has not applied yet would be mistaken
	// for pruned ones.
	for {
		_, err := k.host.Read(ctx)
		if err == nil {
			break
		}
		if !sleep.For(ctx, reportRetry) {
			return err
		}
	}

	stages, err := k.index.longTermStages()
	if err != nil {
		return err
	}

	for _, e := range entries {
		if err := k.backfillRecording(e, stages[fleet.CommandID(e.Name())]); err != nil {
			return err
		}
	}
	return nil
}

// backfillRecording adds a summary for the file of a recording, if that improves on the stored one.
// storedStage is how complete that one is, or 0 if there is none.
func (k *Store) backfillRecording(file os.DirEntry, storedStage int) error {
	if storedStage > stageOrphan {
		return nil
	}
	s := &fleet.SessionSummary{CommandId: fleet.CommandID(file.Name()), Recorded: fleet.RecordedYes}
	if namedAfterSession := s.Validate() == nil; !namedAfterSession {
		return nil
	}
	if c := k.host.Store().Command(s.CommandId); c != nil && c.DocumentName == entry.SessionDocument {
		return k.addFromCommand(s, c)
	}

	// The command is gone, so the recording is an orphan, whose summary has only an ID and a time.
	if storedStage == stageOrphan {
		return nil
	}
	info, err := file.Info()
	if err != nil {
		return nil //nolint:nilerr // the next backfill tries again
	}
	s.Began = fleet.InstantOf(info.ModTime().UnixNano())
	return k.index.add(s)
}

// longTermStages returns the highest stage of each recorded or emergency session. The index has
// one file of those for each day. After an error, the remaining days are still read.
func (x *index) longTermStages() (map[fleet.CommandID]int, error) {
	stages := map[fleet.CommandID]int{}
	days, err := x.days()
	for _, date := range days {
		scanErr := x.scan(date+longTerm, "", func(s *fleet.SessionSummary) {
			stages[s.CommandId] = max(stages[s.CommandId], stage(s))
		})
		err = errors.Join(err, scanErr)
	}
	return stages, err
}
