package upgrade

// The samples are data that released binaries stored; see testdata/samples/README.md.

import (
	"bytes"
	"encoding/json"
	"io"
	"maps"
	"os"
	"path/filepath"
	"reflect"
	"slices"
	"strings"
	"testing"

	"fleet/node/lib/testcheck"
	"fleet/raftfsm"
)

const samplesDir = "testdata/samples"

// firstLevel is the feature level of the first release.
const firstLevel = 3

// recordedSummaries returns the summary that is stored with each sample, by the sample's name.
func recordedSummaries(t *testing.T) map[string]summary {
	t.Helper()
	entries, err := os.ReadDir(samplesDir)
	testcheck.NoError(t, err)

	all := map[string]summary{}
	for _, e := range entries {
		if e.IsDir() {
			var s summary
			testcheck.NoError(t, json.Unmarshal(readFile(t, filepath.Join(samplesDir, e.Name(), summaryFile)), &s))
			all[e.Name()] = s
		}
	}
	return all
}

// TestSamples checks that this tree computes the same state and audit trail from each stored
// directory and backup as a release did.
func TestSamples(t *testing.T) {
	t.Parallel()
	for name, want := range recordedSummaries(t) {
		t.Run(name, func(t *testing.T) {
			t.Parallel()
			got, voter := summarize(t, filepath.Join(samplesDir, name))

			if !reflect.DeepEqual(got.Voter, want.Voter) {
				t.Errorf("the voter's log replays to\n%+v\nbut in release %s to\n%+v", got.Voter, want.ComputedBy, want.Voter)
			}
			if !maps.Equal(got.Backups, want.Backups) {
				t.Errorf("the backups open as\n%+v\nbut in release %s as\n%+v", got.Backups, want.ComputedBy, want.Backups)
			}
			checkTrail(t, voter)
			checkSnapshot(t, voter.FSM)
		})
	}
}

// checkTrail compares the replayed audit lines with those that the voter itself wrote.
func checkTrail(t *testing.T, voter *replayed) {
	t.Helper()
	if len(voter.lines) == 0 {
		return
	}

	stored := readFile(t, filepath.Join(voter.dir, "quorum", "audit", "000000000001.jsonl"))
	for i, want := range strings.Split(strings.TrimSpace(string(stored)), "\n") {
		// A snapshot covers the lines that were not replayed.
		if got, ok := voter.lines[uint64(i+1)]; ok && got != want {
			t.Errorf("the first audit line that differs is\n%s\nbut the voter wrote\n%s", got, want)
			return
		}
	}
}

// checkSnapshot checks that a voter can start from the first snapshot that it takes after an upgrade.
func checkSnapshot(t *testing.T, voter *raftfsm.FSM) {
	t.Helper()
	var snapshot bytes.Buffer
	testcheck.NoError(t, voter.WriteState(&snapshot))

	restored := raftfsm.New(voter.Store().Fleet().ID)
	testcheck.NoError(t, restored.Restore(io.NopCloser(&snapshot)))
	if restored.Hash() != voter.Hash() {
		t.Errorf("a snapshot restores to the state %s, want %s", restored.Hash(), voter.Hash())
	}
}

// TestSamplesCoverEachRelease checks that the samples hold what makes them worth replaying.
// TestSamples shows that the summaries are true.
func TestSamplesCoverEachRelease(t *testing.T) {
	t.Parallel()
	summaries := recordedSummaries(t)

	for release, pinned := range releases {
		s, ok := summaries[release]
		if !ok {
			t.Errorf("release %s has no sample; see %s/README.md", release, samplesDir)
			continue
		}

		if s.Voter.Entries[1] == 0 || s.Voter.Entries[pinned.level] == 0 {
			t.Errorf("%s: got the entries %v, want a log from level 1 to level %d", release, s.Voter.Entries, pinned.level)
		}
		if len(s.Voter.Rejected) == 0 {
			t.Errorf("%s: the log has no rejected entry", release)
		}
		if got := s.Backups[release+".backup"].State.Level; got != pinned.level {
			t.Errorf("%s: the backup has level %d, want %d", release, got, pinned.level)
		}

		const firstWithRuns = 5
		if state := s.Voter.State; state.OpenCommands == 0 || (pinned.level >= firstWithRuns && state.OpenRuns == 0) {
			t.Errorf("%s: got %d open commands and %d open runs, want some", release, state.OpenCommands, state.OpenRuns)
		}
	}
}

func TestSamplesCoverUpgrades(t *testing.T) {
	t.Parallel()
	summaries := recordedSummaries(t)

	upgraded := summaries["0.1.0-to-0.6.0"]
	for level := uint32(firstLevel); level <= 8; level++ {
		if got := upgraded.Voter.Entries[level]; got < 20 {
			t.Errorf("the upgraded fleet has %d entries at level %d, want at least 20", got, level)
		}
	}
	isEnvelope := func(b backupSummary) bool { return b.Envelope }
	if !slices.ContainsFunc(slices.Collect(maps.Values(upgraded.Backups)), isEnvelope) {
		t.Error("no backup of the upgraded fleet is an envelope")
	}

	if got := summaries["0.6.0-at-level-7"].Voter.State.Level; got != 7 {
		t.Errorf("the fleet with one old voter has level %d, want 7", got)
	}
	if got := summaries["0.3.0-recovered"].Voter.Entries; got[1] > 0 || got[5] == 0 || got[8] == 0 {
		t.Errorf("the recovered fleet has the entries %v, want a snapshot that is followed by levels 5 to 8", got)
	}
}
