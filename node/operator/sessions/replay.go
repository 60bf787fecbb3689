package sessions

import (
	"context"
	"errors"
	"io"
	"strconv"
	"strings"

	"filippo.io/age"

	"fleet/node/api/client"
	"fleet/node/fleet"
	"fleet/node/operator/playback"
	"fleet/node/protocol/sessioncast"
)

const (
	// frameCost is the overhead per frame, in bytes, that counts toward a replay's size limit.
	frameCost = 64

	// Limit the terminal size: it is untrusted input from the recorded client, and a player
	// allocates every cell.
	maxColumns, maxRows = 1000, 500
)

// firstTerminal is the channel that is replayed. A session can have several terminals.
const firstTerminal = 0

// Kinds of sessioncast.Event. The others are notes, and the streams of a command without a terminal.
const (
	eventTerminalOutput = "shown"
	eventResize         = "resize"
)

// A Frame is either sanitized terminal output or a terminal resize.
type Frame struct {
	At      float64 // seconds; never less than in the previous frame
	Text    string  `json:",omitempty"`
	Columns int     `json:",omitempty"`
	Rows    int     `json:",omitempty"`
}

// A Replay is what "fleet session replay" shows, for a player that can seek.
type Replay struct {
	Frames         []Frame // the first one is a size
	Cut            bool    // truncated at the limit of size or work
	Damage         string  `json:",omitempty"` // why the rest cannot be read
	OtherTerminals bool    // the session had terminals besides the one in Frames
}

// LoadReplay decrypts a recording, up to about limit bytes of frames.
func LoadReplay(ctx context.Context, api *client.Client, id fleet.CommandID, keys []age.Identity, limit int) (*Replay, error) {
	encrypted, err := api.Recording(ctx, id)
	if err != nil {
		return nil, err
	}
	defer encrypted.Close()
	return readReplay(sessioncast.Open(encrypted, keys...), limit)
}

// readReplay converts the events of a decrypted recording to frames. Damage after the header is
// not an error, because the frames before it can still be played.
func readReplay(from io.Reader, limit int) (*Replay, error) {
	recording, err := sessioncast.OpenRecording(from)
	if err != nil {
		return nil, err
	}

	r := &Replay{Frames: []Frame{parseSizeFrame(0, recording.Size)}}

	// The screen sanitizes each event, and writes what it displays, if anything, to displayed.
	var displayed strings.Builder
	screen := playback.NewScreen(&displayed, firstTerminal)

	elapsed := 0.0
	size := 0
	work := int64(0)
	terminal := r.Frames[0]
	for {
		displayed.Reset()
		event, err := showNextEvent(recording, screen)
		if errors.Is(err, io.EOF) {
			return r, nil
		}
		if err != nil {
			r.Damage = err.Error()
			return r, nil
		}

		elapsed = max(elapsed, event.At)
		frame, visible := frameOf(event, elapsed, displayed.String())
		if !visible {
			if event.Kind == eventTerminalOutput && event.Channel != firstTerminal {
				r.OtherTerminals = true
			}
			continue
		}

		if frame.Columns > 0 {
			terminal = frame
		}
		size += frameCost + len(frame.Text)
		work += replayWork(frame, terminal.Columns*terminal.Rows)
		if size > limit || work > maxReplayWork {
			r.Cut = true
			return r, nil
		}
		r.Frames = append(r.Frames, frame)
	}
}

func showNextEvent(recording *sessioncast.Recording, screen *playback.Screen) (sessioncast.Event, error) {
	event, err := recording.Next()
	if err != nil {
		return event, err
	}
	return event, screen.Show(event)
}

// frameOf returns the frame for an event, given the text that the screen displayed for it.
func frameOf(event sessioncast.Event, at float64, text string) (_ Frame, visible bool) {
	if event.Kind == eventResize && event.Channel == firstTerminal {
		return parseSizeFrame(at, event.Text), true
	}
	if text == "" {
		return Frame{}, false
	}

	// The player is a terminal and needs CRLF, which only the output of a terminal already has.
	if event.Kind != eventTerminalOutput {
		text = strings.ReplaceAll(text, "\n", "\r\n")
	}
	return Frame{At: at, Text: text}, true
}

// parseSizeFrame reads a size such as "80x24", which is also the default.
func parseSizeFrame(at float64, size string) Frame {
	read := func(text string, fallback, most int) int {
		if n, err := strconv.Atoi(text); err == nil && n > 0 {
			return min(n, most)
		}
		return fallback
	}
	columns, rows, _ := strings.Cut(size, "x")
	return Frame{At: at, Columns: read(columns, 80, maxColumns), Rows: read(rows, 24, maxRows)}
}
