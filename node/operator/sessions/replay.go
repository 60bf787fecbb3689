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
	Cut            bool    // truncated at the size limit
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

func readReplay(from io.Reader, limit int) (*Replay, error) {
	recording, err := sessioncast.OpenRecording(from)
	if err != nil {
		return nil, err
	}

	r := &Replay{Frames: []Frame{parseSizeFrame(0, recording.Size)}}
	var text strings.Builder
	screen := playback.NewScreen(&text, 0)
	at := 0.0
	for {
		text.Reset()
		e, err := recording.Next()
		if err == nil {
			err = screen.Show(e)
		}
		if err != nil {
			if !errors.Is(err, io.EOF) {
				r.Damage = err.Error()
			}
			return r, nil
		}

		at = max(at, e.At)
		frame := Frame{At: at, Text: text.String()}
		switch {
		case e.Kind == "resize" && e.Channel == 0:
			frame = parseSizeFrame(at, e.Text)
		case frame.Text == "":
			if e.Kind == "shown" && e.Channel != 0 {
				r.OtherTerminals = true
			}
			continue
		case e.Kind != "shown": // no terminal driver has added carriage returns
			frame.Text = strings.ReplaceAll(frame.Text, "\n", "\r\n")
		}

		limit -= frameCost + len(frame.Text)
		if limit < 0 {
			r.Cut = true
			return r, nil
		}
		r.Frames = append(r.Frames, frame)
	}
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
