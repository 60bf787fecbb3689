package run

// The output of a whole command, for front ends that show, search or save it.
//
// A stream (stdout or stderr of one host) is stored only up to a limit. Of the "total" bytes that
// the command wrote, "kept" bytes can be fetched. If the rest was dropped, the host reports the
// stream's last bytes, its "end", with its result:
//
//	|<---- kept ---->|.... not stored ....|<- end ->|
//	|<------------------- total ------------------->|

import (
	"bytes"
	"context"
	"errors"
	"fmt"
	"io"
	"regexp"
	"strings"

	"fleet/node/api/client"
	"fleet/node/fleet"
	"fleet/node/operator"
	"fleet/node/spec/nodeset"
)

// briefOutput is how many bytes of each host's stream are held in memory. The rest is fetched.
const briefOutput = 4 << 10

// EndOf returns the end of a stream whose stored part is incomplete, or "" if it is unknown.
func EndOf(ctx context.Context, api *client.Client, req fleet.GetCommandOutputRequest) (string, error) {
	// The results of all hosts arrive, but only one host's ends need to stay in memory.
	keepOnlyRequestedEnds := func(i *fleet.InvocationEvent) {
		Shorten(i, 0)
		if i.InstanceId != req.InstanceId {
			i.Stdout.End, i.Stderr.End = "", ""
		}
	}

	// Even after an error, answers has the results that arrived before it.
	answers, err := fetchResultsSoFar(ctx, api, req.CommandId, keepOnlyRequestedEnds)
	result := answers.Final[req.InstanceId]
	return Stream(&result, req.Stream).End, err
}

// writeEnd writes a line about the bytes that were not stored, followed by the stream's end.
func writeEnd(w io.Writer, kept, total uint64, end string) error {
	if kept >= total {
		return nil
	}

	lost := total - kept
	lost -= min(lost, uint64(len(end)))
	_, err := fmt.Fprintf(w, "\n[fleet: about %s were not stored]\n%s", operator.Size(lost), end)
	return err
}

// CopyWithEnd is Copy, but follows a truncated stream with a marker line and the stream's end.
func CopyWithEnd(ctx context.Context, api *client.Client, req fleet.GetCommandOutputRequest, w io.Writer) (kept, total uint64, err error) {
	kept, total, err = Copy(ctx, api, req, w)
	if err != nil || kept >= total {
		return kept, total, err
	}

	end, err := EndOf(ctx, api, req)
	if err == nil {
		err = writeEnd(w, kept, total, end)
	}
	return kept, total, err
}

// An Excerpt is the start and the end of a stream.
type Excerpt struct {
	Start, End string // End is empty unless Cut is set, and if the host did not report it
	Cut        bool
	Total      uint64
}

// ReadExcerpt returns up to limit bytes from each end of a stream.
func ReadExcerpt(ctx context.Context, api *client.Client, req fleet.GetCommandOutputRequest, limit int) (Excerpt, error) {
	var stored bytes.Buffer // hosts limit what they store
	kept, total, err := Copy(ctx, api, req, &stored)
	if err != nil {
		return Excerpt{Total: total}, err
	}

	text := stored.Bytes()
	truncated := kept < total
	if !truncated && len(text) <= 2*limit {
		return Excerpt{Start: string(text), Total: total}, nil
	}

	excerpt := Excerpt{Start: string(text[:min(limit, len(text))]), Cut: true, Total: total}
	if truncated {
		// The stored part lacks the end, which the host reports separately.
		excerpt.End, err = EndOf(ctx, api, req)
		return excerpt, err
	}
	excerpt.End = string(text[len(text)-limit:])
	return excerpt, nil
}

// fetchGroupsSoFar returns the results so far, and the hosts grouped by identical result.
func fetchGroupsSoFar(ctx context.Context, api *client.Client, id fleet.CommandID) (*Answers, []Group, error) {
	a, err := fetchResultsSoFar(ctx, api, id, func(i *fleet.InvocationEvent) { Shorten(i, briefOutput) })
	if err != nil {
		return nil, nil, err
	}

	return a, a.Groups(nil), nil
}

// WriteResults writes the output of the hosts that have finished, once for each distinct result.
func WriteResults(ctx context.Context, api *client.Client, id fleet.CommandID, w io.Writer) error {
	a, groups, err := fetchGroupsSoFar(ctx, api, id)
	if err != nil {
		return err
	}

	if _, err := fmt.Fprintf(w, "command %s: %s\n", id, a.Totals()); err != nil {
		return err
	}
	if missing := a.Missing(); len(missing) > 0 {
		if _, err := fmt.Fprintf(w, "no result yet: %s\n", nodeset.Fold(missing)); err != nil {
			return err
		}
	}

	for _, g := range groups {
		if err := writeResult(ctx, api, id, g, fleet.StreamStdout, w); err != nil {
			return err
		}
		if g.Example.Stderr.Total > 0 {
			if err := writeResult(ctx, api, id, g, fleet.StreamStderr, w); err != nil {
				return err
			}
		}
	}
	return nil
}

func writeResult(ctx context.Context, api *client.Client, id fleet.CommandID, g Group, stream string, w io.Writer) error {
	if _, err := fmt.Fprintf(w, "\n--- %s: %s, %s ---\n", nodeset.Fold(g.Hosts), Outcome(g.Example), stream); err != nil {
		return err
	}

	r, err := open(ctx, api, id, g.Example, stream)
	if err != nil {
		// Note the failure in the text, so that the other groups are still written.
		_, err = fmt.Fprintf(w, "[fleet: the output cannot be read: %s]\n", err)
		return err
	}
	defer r.Close() //nolint:errcheck // read only

	kept, err := io.Copy(w, r)
	if err != nil {
		return err
	}
	output := Stream(&g.Example, stream)
	return writeEnd(w, uint64(kept), output.Total, output.End)
}

// A GroupMatch is a line that hosts with the same result have. Line is 0 in the end of truncated output.
type GroupMatch struct {
	Match
	Hosts []string
}

// Found is the result of FindText.
type Found struct {
	Matches []GroupMatch
	More    bool
	Unread  []string // output that was not searched
}

// FindText returns up to limit lines that contain a text, in any case, from the hosts that have finished.
func FindText(ctx context.Context, api *client.Client, id fleet.CommandID, text string, limit int) (f Found, _ error) {
	pattern, err := regexp.Compile("(?i)" + regexp.QuoteMeta(text))
	if err != nil || text == "" {
		return f, operator.Usagef("enter a text to search for")
	}

	_, groups, err := fetchGroupsSoFar(ctx, api, id)
	if err != nil {
		return f, err
	}

	for _, g := range groups {
		err := f.searchGroup(ctx, api, id, g, pattern, limit)
		if errors.Is(err, errTooManyMatches) {
			f.More = true
			break
		}
		if err != nil {
			return f, err
		}
	}
	return f, nil
}

// searchGroup adds the matches in one group's output. It returns errTooManyMatches if f would
// have more than limit.
func (f *Found) searchGroup(ctx context.Context, api *client.Client, id fleet.CommandID, g Group, pattern *regexp.Regexp, limit int) error {
	hosts := nodeset.Fold(g.Hosts)
	addMatch := func(m Match) error {
		if len(f.Matches) == limit {
			return errTooManyMatches
		}
		f.Matches = append(f.Matches, GroupMatch{Match: m, Hosts: g.Hosts})
		return nil
	}
	addUnread := func(err error) {
		f.Unread = append(f.Unread, fmt.Sprintf("%s: %s", hosts, err))
	}

	search := Search{Pattern: pattern, Each: addMatch}
	_, searchErr := search.Host(ctx, api, id, g.Example, addUnread)

	// Report the gaps even if the search stopped early.
	for _, stream := range []string{fleet.StreamStdout, fleet.StreamStderr} {
		if output := Stream(&g.Example, stream); output.Kept < output.Total {
			f.Unread = append(f.Unread, fmt.Sprintf("%s: a part of %s was not stored, and cannot be searched", hosts, stream))
		}
	}
	if searchErr != nil {
		return searchErr
	}
	return searchEnds(id, &g.Example, pattern, addMatch)
}

// searchEnds calls each for the matches in the ends of truncated streams. Search.Host misses
// those, because they are in the event and not in the stored output.
func searchEnds(id fleet.CommandID, i *fleet.InvocationEvent, pattern *regexp.Regexp, each func(Match) error) error {
	for _, stream := range []string{fleet.StreamStdout, fleet.StreamStderr} {
		for line := range strings.Lines(Stream(i, stream).End) {
			if !pattern.MatchString(line) {
				continue
			}

			text := strings.TrimSuffix(line, "\n")
			match := Match{CommandId: id, InstanceId: i.InstanceId, Name: i.Name, Stream: stream, Text: text}
			if err := each(match); err != nil {
				return err
			}
		}
	}
	return nil
}
