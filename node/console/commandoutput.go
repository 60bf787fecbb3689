package console

// The stored output of a command: viewing, searching and downloading it.

import (
	"cmp"
	"context"
	"io"
	"strings"

	"fleet/node/fleet"
	"fleet/node/operator"
	"fleet/node/operator/run"
	"fleet/node/operator/targets"
)

const (
	commandMaxOutput   = 128 << 10 // bytes of the start, and of the end, of one host's stream
	commandMaxMatches  = 200
	commandMaxDownload = 256 << 20 // bytes of all hosts, which the browser holds in memory
)

type commandStreamRef struct {
	ID     fleet.CommandID
	Host   string // a name or an ID
	Stream string
}

func (r commandStreamRef) request(ctx context.Context, c *caller) (fleet.GetCommandOutputRequest, error) {
	req := fleet.GetCommandOutputRequest{CommandId: r.ID, Stream: r.Stream}
	n, err := targets.OneOrRemoved(ctx, c.api, r.Host, true)
	if err == nil {
		req.InstanceId = n.InstanceId
	}
	return req, err
}

// A commandText is a host's stdout or stderr, possibly truncated.
type commandText struct {
	Text  string
	Cut   bool   // Text is truncated
	Total uint64 // bytes that the host wrote; 0 if that is unknown
	End   string // the end of a truncated stream, if it is known
}

type commandHostOutput struct {
	commandText
	Unfinished string // the status of a host that has no output yet
}

func commandOutput(ctx context.Context, c *caller, ref commandStreamRef) (o commandHostOutput, _ error) {
	req, err := ref.request(ctx, c)
	if err != nil {
		return o, err
	}

	// Read the status before the output. In the other order, a host that finished between the two
	// calls would appear finished but without output.
	o.Unfinished = run.Unfinished(ctx, c.api, req.CommandId, req.InstanceId)
	if o.Unfinished != "" {
		return o, nil
	}

	excerpt, err := run.ReadExcerpt(ctx, c.api, req, commandMaxOutput)
	o.commandText = commandText{
		Text:  run.Plain(excerpt.Start),
		Cut:   excerpt.Cut,
		Total: excerpt.Total,
		End:   run.Plain(excerpt.End),
	}
	return o, err
}

// commandDownload sends a host's stored stdout or stderr, followed by an event with the byte
// counts. Without a host, it sends the results of all hosts.
func commandDownload(
	ctx context.Context, c *caller, ref commandStreamRef, send func(struct{ Kept, Total uint64 }) error, s *socket,
) error {
	go s.discardInput()

	if ref.Host == "" {
		tooLarge := fleet.Errorf(fleet.TooLarge, "the output of all hosts is larger than %s", operator.Size(commandMaxDownload)).
			WithHint("download single hosts")
		return run.WriteResults(ctx, c.api, ref.ID, &limitedDownload{to: s, left: commandMaxDownload, tooLarge: tooLarge})
	}

	req, err := ref.request(ctx, c)
	if err != nil {
		return err
	}
	kept, total, err := run.CopyWithEnd(ctx, c.api, req, s) // a write fails once the page has closed the socket
	sendErr := send(struct{ Kept, Total uint64 }{kept, total})
	return cmp.Or(err, sendErr)
}

type limitedDownload struct {
	to       io.Writer
	left     int
	tooLarge error
}

func (d *limitedDownload) Write(b []byte) (int, error) {
	d.left -= len(b)
	if d.left < 0 {
		return 0, d.tooLarge
	}
	return d.to.Write(b)
}

type commandMatch struct {
	run.Match
	Hosts hostSet
}

type commandMatches struct {
	Matches []commandMatch
	More    bool
	Notes   []string
}

func commandFind(ctx context.Context, c *caller, req struct {
	ID   fleet.CommandID
	Text string
}) (m commandMatches, _ error) {
	found, err := run.FindText(ctx, c.api, req.ID, strings.TrimSpace(req.Text), commandMaxMatches)
	m.More = found.More
	m.Notes = first(found.Unread, commandPageSize)
	m.Matches = operator.Map(found.Matches, func(g run.GroupMatch) commandMatch {
		g.Text = clip(run.Plain(g.Text), commandMaxSet)
		return commandMatch{g.Match, commandHostsOf(g.Hosts)}
	})
	return m, err
}
