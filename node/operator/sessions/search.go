package sessions

// Only auditors can decrypt recordings, so voters have no index of them. A search downloads each
// recording, and is audited like a replay.

import (
	"context"
	"errors"
	"slices"
	"time"

	"filippo.io/age"

	"fleet/node/api/client"
	"fleet/node/fleet"
	"fleet/node/operator/targets"
	"fleet/node/operator/transcript"
	"fleet/node/protocol/sessioncast"
	"fleet/node/spec/policy"
	"fleet/node/ssm"
)

// searchTime limits the time for one recording, so that a huge one does not hold up the others.
const searchTime = time.Minute

// A SearchResult says which sessions contain a text, and for which that is unknown.
type SearchResult struct {
	Matches    []Match
	Searched   int          // recordings that matched, or were read completely
	Unrecorded int          // sessions that have no recording
	Unknown    []Unsearched // sessions that did not match, but may contain the text
	Remaining  int          // older sessions that were left out once there were enough matches
}

// A Match is a session with the first line of its transcript that contains the text.
type Match struct {
	View
	Match transcript.Line `json:"Match"`
}

// Unsearched is a session whose recording could not be read completely.
type Unsearched struct {
	CommandId string `json:"CommandId"`
	Why       string `json:"Why"`
}

// Search looks for a text in the recordings of some sessions, until it has found limit matches.
func Search(ctx context.Context, api *client.Client, in []View, keys []age.Identity, text string, limit int) (*SearchResult, error) {
	if err := transcript.CheckSearch(text); err != nil {
		return nil, err
	}

	// Without this check, each session would add a denial to the audit trail.
	access, err := targets.AccessOf(ctx, api)
	if err != nil {
		return nil, err
	}
	if err := access.Check(policy.Request{Operation: policy.ReplaySession}, nil); err != nil {
		return nil, err
	}

	ctx, stop := context.WithCancelCause(ctx)
	defer stop(nil)
	return search(ctx, in, limit, func(s View) (*transcript.Line, error) {
		line, err := firstMatch(ctx, api, fleet.CommandID(s.CommandId), keys, text)
		if hasRoles := access != nil; !hasRoles && fleet.KindOf(err) == fleet.Denied {
			stop(err) // the denial holds for every host
		}
		return line, err
	})
}

func search(ctx context.Context, in []View, limit int, find func(View) (*transcript.Line, error)) (*SearchResult, error) {
	result := &SearchResult{Matches: []Match{}, Unknown: []Unsearched{}} // not null in JSON
	for i, s := range in {
		if len(result.Matches) == limit {
			result.Remaining = len(in) - i
			break
		}
		if s.Recorded == fleet.RecordedNo {
			result.Unrecorded++
			continue
		}

		line, err := find(s)
		if ctx.Err() != nil {
			return nil, context.Cause(ctx)
		}
		result.add(s, line, err)
	}
	return result, nil
}

// add counts the outcome for one session. line is nil if nothing was found.
func (r *SearchResult) add(s View, line *transcript.Line, err error) {
	switch {
	case line != nil:
		r.Searched++
		r.Matches = append(r.Matches, Match{s, *line})
	case fleet.KindOf(err) == fleet.NotFound && s.Recorded == Unknown && !s.hasStarted():
		r.Unrecorded++
	case err != nil:
		r.Unknown = append(r.Unknown, Unsearched{s.CommandId, err.Error()})
	case s.MissingPart() != "":
		r.Unknown = append(r.Unknown, Unsearched{s.CommandId, s.MissingPart()})
	default:
		r.Searched++
	}
}

// MissingPart says why a recording that reads without an error may still lack a part of its session.
// It is empty if there is no such reason. The recording of an open session is complete so far.
func (v *View) MissingPart() string {
	switch {
	case v.Recorded == fleet.RecordedPartial:
		return "the host reports that some of the recording may be missing"
	case v.Ending == Unknown:
		return "the host has not reported how the session ended, so the end of the recording may be missing"
	}
	return ""
}

// errFound ends the reading of a recording at its first match.
var errFound = errors.New("found")

// firstMatch returns the first line of a recording that contains a text, or nil.
func firstMatch(ctx context.Context, api *client.Client, id fleet.CommandID, keys []age.Identity, text string) (*transcript.Line, error) {
	tooLong := fleet.Errorf(fleet.TooLarge, "the recording could not be searched within %s", searchTime)
	ctx, cancel := context.WithTimeoutCause(ctx, searchTime, tooLong)
	defer cancel()

	encrypted, err := api.Recording(ctx, id)
	if err != nil {
		return nil, err
	}
	defer encrypted.Close()

	var found transcript.Line
	err = transcript.Search(ctx, sessioncast.Open(encrypted, keys...), text, func(line transcript.Line) error {
		found = line
		return errFound
	})
	if errors.Is(err, errFound) {
		return &found, nil
	}
	return nil, err
}

// ListOpenSince is like List, but includes the sessions that began before q.Since and were still open then.
func (r Reader) ListOpenSince(ctx context.Context, q fleet.ListSessionSummariesRequest, filters []ssm.CommandFilter, limit int) ([]View, error) {
	since := q.Since
	if since == 0 {
		return r.List(ctx, q, filters, limit)
	}

	const lookBack = 25 * time.Hour // no session lasts longer than a day
	earliest := time.Unix(0, since.Nanos()).Add(-lookBack)
	q.Since = summaryBound(earliest)
	filters = slices.Clone(filters)
	for i, f := range filters {
		if f.Key == invokedAfter {
			filters[i].Value = earliest.UTC().Format(time.RFC3339)
		}
	}

	all, err := r.List(ctx, q, filters, limit)
	return slices.DeleteFunc(all, func(v View) bool { return v.Ended != 0 && v.Ended < since }), err
}
