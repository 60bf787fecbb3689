package console

import (
	"context"
	"errors"
	"strings"
	"time"

	"filippo.io/age"
	"golang.org/x/sync/semaphore"

	"fleet/node/fleet"
	"fleet/node/operator"
	"fleet/node/operator/audit"
	"fleet/node/operator/sessions"
)

var sessionRoutes = []Route{
	read("sessions.list", listSessions),
	read("sessions.show", showSession),
	action("sessions.kill", killSession),
	action("sessions.replay", replaySession),
	action("sessions.transcript", transcribeSession),
}

const (
	maxSessionsListed = 10_000 // a page shows up to 1,000; a download asks for all
	maxSessionEvents  = 2000
	maxSessionReplay  = 8 << 20
	maxTranscript     = 4 << 20
	maxTranscriptTime = 20 * time.Second
)

// A sessionRow is a session with the texts of the CLI's table.
type sessionRow struct {
	Session    sessions.View
	Took, Exit string
	FirstEvent string
	MoreEvents int
}

func sessionRowOf(s sessions.View) sessionRow {
	row := sessionRow{Session: s, Took: s.Took(time.Now()), Exit: s.Exit()}
	row.Session.Ending = s.EndingText()
	row.FirstEvent, row.MoreEvents = s.FirstEvent()
	return row
}

// sessionReader returns a reader that adds its warnings to notes.
func (c *caller) sessionReader(notes *[]string) sessions.Reader {
	warn := func(voters []string) {
		names := strings.Join(voters, ", ")
		*notes = []string{"Session details may be incomplete. Unreachable voters: " + names}
	}
	return sessions.Reader{API: c.api, Now: time.Now, Incomplete: warn}
}

type sessionSearch struct {
	Filter sessions.Filter
	Limit  int
}

type sessionList struct {
	Rows  []sessionRow // without Session.Did
	More  bool         // older sessions match too
	Notes []string
}

func listSessions(ctx context.Context, c *caller, req sessionSearch) (list sessionList, _ error) {
	if req.Limit < 1 || req.Limit > maxSessionsListed {
		return list, operator.Usagef("invalid limit %d: expected 1 to %d", req.Limit, maxSessionsListed)
	}
	q, filters, err := req.Filter.Query(now(ctx))
	if err != nil {
		return list, err
	}

	all, err := c.sessionReader(&list.Notes).List(ctx, q, filters, req.Limit+1)
	if err != nil {
		return list, err
	}
	if len(all) == 0 && req.Filter.Operator != "" {
		list.Notes = append(list.Notes, audit.PersonNotes(ctx, c.api, []string{req.Filter.Operator})...)
	}

	list.More = len(all) > req.Limit
	for _, s := range first(all, req.Limit) {
		row := sessionRowOf(s)
		row.Session.Did = nil
		list.Rows = append(list.Rows, row)
	}
	return list, nil
}

// A sessionName is an ID, a prefix of one, or "last".
type sessionName struct{ ID string }

type sessionDetail struct {
	Row         sessionRow
	Events      int  // including those that were cut from Row.Session.Did
	HasIdentity bool // the console has a key for recordings
	Notes       []string
}

func showSession(ctx context.Context, c *caller, req sessionName) (d sessionDetail, _ error) {
	s, err := c.sessionReader(&d.Notes).Describe(ctx, req.ID)
	if err != nil {
		return d, err
	}

	d.Events = len(s.Did)
	d.HasIdentity = len(c.cfg.Identities) > 0
	d.Row = sessionRowOf(*s)
	d.Row.Session.Did = first(s.Did, maxSessionEvents)
	return d, nil
}

type sessionKilled struct{ AlreadyEnded bool }

func killSession(ctx context.Context, c *caller, req sessionName) (sessionKilled, error) {
	_, ended, err := sessions.Reader{API: c.api, Now: time.Now}.Kill(ctx, req.ID)
	return sessionKilled{ended}, err
}

func replaySession(ctx context.Context, c *caller, req struct{ ID fleet.CommandID }) (*sessions.Replay, error) {
	if len(c.cfg.Identities) == 0 {
		return nil, noAuditorKey()
	}

	replay, err := sessions.LoadReplay(ctx, c.api, req.ID, c.cfg.Identities, maxSessionReplay)
	return replay, explainWrongKey(err)
}

// transcribing limits how many transcripts are made at once, because the people who share a console
// also share its memory.
var transcribing = semaphore.NewWeighted(2)

type transcriptRequest struct {
	ID     fleet.CommandID
	Search string // empty for all lines
}

func transcribeSession(ctx context.Context, c *caller, req transcriptRequest) (*sessions.Transcript, error) {
	if len(c.cfg.Identities) == 0 {
		return nil, noAuditorKey()
	}
	if err := transcribing.Acquire(ctx, 1); err != nil {
		return nil, err
	}
	defer transcribing.Release(1)

	o := sessions.TranscriptOptions{Search: req.Search, Zone: now(ctx).Location(), MaxBytes: maxTranscript, MaxTime: maxTranscriptTime}
	transcript, err := sessions.LoadTranscript(ctx, c.api, req.ID, c.cfg.Identities, o)
	return transcript, explainWrongKey(err)
}

const auditorKeyHint = "the console must be started with an auditor's private key: --identity FILE, or --replay-key FILE for a shared console"

func noAuditorKey() error {
	return operator.Usagef("the console has no key to decrypt recordings").WithHint(auditorKeyHint)
}

func explainWrongKey(err error) error {
	if errors.As(err, new(*age.NoIdentityMatchError)) {
		return operator.Usagef("this recording is not encrypted to the console's key").WithHint(auditorKeyHint)
	}
	return err
}
