package run

import (
	"bufio"
	"bytes"
	"context"
	"errors"
	"io"
	"regexp"
	"strings"

	"fleet/node/api/client"
	"fleet/node/fleet"
)

const (
	maxMatches  = 100_000 // that are held in memory
	maxGrepLine = 64 << 10
)

var errTooManyMatches = fleet.Errorf(fleet.TooLarge, "more than %d lines match", maxMatches).
	WithHint("a narrower PATTERN, or text instead of %s", "-o json")

// Match is one line that was found.
type Match struct {
	CommandId  fleet.CommandID `json:"CommandId"`
	InstanceId fleet.NodeID    `json:"InstanceId"`
	Name       string          `json:"Name"`
	Stream     string          `json:"Stream"`
	Line       int             `json:"Line"`
	Text       string          `json:"Text"`
}

// Search finds lines in the output of hosts.
type Search struct {
	Pattern *regexp.Regexp
	Invert  bool
	Each    func(Match) error // receives each line as it was written; if nil, Matches collects them
	Matches []Match           // valid UTF-8
}

// Host searches both streams of an invocation and returns the number of matching
// lines. A stream that cannot be searched is reported to unread.
func (s *Search) Host(ctx context.Context, api *client.Client, id fleet.CommandID, i fleet.InvocationEvent, unread func(error)) (found int, err error) {
	for _, stream := range []string{fleet.StreamStdout, fleet.StreamStderr} {
		if Stream(&i, stream).Total == 0 && i.OutputError == "" {
			continue
		}
		r, err := open(ctx, api, id, i, stream)
		if err == nil {
			err = eachLine(r, func(n int, line []byte) error {
				if s.Pattern.Match(line) == s.Invert {
					return nil
				}
				found++
				return s.take(Match{id, i.InstanceId, i.Name, stream, n, string(line)})
			})
			_ = r.Close() // nothing is written
		}
		switch {
		case err == nil:
		case errors.Is(err, errTooManyMatches), ctx.Err() != nil, fleet.KindOf(err) == fleet.NoQuorum:
			return found, err
		default:
			unread(err)
		}
	}
	return found, nil
}

func (s *Search) take(m Match) error {
	if s.Each != nil {
		return s.Each(m)
	}
	if len(s.Matches) == maxMatches {
		return errTooManyMatches
	}
	m.Text = strings.ToValidUTF8(m.Text, "\ufffd")
	s.Matches = append(s.Matches, m)
	return nil
}

// eachLine calls f with each line, without its end, and its number from 1. A
// long line comes in parts of one number.
func eachLine(src io.Reader, f func(n int, line []byte) error) error {
	r := bufio.NewReaderSize(src, maxGrepLine)
	for n, whole := 1, true; ; {
		line, err := r.ReadSlice('\n')
		if len(line) > 0 && (whole || len(bytes.TrimSuffix(line, []byte("\n"))) > 0) {
			if ferr := f(n, bytes.TrimSuffix(line, []byte("\n"))); ferr != nil {
				return ferr
			}
		}
		switch whole = !errors.Is(err, bufio.ErrBufferFull); {
		case errors.Is(err, io.EOF):
			return nil
		case err != nil && whole:
			return err
		case whole:
			n++
		}
	}
}
