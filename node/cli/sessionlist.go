package cli

import (
	"cmp"
	"fmt"
	"slices"
	"strconv"
	"strings"
	"time"

	"github.com/urfave/cli/v2"

	"fleet/node/api/client"
	"fleet/node/feature/recordings"
	"fleet/node/fleet"
	"fleet/node/operator/run"
	"fleet/node/operator/targets"
	"fleet/node/ssm"
)

// The session list joins the commands of sessions with the summaries that voters store.

const (
	// Statuses of sessions that have no command.
	sessionEmergency = "Emergency"
	sessionArchived  = "Archived"

	sessionOpen    = "open"
	sessionUnknown = "unknown"
)

// sessionView is one session.
type sessionView struct {
	CommandId  string        `json:"CommandId"`
	InstanceId string        `json:"InstanceId"`
	Name       string        `json:"Name"`
	User       string        `json:"User"`
	Operator   string        `json:"Operator"`
	Reason     string        `json:"Reason,omitempty"`
	Began      fleet.Instant `json:"Began"`
	Ended      fleet.Instant `json:"Ended,omitempty"`
	Status     string        `json:"Status"`
	Why        string        `json:"Why,omitempty"` // it ended otherwise than by its user
	Did        []string      `json:"Did,omitempty"` // in a list once it is over, and the beginning of it

	Seconds   float64 `json:"Seconds,omitempty"`
	ExitCode  *int    `json:"ExitCode"`
	Signal    string  `json:"Signal,omitempty"`
	Ending    string  `json:"Ending"`
	Source    string  `json:"Source"`
	Recorded  string  `json:"Recorded"`
	Emergency bool    `json:"Emergency"`
}

// viewOfSummary describes a session that has no command.
func viewOfSummary(m fleet.SessionSummary) sessionView {
	s := sessionView{
		CommandId: string(m.CommandId), InstanceId: string(m.InstanceId), Name: m.Name, User: m.User, Operator: m.Operator,
		Reason: m.Reason, Began: m.Began, Status: sessionArchived, Did: events(m.Events), Emergency: m.Emergency,
	}
	if m.Emergency {
		s.Status = sessionEmergency
	}
	if m.Ending != "" || !m.Emergency {
		s.Ended = fleet.InstantOf((m.Began + fleet.Instant(m.Seconds)).Nanos())
	}
	s.addSummary(m)
	return s
}

// addSummary adds what the host reported; m is zero if it reported nothing.
func (s *sessionView) addSummary(m fleet.SessionSummary) {
	s.Seconds, s.ExitCode, s.Signal = cmp.Or(m.Seconds, s.Seconds), m.ExitCode, m.Signal
	s.Ending, s.Source, s.Recorded = cmp.Or(m.Ending, sessionUnknown), cmp.Or(m.Source, sessionUnknown), cmp.Or(m.Recorded, sessionUnknown)
	if m.Ending == "" && s.Ended == 0 {
		s.Ending = sessionOpen
	}
}

// lasted is how long a session took, or takes so far.
func (s *sessionView) lasted(now time.Time) string {
	d := time.Duration(s.Seconds * float64(time.Second))
	if s.Ending == sessionOpen {
		d = now.Sub(time.Unix(0, s.Began.Nanos()))
	}
	switch {
	case d <= 0:
		return sessionUnknown
	case d < time.Second:
		return max(d.Round(time.Millisecond), time.Millisecond).String()
	}
	return d.Round(time.Second).String()
}

func (s *sessionView) exit() string {
	switch {
	case s.Ending == sessionOpen:
		return ""
	case s.ExitCode == nil:
		return sessionUnknown
	case s.Signal != "":
		return fmt.Sprintf("%d/%s", *s.ExitCode, s.Signal)
	}
	return strconv.Itoa(*s.ExitCode)
}

// commandSessions reads the newest sessions that still have a command. user may be empty.
func commandSessions(c *cli.Context, api *client.Client, of ssm.ListCommandsRequest, user string, limit int) ([]sessionView, error) {
	of.Filters = slices.Concat(openedSessions.filters, of.Filters)
	var all []sessionView
	index := map[string]int{}
	for req := of; len(all) < limit; {
		var page ssm.ListCommandsResult
		if err := api.Call(c.Context, "ListCommands", req, &page); err != nil {
			return nil, err
		}
		for _, cmd := range page.Commands {
			s := sessionView{
				CommandId: cmd.CommandId, User: firstOf(cmd.RunAs, "root"), Operator: cmd.Operator,
				Reason: strings.Join(cmd.Parameters["reason"], " "), Began: fleet.InstantOf(cmd.RequestedDateTime.Nanos()), Status: statusText(cmd.Status, cmd.StatusDetails),
			}
			if len(all) == limit || user != "" && user != s.User {
				continue
			}
			if run.IsFinal(cmd.Status) {
				s.Ended = s.Began // unless its host says when: it may never have begun
			}
			index[cmd.CommandId] = len(all)
			all = append(all, s)
		}
		if req.NextToken = page.NextToken; req.NextToken == "" {
			break
		}
	}
	missing := len(all)
	for req := (ssm.ListCommandInvocationsRequest{CommandId: of.CommandId, InstanceId: of.InstanceId, Filters: of.Filters, Details: true}); missing > 0; {
		var page ssm.ListCommandInvocationsResult
		if err := api.Call(c.Context, "ListCommandInvocations", req, &page); err != nil {
			return nil, err
		}
		for _, inv := range page.CommandInvocations {
			i, ok := index[inv.CommandId]
			if !ok {
				continue
			}
			missing--
			s := &all[i]
			s.InstanceId, s.Name, s.Why = inv.InstanceId, firstOf(inv.InstanceName, inv.InstanceId), inv.TraceOutput
			for _, step := range inv.CommandPlugins {
				s.Ended = max(s.Ended, fleet.InstantOf(step.ResponseFinishDateTime.Nanos()))
				s.Seconds = max(0, time.Duration(step.ResponseFinishDateTime.Nanos()-step.ResponseStartDateTime.Nanos()).Seconds())
				s.Did = events(step.Output)
			}
		}
		if req.NextToken = page.NextToken; req.NextToken == "" {
			break
		}
	}
	return all, nil
}

// summaries reads the newest summaries that match req, by session ID.
func (e *env) summaries(c *cli.Context, api *client.Client, req fleet.ListSessionSummariesRequest, limit int) (map[string]fleet.SessionSummary, error) {
	all := map[string]fleet.SessionSummary{}
	var unanswered []string
	for len(all) < limit {
		req.MaxResults = min(limit, fleet.MaxSessionsPage)
		var page fleet.ListSessionSummariesResult
		err := api.Call(c.Context, "ListSessionSummaries", req, &page)
		if fleet.KindOf(err) == fleet.NotFound { // a release without this operation
			page.Unanswered = []string{api.Address()}
		} else if err != nil {
			return nil, err
		}
		for _, m := range page.Sessions {
			if err := m.Validate(); err != nil {
				return nil, err
			}
			all[string(m.CommandId)] = m
		}
		unanswered = append(unanswered, page.Unanswered...)
		if req.NextToken = page.NextToken; req.NextToken == "" {
			break
		}
	}
	if slices.Sort(unanswered); len(unanswered) > 0 {
		fmt.Fprintf(e.err, "warning: session details may be incomplete; voters that are unreachable or need an upgrade: %s\n",
			escapeCell(strings.Join(slices.Compact(unanswered), ", ")))
	}
	return all, nil
}

// sessionQuery reads the filters of session ls, for summaries and for commands.
func (e *env) sessionQuery(c *cli.Context) (q fleet.ListSessionSummariesRequest, filters []ssm.CommandFilter, err error) {
	q = fleet.ListSessionSummariesRequest{Host: c.String("host"), User: c.String("user"), Operator: c.String("operator")}
	if c.Bool("emergency") {
		if q.Operator != "" {
			return q, nil, usagef("--emergency cannot be used with --operator")
		}
		q.Operator = recordings.RootOperator
	}
	if filters, err = e.commandFilters(c); err != nil {
		return q, nil, err
	}
	bounds := map[string]*fleet.Instant{"InvokedAfter": &q.Since, "InvokedBefore": &q.Until}
	for _, f := range filters {
		if at, ok := parseInstant(f.Value); ok && bounds[f.Key] != nil {
			*bounds[f.Key] = fleet.Instant(min(max(at.Unix(), 1), 1<<32))
		}
	}
	return q, filters, nil
}

// listSessions returns the newest sessions that match the result of sessionQuery.
func (e *env) listSessions(c *cli.Context, api *client.Client, q fleet.ListSessionSummariesRequest, filters []ssm.CommandFilter, limit int) (all []sessionView, err error) {
	var noHost error // summaries outlive the registry's record of a removed host
	if q.Host != "" {
		n, err := targets.One(c.Context, api, q.Host, true)
		if fleet.KindOf(err) == fleet.NotFound {
			n, err = removedNode(c, api, q.Host, err)
		}
		if noHost = err; err == nil {
			q.Host = string(n.InstanceId)
		} else if fleet.KindOf(err) != fleet.NotFound {
			return nil, err
		}
	}
	if noHost == nil && q.Operator != recordings.RootOperator {
		if all, err = commandSessions(c, api, ssm.ListCommandsRequest{InstanceId: q.Host, Filters: filters}, q.User, limit); err != nil {
			return nil, err
		}
	}
	summaries, err := e.summaries(c, api, q, limit)
	if err != nil {
		return nil, err
	}
	var newest fleet.Instant
	for i := range all {
		all[i].addSummary(summaries[all[i].CommandId])
		delete(summaries, all[i].CommandId)
		newest = max(newest, all[i].Began)
	}
	for id, m := range summaries {
		s := viewOfSummary(m)
		if !m.Emergency && m.Began >= newest && e.now().Sub(time.Unix(0, m.Began.Nanos())) < 24*time.Hour {
			// It probably began between the two requests, and so is not archived.
			late, err := commandSessions(c, api, ssm.ListCommandsRequest{CommandId: id}, "", 1)
			if err != nil && fleet.KindOf(err) != fleet.NotFound {
				return nil, err
			}
			if len(late) > 0 {
				s = late[0]
				s.addSummary(m)
			}
		}
		all = append(all, s)
	}
	if len(all) == 0 {
		return nil, noHost
	}
	slices.SortStableFunc(all, func(a, b sessionView) int { return cmp.Compare(b.Began, a.Began) })
	return all[:min(len(all), limit)], nil
}

// findSessionID resolves the first argument: an ID, a prefix of one, or "last".
func (e *env) findSessionID(c *cli.Context, api *client.Client) (fleet.CommandID, error) {
	text := c.Args().First()
	id, noCommand := findCommandID(c, api, text, openedSessions)
	if fleet.KindOf(noCommand) != fleet.NotFound || !idPrefix.MatchString(text) {
		return id, noCommand
	}
	found, err := e.summaries(c, api, fleet.ListSessionSummariesRequest{Prefix: text}, 2)
	if len(found) > 1 {
		return "", fleet.Errorf(fleet.Conflict, "several sessions begin with %s", text).WithHint("list the full IDs: fleet session ls -o name")
	}
	for _, m := range found {
		return m.CommandId, nil
	}
	return "", cmp.Or(err, noCommand)
}

// findSession reads the session that the first argument names. Without details, it
// consults summaries only if there is no command.
func (e *env) findSession(c *cli.Context, api *client.Client, details bool) (*sessionView, error) {
	id, err := e.findSessionID(c, api)
	if err != nil {
		return nil, err
	}
	q := fleet.ListSessionSummariesRequest{Prefix: string(id)}
	all, err := commandSessions(c, api, ssm.ListCommandsRequest{CommandId: string(id)}, "", 1)
	switch {
	case fleet.KindOf(err) == fleet.NotFound:
	case err != nil:
		return nil, err
	case len(all) == 0:
		return nil, fleet.Errorf(fleet.NotFound, "%s is no session", id).WithHint("fleet session ls; a command: fleet command show %s", id)
	case !details:
		return &all[0], nil
	default:
		q.Since, q.Until = all[0].Began-1, all[0].Began+1
	}
	summaries, err := e.summaries(c, api, q, 2) // a full page would end the search at the first version
	if err != nil {
		return nil, err
	}
	m, ok := summaries[string(id)]
	switch {
	case len(all) > 0:
		all[0].addSummary(m)
		return &all[0], nil
	case ok:
		return new(viewOfSummary(m)), nil
	}
	return nil, fleet.Errorf(fleet.NotFound, "there is no session %s", id).WithHint("see which there are: fleet session ls")
}
