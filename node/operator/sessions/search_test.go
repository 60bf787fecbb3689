package sessions

import (
	"strings"
	"testing"
	"time"

	"fleet/node/fleet"
	"fleet/node/lib/testcheck"
	"fleet/node/operator/transcript"
)

// A search counts a session as free of a text only if it has read all that the session showed.
func TestSearchNamesItsBlindSpots(t *testing.T) {
	type counts struct{ matches, searched, unrecorded, unknown int }
	notFound := fleet.Errorf(fleet.NotFound, "no voter has it")

	for _, c := range []struct {
		name             string
		recorded, ending string
		line             *transcript.Line
		err              error
		want             counts
	}{
		{"complete", fleet.RecordedYes, "closed", nil, nil, counts{searched: 1}},
		{"open", fleet.RecordedYes, EndingOpen, nil, nil, counts{searched: 1}},
		{"partial, with a match", fleet.RecordedPartial, "closed", &transcript.Line{}, nil, counts{matches: 1, searched: 1}},
		{"partial", fleet.RecordedPartial, "closed", nil, nil, counts{unknown: 1}},
		{"its host vanished", fleet.RecordedYes, Unknown, nil, nil, counts{unknown: 1}},
		{"its voters are offline", fleet.RecordedYes, "closed", nil, notFound, counts{unknown: 1}},
		{"not emulated", fleet.RecordedYes, "closed", nil, transcript.ErrNotEmulated, counts{unknown: 1}},
		{"not recorded", fleet.RecordedNo, "closed", nil, notFound, counts{unrecorded: 1}},
		{"never started", Unknown, Unknown, nil, notFound, counts{unrecorded: 1}},
	} {
		in := []View{{Recorded: c.recorded, Ending: c.ending}}

		r, err := search(t.Context(), in, 1, func(View) (*transcript.Line, error) { return c.line, c.err })

		testcheck.NoError(t, err)
		if got := (counts{len(r.Matches), r.Searched, r.Unrecorded, len(r.Unknown)}); got != c.want {
			t.Errorf("%s: got %+v, want %+v", c.name, got, c.want)
		}
	}
}

// A restore keeps a session's command, but neither its summary nor its recording. It may have been recorded.
func TestSearchAfterARestore(t *testing.T) {
	in := []View{{Status: "Success", Recorded: Unknown, Ending: Unknown}}

	r, err := search(t.Context(), in, 1, func(View) (*transcript.Line, error) {
		return nil, fleet.Errorf(fleet.NotFound, "no voter has it")
	})

	testcheck.NoError(t, err)
	if len(r.Unknown) != 1 || r.Unrecorded != 0 {
		t.Errorf("got %+v, want one session that was not searched", r)
	}
}

// The console has room for two lines of a transcript. It learns when there are more, and a search
// reaches beyond them.
func TestTranscriptLimits(t *testing.T) {
	const threeLines = replayHeader + `[1,"o","one\r\ntwo\r\nthree\r\n"]` + "\n"

	for _, c := range []struct {
		name, recording, search string
		lastLine                string
		cut, damaged            bool
	}{
		{name: "too large", recording: threeLines, lastLine: "two", cut: true},
		{name: "a search", recording: threeLines, search: "three", lastLine: "three"},
		{name: "truncated", recording: threeLines + `[2,"o`, search: "one", lastLine: "one", damaged: true},
	} {
		o := TranscriptOptions{Search: c.search, Zone: time.UTC, MaxBytes: 80}

		got, err := readTranscript(t.Context(), strings.NewReader(c.recording), o)

		testcheck.NoError(t, err)
		if !strings.HasSuffix(got.Text, c.lastLine+"\n") || got.Cut != c.cut || (got.Damage != "") != c.damaged {
			t.Errorf("%s: got %+v, want the last line %q, cut %v and damaged %v", c.name, got, c.lastLine, c.cut, c.damaged)
		}
	}
}
