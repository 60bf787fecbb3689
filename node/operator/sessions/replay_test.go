package sessions

import (
	"reflect"
	"strings"
	"testing"
)

const replayHeader = `{"version":2,"width":100,"height":30}` + "\n"

var replayCases = []struct {
	name, events string
	want         Replay // without the first frame
}{
	{"output can only draw", `[1,"o","a\u001b]52;c;eA=="]` + "\n" + `[2,"o","\u0007\u001b[6n\u001b[1mb\n"]`,
		Replay{Frames: []Frame{{At: 1, Text: "a"}, {At: 2, Text: "\x1b[1mb\n"}}}},
	{"no terminal", `[0,"m","exec id"]` + "\n" + `[1,"stdout.1","YQo="]`,
		Replay{Frames: []Frame{{Text: "[exec id]\r\n"}, {At: 1, Text: "a\r\n"}}}},
	{"sizes and times are bounded", `[2,"r","65535x65535"]` + "\n" + `[1,"r","0x0"]`,
		Replay{Frames: []Frame{{At: 2, Columns: 1000, Rows: 500}, {At: 2, Columns: 80, Rows: 24}}}},
	{"second terminal", `[1,"resize.2","9x9"]` + "\n" + `[1,"terminal.2","a"]`, Replay{Frames: []Frame{}, OtherTerminals: true}},
	{"too large", `[1,"o","a"]` + "\n" + `[2,"o","` + strings.Repeat("b", 200) + `"]`, Replay{Frames: []Frame{{At: 1, Text: "a"}}, Cut: true}},
	{"truncated", `[1,"o","a"]` + "\n" + `[2,"o`,
		Replay{Frames: []Frame{{At: 1, Text: "a"}}, Damage: "recording: line 3: unexpected end of JSON input"}},
}

func TestReadReplay(t *testing.T) {
	for _, c := range replayCases {
		got, err := readReplay(strings.NewReader(replayHeader+c.events), 200)
		c.want.Frames = append([]Frame{{Columns: 100, Rows: 30}}, c.want.Frames...)
		if err != nil || !reflect.DeepEqual(*got, c.want) {
			t.Errorf("%s: got %+v, %v; want %+v", c.name, got, err, c.want)
		}
	}
}

// A few bytes can keep a browser's terminal busy for minutes. The replay is cut before them.
func TestReplayLimitsDrawing(t *testing.T) {
	for _, sequence := range []string{`\u001b[99999L`, `\u001b[99999b`, `\u001bc`, `\u001b[2J`} {
		events := `[1,"r","1000x500"]` + "\n" + `[1,"o","` + strings.Repeat(sequence, 5000) + `"]`

		got, err := readReplay(strings.NewReader(replayHeader+events), 1<<20)

		if err != nil || !got.Cut {
			t.Errorf("%s: got %d frames, cut %v, %v; want the replay to be cut", sequence, len(got.Frames), got.Cut, err)
		}
	}
}

func FuzzReadReplay(f *testing.F) {
	for _, c := range replayCases {
		f.Add(replayHeader + c.events)
	}
	f.Fuzz(func(t *testing.T, cast string) {
		r, err := readReplay(strings.NewReader(cast), 1000)
		if err != nil {
			return
		}
		var size int
		for i, frame := range r.Frames[1:] {
			size += frameCost + len(frame.Text)
			if size > 1000 || frame.At < r.Frames[i].At || frame.Columns > maxColumns || frame.Rows > maxRows || strings.Contains(frame.Text, "\x1b]") {
				t.Fatalf("frame %d is %+v, after %d bytes", i+1, frame, size)
			}
		}
	})
}
