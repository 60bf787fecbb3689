package cli

import (
	"context"
	"errors"
	"fmt"
	"io"
	"slices"
	"strings"
	"time"

	"github.com/urfave/cli/v2"

	"fleet/node/api/client"
	"fleet/node/fleet"
	"fleet/node/recordings"
	"fleet/node/session"
	"fleet/node/ssm"
)

func (e *env) sessionCommand() *cli.Command {
	return &cli.Command{
		Name: "session", Aliases: []string{"sessions"}, Category: categoryNouns, Usage: "who was on which host, and what was done there",
		Subcommands: []*cli.Command{
			leaf(&cli.Command{
				Name: "ls", Aliases: []string{"list"}, Usage: "list sessions, the newest first",
				Description: `Shells, commands of "fleet exec", and all that came by ssh.

Examples:
  fleet session ls
  fleet session ls --limit 200 -o json

Exit codes: 0 done, 1 the request failed, 3 no quorum, 4 not allowed, 64 usage`,
				Flags: flags([]cli.Flag{&cli.IntFlag{Name: "limit", Value: 50, Usage: "show the newest `N` (default 50)"}},
					outputFlag(), staleFlag(), clientFlags(), timeoutFlag()),
			}, 0, 0, e.sessionLs),
			leaf(&cli.Command{
				Name: "show", Aliases: []string{"get"}, ArgsUsage: "SESSION", Usage: "show a session: commands, files and forwarded addresses",
				Description: `Examples:
  fleet session show 6d5f
  fleet session show last

Exit codes: 0 done, 1 the request failed, 3 no quorum, 4 not allowed, 64 usage`,
				Flags: flags(outputFlag(), staleFlag(), clientFlags(), timeoutFlag()),
			}, 1, 1, e.sessionShow),
			leaf(&cli.Command{
				Name: "replay", ArgsUsage: "SESSION --identity FILE", Usage: "show the recording of a session as it was",
				Description: `Recordings are sealed to the auditors of the host (sessions.auditors in its
fleet.yaml): only who holds the private key of one can see them, and only who may
ReplaySession gets them. A session that goes on is shown as far as it is.

Examples:
  fleet session replay 6d5f --identity auditor.key
  fleet session replay 6d5f --identity auditor.key --speed 4 --pause 2s
  fleet session replay 6d5f --identity auditor.key --cast > session.cast

Exit codes: 0 done, 1 the request failed, 3 no quorum, 4 not allowed, 64 usage`,
				Flags: flags(identityFlag(), []cli.Flag{
					&cli.Float64Flag{Name: "speed", Value: 1, Usage: "`N` times as fast as it was; 0 shows all at once (default 1)"},
					&cli.StringFlag{Name: "pause", Usage: "`DURATION` of the longest pause, such as 2s"},
					&cli.BoolFlag{Name: "cast", Usage: "write the recording itself, for asciinema"},
				}, clientFlags()),
			}, 1, 1, e.sessionReplay),
			leaf(&cli.Command{
				Name: "kill", ArgsUsage: "SESSION", Usage: "end a session, and all that runs in it",
				Description: `What was typed there is read no more, and its processes are ended, also those that
were to go on without a terminal. Who may SendCommand or StartSession may end his
own, with CancelCommand those of others.

Examples:
  fleet session kill 6d5f

Exit codes: 0 it is over, or was so already, 1 the request failed, 3 no quorum,
4 not allowed, 64 usage`,
				Flags: flags(clientFlags(), timeoutFlag()),
			}, 1, 1, e.sessionKill),
		},
	}
}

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
}

// sessions reads the newest sessions, or the one with an ID.
func (e *env) sessions(c *cli.Context, api *client.Client, id fleet.CommandID, limit int) ([]sessionView, error) {
	ofSessions := openedSessions.filters
	var all []sessionView
	index := map[string]int{}
	for req := (ssm.ListCommandsRequest{CommandId: string(id), Filters: ofSessions}); len(all) < limit; {
		var page ssm.ListCommandsResult
		if err := api.Call(c.Context, "ListCommands", req, &page); err != nil {
			return nil, err
		}
		for _, cmd := range page.Commands[:min(len(page.Commands), limit-len(all))] {
			s := sessionView{
				CommandId: cmd.CommandId, User: firstOf(cmd.RunAs, "root"), Operator: cmd.Operator,
				Reason: strings.Join(cmd.Parameters["reason"], " "), Began: fleet.InstantOf(cmd.RequestedDateTime.Nanos()), Status: statusText(cmd.Status, cmd.StatusDetails),
			}
			if isFinal(cmd.Status) {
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
	for req := (ssm.ListCommandInvocationsRequest{CommandId: string(id), Filters: ofSessions, Details: true}); missing > 0; {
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
				s.Did = events(step.Output)
			}
		}
		if req.NextToken = page.NextToken; req.NextToken == "" {
			break
		}
	}
	return all, nil
}

// events are the lines of what a session did.
func events(output string) []string {
	return slices.DeleteFunc(strings.Split(output, "\n"), func(line string) bool { return line == "" })
}

// soFar is what a session that goes on did until now, if its host says it soon.
func soFar(ctx context.Context, api *client.Client, id fleet.CommandID) string {
	const first, next = 3 * time.Second, 300 * time.Millisecond // until a piece of it comes
	ctx, cancel := context.WithCancel(ctx)
	defer cancel()
	late := time.AfterFunc(first, cancel)
	defer late.Stop()
	var did strings.Builder
	_ = api.Watch(ctx, fleet.WatchCommandRequest{CommandId: id, Live: &fleet.LiveOutput{}}, func(ev fleet.WatchEvent) error {
		if ev.Output != nil {
			did.Write(ev.Output.Stdout)
			late.Reset(next)
		}
		return nil
	}) // it ends with an error, being cut off
	return did.String()
}

// reachSession connects, within --timeout, and finds the session that the first
// argument means; end closes the connection.
func (e *env) reachSession(c *cli.Context) (api *client.Client, s *sessionView, end func(), err error) {
	api, leave, err := e.connectWithin(c)
	if err != nil {
		return nil, nil, nil, err
	}
	defer func() {
		if err != nil {
			leave()
		}
	}()
	id, err := findCommandID(c, api, c.Args().First(), openedSessions)
	if err != nil {
		return nil, nil, nil, err
	}
	all, err := e.sessions(c, api, id, 1)
	if err == nil && len(all) == 0 {
		return nil, nil, nil, fleet.Errorf(fleet.NotFound, "%s is no session", id).WithHint("fleet session ls; a command: fleet command show %s", id)
	}
	if fleet.KindOf(err) == fleet.NotFound {
		err = fleet.Errorf(fleet.NotFound, "there is no session %s", id).WithHint("see which there are: fleet session ls")
	}
	if err != nil {
		return nil, nil, nil, err
	}
	return api, &all[0], leave, nil
}

// lasted is how long a session took, or takes so far.
func (s *sessionView) lasted(now time.Time) string {
	end := now
	if s.Ended != 0 {
		end = time.Unix(0, s.Ended.Nanos())
	}
	return max(0, end.Sub(time.Unix(0, s.Began.Nanos()))).Round(time.Second).String()
}

func (e *env) sessionLs(c *cli.Context) error {
	if c.Int("limit") < 1 {
		return usagef("--limit %d shows nothing", c.Int("limit"))
	}
	api, err := e.connect(c)
	if err != nil {
		return err
	}
	defer api.Close()
	all, err := e.sessions(c, api, "", c.Int("limit"))
	if err != nil {
		return err
	}
	var names []string
	for _, s := range all {
		names = append(names, s.CommandId)
	}
	return e.print(c, result{value: struct {
		Sessions []sessionView `json:"Sessions"`
	}{all}, names: names, table: func(w io.Writer) {
		t := newTable("ID", "HOST", "USER", "OPERATOR", "BEGAN", "TOOK", "STATUS", "REASON", "DID")
		for _, s := range all {
			did, lines := "", s.Did
			if len(lines) > 1 && strings.HasSuffix(lines[0], " sftp") {
				lines = lines[1:] // the files say more
			}
			if len(lines) > 0 {
				_, did, _ = strings.Cut(lines[0], " ") // without the time
				if more := len(lines) - 1; more > 0 {
					did += fmt.Sprintf(" (%d more)", more)
				}
			}
			t.add(s.CommandId[:8], s.Name, s.User, s.Operator, date(s.Began), s.lasted(e.now()), s.Status, s.Reason, did)
		}
		t.write(w)
	}})
}

func (e *env) sessionShow(c *cli.Context) error {
	api, s, end, err := e.reachSession(c)
	if err != nil {
		return err
	}
	defer end()
	if s.Ended == 0 {
		s.Did = events(soFar(c.Context, api, fleet.CommandID(s.CommandId)))
	} else {
		// All of it, where a list has the beginning.
		out, err := api.Output(c.Context, fleet.GetCommandOutputRequest{CommandId: fleet.CommandID(s.CommandId), InstanceId: fleet.NodeID(s.InstanceId), Stream: "stdout"})
		if err == nil {
			b, readErr := io.ReadAll(out)
			if err := errors.Join(readErr, out.Close()); err != nil {
				return err
			}
			s.Did = events(string(b))
		}
	}
	return e.print(c, result{value: s, names: []string{s.CommandId}, table: func(w io.Writer) {
		properties(w, "ID", s.CommandId, "host", s.Name, "user", s.User, "operator", s.Operator, "reason", s.Reason, "began", date(s.Began),
			"took", s.lasted(e.now()), "status", s.Status, "why", s.Why)
		for _, line := range s.Did {
			fmt.Fprintln(w, escape(line))
		}
	}})
}

func (e *env) sessionKill(c *cli.Context) error {
	api, s, end, err := e.reachSession(c)
	if err != nil {
		return err
	}
	defer end()
	id := fleet.CommandID(s.CommandId)
	if s.Ended != 0 {
		fmt.Fprintf(e.err, "nothing to do: %s ended before\n", id)
		return nil
	}
	if err := cancelCommand(c.Context, api, id, nil); err != nil {
		return err
	}
	return awaitCancelled(c.Context, api, id, nil)
}

func (e *env) sessionReplay(c *cli.Context) error {
	pause, err := durationFlag(c, "pause")
	if err != nil {
		return err
	}
	if c.String("identity") == "" {
		return usagef("whose key opens the recording?").withHint("--identity FILE, with the private key of an auditor")
	}
	keys, err := e.identities(c)
	if err != nil {
		return err
	}
	api, s, end, err := e.reachSession(c)
	if err != nil {
		return err
	}
	defer end()
	sealed, err := api.Recording(c.Context, fleet.CommandID(s.CommandId))
	if err != nil {
		return err
	}
	defer sealed.Close() //nolint:errcheck // only read
	clear := recordings.Open(sealed, keys...)
	if c.Bool("cast") {
		_, err := io.Copy(e.out, clear)
		return err
	}
	r, err := session.OpenRecording(clear)
	if err != nil {
		return err
	}
	return session.Player{Speed: c.Float64("speed"), Pause: pause}.Play(c.Context, e.out, r)
}
