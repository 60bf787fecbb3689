package run

import (
	"bufio"
	"bytes"
	"cmp"
	"context"
	"errors"
	"io"
	"regexp"
	"strings"
	"unicode/utf8"

	"fleet/node/api/client"
	"fleet/node/fleet"
	"fleet/node/ssm"
	"fleet/node/trust/ops"
)

// Text returns as much of a stream as the event carries.
func Text(o fleet.OutputText) string {
	if len(o.Bytes) > 0 {
		return string(o.Bytes)
	}
	return o.Text
}

// Stream returns one of the two streams of an invocation.
func Stream(i *fleet.InvocationEvent, stream string) *fleet.OutputText {
	if stream == fleet.StreamStderr {
		return &i.Stderr
	}
	return &i.Stdout
}

// open returns the stored output of a stream: from the event if it is complete, otherwise from
// the fleet.
func open(ctx context.Context, api *client.Client, id fleet.CommandID, i fleet.InvocationEvent, stream string) (io.ReadCloser, error) {
	if text := Stream(&i, stream); !text.Truncated && i.OutputError == "" {
		return io.NopCloser(strings.NewReader(Text(*text))), nil
	}
	out, err := api.Output(ctx, fleet.GetCommandOutputRequest{CommandId: id, InstanceId: i.InstanceId, Stream: stream})
	return &reader{ReadCloser: out}, err
}

// reader wraps and records read errors, to distinguish them from write errors.
type reader struct {
	io.ReadCloser
	failed *fleet.Error
}

func (r *reader) Read(b []byte) (int, error) {
	n, err := r.ReadCloser.Read(b)
	if err != nil && !errors.Is(err, io.EOF) {
		r.failed = fleet.Errorf(fleet.Unavailable, "the output ended early: %w", err)
		return n, r.failed
	}
	return n, err
}

// Unfinished returns the status of a command on a host where it has not ended. It returns
// "" if it has ended or the status cannot be read; Copy reports why.
func Unfinished(ctx context.Context, api *client.Client, id fleet.CommandID, host fleet.NodeID) string {
	var page ssm.ListCommandInvocationsResult
	req := ssm.ListCommandInvocationsRequest{CommandId: string(id), InstanceId: string(host)}
	err := ops.ListCommandInvocations.Call(ctx, api, req, &page)
	if err != nil || len(page.CommandInvocations) == 0 || IsFinal(page.CommandInvocations[0].Status) {
		return ""
	}
	return page.CommandInvocations[0].Status
}

// WasCut reports whether a host stopped reading output that a background process held open.
func WasCut(ctx context.Context, api *client.Client, id fleet.CommandID, host fleet.NodeID) (bool, error) {
	return ResultHas(ctx, api, id, host, fleet.OutputCut)
}

// ResultHas reports whether a host's result has a reason code, such as fleet.StdoutMasked.
func ResultHas(ctx context.Context, api *client.Client, id fleet.CommandID, host fleet.NodeID, code fleet.ReasonCode) (bool, error) {
	var page ssm.ListCommandInvocationsResult
	req := ssm.ListCommandInvocationsRequest{CommandId: string(id), InstanceId: string(host)}
	err := ops.ListCommandInvocations.Call(ctx, api, req, &page)
	if err != nil || len(page.CommandInvocations) == 0 {
		return false, err
	}
	return fleet.InvocationHas(&page.CommandInvocations[0], code), nil
}

// Copy writes the stored output of a stream to w. total is the number of bytes that the host produced.
func Copy(ctx context.Context, api *client.Client, req fleet.GetCommandOutputRequest, w io.Writer) (kept, total uint64, err error) {
	out, err := api.Output(ctx, req)
	if err != nil {
		return 0, 0, err
	}
	defer out.Close() //nolint:errcheck // nothing is written

	r := &reader{ReadCloser: out}
	n, err := io.Copy(w, r)
	if r.failed != nil {
		err = cmp.Or(context.Cause(ctx), error(r.failed.WithHint("try again")))
	}
	return uint64(n), out.Total, err
}

// Written is the stored part of one stream.
type Written struct {
	Text    string
	Total   uint64 // bytes that the host produced; 0 if Running
	Running bool   // the host has not finished, so more may follow
}

// ReadSoFar returns a stream, also of a host that is still running the command. After an error, it
// returns the part that has arrived.
func ReadSoFar(ctx context.Context, api *client.Client, req fleet.GetCommandOutputRequest) (Written, error) {
	read := func(soFar bool) (Written, error) {
		var text strings.Builder
		req.SoFar = soFar
		_, total, err := Copy(ctx, api, req, &text)
		return Written{Text: text.String(), Total: total, Running: soFar}, err
	}
	unfinished := func() bool { return Unfinished(ctx, api, req.CommandId, req.InstanceId) != "" }

	// Only a finished host has stored output, and only that is divided into named steps.
	stored, storedErr := read(false)
	if fleet.KindOf(storedErr) != fleet.NotFound || req.StepName != "" {
		return stored, storedErr
	}

	partial, err := read(true)
	switch {
	case fleet.KindOf(err) == fleet.Invalid: // a voter of release 0.6.0
		return stored, storedErr
	case unfinished():
		return partial, err
	}
	return read(false) // the host may have finished meanwhile
}

// Whole returns an invocation with all its stored output. If a stream cannot be read, Whole
// reports that to the unread callback and keeps the truncated text.
func Whole(ctx context.Context, api *client.Client, id fleet.CommandID, i fleet.InvocationEvent,
	unread func(stream string, err error)) (fleet.InvocationEvent, error) {
	for _, stream := range []string{fleet.StreamStdout, fleet.StreamStderr} {
		b, err := readStream(ctx, api, id, i, stream)
		text := Stream(&i, stream)
		if err != nil {
			// These failures are not specific to one stream.
			kind := fleet.KindOf(err)
			if ctx.Err() != nil || kind == fleet.NoQuorum || kind == fleet.Denied || kind == fleet.Unauthenticated {
				return i, err
			}

			unread(stream, err)
			b = []byte(Text(*text))
		}

		// JSON encoding would replace invalid UTF-8 in a string.
		if utf8.Valid(b) {
			text.Text, text.Bytes = string(b), nil
		} else {
			text.Text, text.Bytes = "", b
		}
		text.Truncated = uint64(len(b)) < text.Total
	}
	return i, nil
}

func readStream(ctx context.Context, api *client.Client, id fleet.CommandID, i fleet.InvocationEvent, stream string) ([]byte, error) {
	r, err := open(ctx, api, id, i, stream)
	if err != nil {
		return nil, err
	}
	defer r.Close() //nolint:errcheck // read only
	return io.ReadAll(r)
}

const (
	maxMatches  = 100_000 // limits memory use
	maxGrepLine = 64 << 10
)

var errTooManyMatches = fleet.Errorf(fleet.TooLarge, "more than %d lines match", maxMatches).
	WithHint("use a narrower PATTERN, or text output instead of %s", "-o json")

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
func (s *Search) Host(ctx context.Context, api *client.Client, id fleet.CommandID, i fleet.InvocationEvent,
	unread func(error)) (found int, err error) {
	for _, stream := range []string{fleet.StreamStdout, fleet.StreamStderr} {
		if Stream(&i, stream).Total == 0 && i.OutputError == "" {
			continue
		}

		matches, err := s.searchStream(ctx, api, id, i, stream)
		found += matches
		if err != nil {
			if errors.Is(err, errTooManyMatches) || ctx.Err() != nil || fleet.KindOf(err) == fleet.NoQuorum {
				return found, err
			}
			unread(err)
		}
	}
	return found, nil
}

// searchStream returns the number of matching lines in one stream, including those before an error.
func (s *Search) searchStream(ctx context.Context, api *client.Client, id fleet.CommandID, i fleet.InvocationEvent,
	stream string) (matches int, _ error) {
	r, err := open(ctx, api, id, i, stream)
	if err != nil {
		return 0, err
	}
	defer r.Close() //nolint:errcheck // read only

	err = eachLine(r, func(n int, line []byte) error {
		if s.Pattern.Match(line) == s.Invert {
			return nil
		}
		matches++
		return s.take(Match{CommandId: id, InstanceId: i.InstanceId, Name: i.Name, Stream: stream, Line: n, Text: string(line)})
	})
	return matches, err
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

// eachLine calls f with each line, without its terminator, and its 1-based number. A long line
// is passed in several parts with the same number.
func eachLine(src io.Reader, f func(n int, line []byte) error) error {
	r := bufio.NewReaderSize(src, maxGrepLine)
	number := 1
	atLineStart := true
	for {
		part, err := r.ReadSlice('\n')
		text := bytes.TrimSuffix(part, []byte("\n"))

		// A lone terminator is an empty line, unless it ends a line that filled the buffer.
		isEmptyLine := atLineStart && len(part) == 1 && len(text) == 0
		if len(text) > 0 || isEmptyLine {
			if err := f(number, text); err != nil {
				return err
			}
		}

		switch {
		case errors.Is(err, io.EOF):
			return nil
		case errors.Is(err, bufio.ErrBufferFull):
			atLineStart = false
		case err != nil:
			return err
		default:
			atLineStart = true
			number++
		}
	}
}
