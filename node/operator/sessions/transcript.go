package sessions

import (
	"context"
	"errors"
	"io"
	"strings"
	"time"

	"filippo.io/age"

	"fleet/node/api/client"
	"fleet/node/fleet"
	"fleet/node/operator/transcript"
	"fleet/node/protocol/sessioncast"
)

// TranscriptOptions selects the lines of LoadTranscript, and limits its work.
type TranscriptOptions struct {
	Search   string // if set, only the lines that contain it
	Zone     *time.Location
	MaxBytes int
	MaxTime  time.Duration
}

// A Transcript is what "fleet session replay --text" prints.
type Transcript struct {
	Text   string
	Lines  int
	Cut    bool   // a limit was reached before the end of the recording
	Damage string `json:",omitempty"` // why lines may be missing or garbled
}

// errLimit ends the reading of a recording at a limit of TranscriptOptions.
var errLimit = errors.New("the recording takes too long to load")

// LoadTranscript decrypts a recording, and returns its transcript up to the limits.
func LoadTranscript(ctx context.Context, api *client.Client, id fleet.CommandID, keys []age.Identity, o TranscriptOptions) (*Transcript, error) {
	if o.Search != "" {
		if err := transcript.CheckSearch(o.Search); err != nil {
			return nil, err
		}
	}
	ctx, cancel := context.WithTimeoutCause(ctx, o.MaxTime, errLimit)
	defer cancel()

	encrypted, err := api.Recording(ctx, id)
	if err != nil {
		return nil, err
	}
	defer encrypted.Close()
	return readTranscript(ctx, sessioncast.Open(encrypted, keys...), o)
}

// readTranscript treats damage after the first line as no error, because the lines before it can
// still be read.
func readTranscript(ctx context.Context, from io.Reader, o TranscriptOptions) (*Transcript, error) {
	var result Transcript
	var text strings.Builder
	add := func(line transcript.Line) error {
		formatted := line.Format(o.Zone) + "\n"
		if result.Cut || text.Len()+len(formatted) > o.MaxBytes {
			result.Cut = true
			return errLimit
		}
		text.WriteString(formatted)
		result.Lines++
		return nil
	}

	var err error
	if o.Search == "" {
		err = transcript.Read(ctx, from, add)
	} else {
		err = transcript.Search(ctx, from, o.Search, add)
	}
	result.Text = text.String()

	switch {
	case err == nil:
	case errors.Is(err, errLimit):
		result.Cut = true
	case result.Lines > 0 || errors.Is(err, transcript.ErrNotEmulated):
		result.Damage = err.Error()
	default:
		return nil, err
	}
	return &result, nil
}
