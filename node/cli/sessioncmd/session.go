package sessioncmd

import (
	"cmp"
	"fmt"
	"io"
	"strings"

	"filippo.io/age"
	"github.com/urfave/cli/v2"

	"fleet/node/api/client"
	"fleet/node/cli/cmdenv"
	"fleet/node/cli/display"
	"fleet/node/cli/remoterun"
	"fleet/node/fleet"
	"fleet/node/operator"
	"fleet/node/operator/audit"
	"fleet/node/operator/run"
	"fleet/node/operator/sessions"
	"fleet/node/protocol/sessioncast"
)

// SessionCommand returns "fleet session".
func SessionCommand(env *cmdenv.Env) *cli.Command {
	env.Offer(remoterun.RecentCommands("sessions", run.Sessions.Filters), "SESSION")
	return &cli.Command{
		Name: "session", Aliases: []string{"sessions"}, Category: cmdenv.CategoryNouns, Usage: "list, replay and kill sessions",
		Subcommands: []*cli.Command{
			env.Leaf(&cli.Command{
				Name: "ls", Aliases: []string{"list"}, Usage: "list sessions, newest first",
				Description: `Lists sessions opened with "fleet shell", "fleet exec" or ssh.

Recorded and emergency sessions are listed for a year, others for 30 days. --since
and --until take a duration (2h, 7d) or a time (yesterday, 2026-07-07). The table
shortens long values; JSON does not.

--search downloads and decrypts the recordings of the sessions that match the other
flags, so it requires --identity and the ReplaySession permission.

Examples:
  fleet session ls
  fleet session ls --host web1 --operator kim --since 7d
  fleet session ls --limit 200 -o json
  fleet session ls --since 7d --search /etc/shadow --identity auditor.key

Exit codes: 0 success, 1 request failed, 3 no quorum, 4 permission denied,
5 some recordings could not be searched, 64 usage error`,
				Flags: cmdenv.Flags([]cli.Flag{
					opt.Limit.Default(50).Define("list at most `N` sessions (default 50)"),
					opt.Host.Define("only sessions on `NODE`, a name or an ID", "node"),
					opt.Operator.Define("only sessions opened by the operator, person or lease `NAME`, or by their leases"),
					opt.User.Define("only sessions of the host account `NAME`"),
					opt.Since.Define("only sessions opened after `WHEN`, a duration or a time"),
					cmdenv.Opt.Until.Define("only sessions opened before `WHEN`; a date includes that day"),
					opt.Emergency.Define("only sessions opened with the root key"),
					opt.Search.Define("only sessions whose transcript contains `TEXT`, in any case"),
					cmdenv.Opt.Identity.Define("`FILE` with the age private key that decrypts the recordings for --search", "i"),
				}, cmdenv.ReadFlags()),
			}, cmdenv.NoArgs, sessionLs),
			env.Leaf(&cli.Command{
				Name: "show", Aliases: []string{"get"}, ArgsUsage: "SESSION", Usage: "show a session's commands, files and forwarded addresses",
				Description: `SESSION is an ID, a prefix of one, or "last" for your own most recent session.

Examples:
  fleet session show 6d5f
  fleet session show last` + cmdenv.RequestExits,
				Flags: cmdenv.ReadFlags(),
			}, cmdenv.OneArg, sessionShow),
			env.Leaf(&cli.Command{
				Name: "replay", ArgsUsage: "SESSION --identity FILE", Usage: "replay the recording of a session, or print its transcript",
				Description: `Replays a recording, even of an open session. Requires the ReplaySession permission
and the private key of one of the host's auditors, to whom recordings are encrypted:
see "fleet session recording put".

--text prints what was on the screen as lines with times. A line that was edited or
overwritten also appears as it was before, marked "erased".

Examples:
  fleet session replay 6d5f --identity auditor.key
  fleet session replay 6d5f --identity auditor.key --text
  fleet session replay 6d5f --identity auditor.key --search sudo
  fleet session replay 6d5f --identity auditor.key --speed 4 --pause 2s
  fleet session replay 6d5f --identity auditor.key --cast > session.cast

Exit codes: 0 success, 1 request failed, 3 no quorum, 4 permission denied,
5 the transcript may be incomplete, 64 usage error`,
				Flags: cmdenv.Flags([]cli.Flag{
					cmdenv.Opt.Identity.Define("`FILE` with the age private key that decrypts the recording", "i"),
					opt.Speed.Default(1).Define("play at `N` times the original speed; 0 prints everything at once (default 1)"),
					opt.Pause.Define("limit pauses to `DURATION`, such as 2s"),
					opt.Cast.Define("write the decrypted recording in asciinema format"),
					opt.Text.Define("print a transcript instead of playing the recording"),
					opt.Search.Define("print only the transcript's lines that contain `TEXT`, in any case"),
				}, cmdenv.ClientFlags()),
			}, cmdenv.OneArg, sessionReplay),
			env.Leaf(&cli.Command{
				Name: "kill", ArgsUsage: "SESSION", Usage: "kill a session and all its processes",
				Description: `Stops the session's input and kills its processes, including detached ones.
SendCommand or StartSession permits killing your own sessions, CancelCommand those of
other operators.

Examples:
  fleet session kill 6d5f

Exit codes: 0 killed or already ended, 1 request failed, 3 no quorum,
4 permission denied, 64 usage error`,
				Flags: cmdenv.Flags(cmdenv.ClientFlags(), cmdenv.TimeoutFlag()),
			}, cmdenv.OneArg, sessionKill),
			recordingCommand(env),
		},
	}
}

func sessionLs(env *cmdenv.Env, c *cli.Context) error {
	if opt.Limit.Get(c) < 1 {
		return cmdenv.Usagef("invalid --limit %d: expected 1 or more", opt.Limit.Get(c))
	}
	filter := sessions.Filter{
		Host:      opt.Host.Get(c),
		User:      opt.User.Get(c),
		Operator:  opt.Operator.Get(c),
		Since:     opt.Since.Get(c),
		Until:     cmdenv.Opt.Until.Get(c),
		Emergency: opt.Emergency.Get(c),
	}
	if _, _, err := filter.Query(env.Now()); err != nil { // report a usage error without connecting
		return err
	}
	if opt.Search.IsSet(c) {
		return sessionSearch(env, c, filter)
	}
	if cmdenv.Opt.Identity.IsSet(c) {
		return cmdenv.Usagef("--identity requires --search")
	}

	api, err := env.Connect(c)
	if err != nil {
		return err
	}
	defer api.Close()

	q, filters, err := filter.Query(env.FleetNow(api))
	if err != nil {
		return err
	}
	all, err := sessionReader(env, api).List(c.Context, q, filters, opt.Limit.Get(c))
	if err != nil {
		return err
	}

	const (
		nameWidth   = 64
		textWidth   = 32
		eventWidth  = 48
		sourceWidth = 52
	)
	t := display.NewTable("ID", "HOST", "USER", "OPERATOR",
		"BEGAN", "TOOK", "STATUS", "REASON", "DID", "EXIT", "ENDING",
		"SOURCE", "RECORDED", "PERSON", "CLIENT")
	cell := func(text string, width int) string { return display.CutWidth(display.EscapeCell(text), width) }
	for _, s := range all {
		did, more := s.FirstEvent()
		did = cell(did, eventWidth)
		if more > 0 {
			did += fmt.Sprintf(" (%d more)", more)
		}
		t.Add(
			s.CommandId[:display.ShortIDDigits],
			cell(s.Name, nameWidth),
			cell(s.User, textWidth),
			cell(s.Operator, nameWidth),
			display.Date(s.Began),
			s.Took(env.Now()),
			s.Status,
			cell(s.Reason, textWidth),
			did,
			s.Exit(),
			s.EndingText(),
			cell(s.Source, sourceWidth),
			s.Recorded,
			cell(display.PersonCell(s.Person, s.Operator), nameWidth),
			s.ClaimedAddress,
		)
	}
	t.DropEmpty(2) // PERSON and CLIENT
	noteOmissions(env, c, api, q, len(all))

	names := operator.Map(all, func(s sessions.View) string { return s.CommandId })
	result := struct {
		Sessions []sessions.View `json:"Sessions"`
	}{all}
	return env.Print(c, cmdenv.Result{Value: result, Names: names, Table: t.Write})
}

// noteOmissions keeps a list from being taken for complete if its filter is misleading or mistyped.
func noteOmissions(env *cmdenv.Env, c *cli.Context, api *client.Client, q fleet.ListSessionSummariesRequest, listed int) {
	if q.User == "root" {
		noteRootBySudo(env, c, api)
	}
	if q.Until != 0 && q.Until < q.Since {
		env.Say("--until is before --since")
	}
	if listed == 0 && q.OrPerson {
		for _, note := range audit.PersonNotes(c.Context, api, []string{q.Operator}) {
			env.Say(note)
		}
	}
}

// noteRootBySudo keeps a list of root's sessions from being taken for everyone who was root, in a fleet
// that uses personal accounts.
func noteRootBySudo(env *cmdenv.Env, c *cli.Context, api *client.Client) {
	const sampledSessions = 200
	if used, err := sessions.PersonalAccountsByHost(c.Context, api, sampledSessions); err != nil || len(used) > 0 {
		env.Say("personal accounts that could use sudo are not listed; to include them, run: fleet audit ls --user root")
	}
}

// sessionArgument returns the argument SESSION. It replaces "last" with an ID, and names that session.
func sessionArgument(env *cmdenv.Env, c *cli.Context, api *client.Client) (string, error) {
	text := c.Args().First()
	if text != run.Last {
		return text, nil
	}

	s, err := sessionReader(env, api).Find(c.Context, text, false)
	if err != nil {
		return "", err
	}
	env.Say(fmt.Sprintf("%q is session %.8s on %s (%s, %s)", text, s.CommandId, s.Name, s.Status, display.Ago(env.Now(), s.Began)))
	return s.CommandId, nil
}

func sessionShow(env *cmdenv.Env, c *cli.Context) error {
	api, end, err := env.ConnectWithin(c)
	if err != nil {
		return err
	}
	defer end()

	name, err := sessionArgument(env, c, api)
	if err != nil {
		return err
	}
	s, err := sessionReader(env, api).Describe(c.Context, name)
	if err != nil {
		return err
	}

	return env.Print(c, cmdenv.Result{Value: s, Names: []string{s.CommandId}, Table: func(w io.Writer) {
		display.WriteProperties(w,
			"ID", s.CommandId,
			"host", s.Name,
			"user", s.User,
			"operator", s.Operator,
			"reason", cmp.Or(s.Reason, s.Approval.Reason),
			"approver", s.Approval.ApprovedBy,
			"request", s.Approval.ExecutionId,
			"began", display.Date(s.Began),
			"took", s.Took(env.Now()),
			"status", s.Status,
			"why", s.Why,
			"exit", s.Exit(),
			"ending", s.EndingText(),
			"source", s.Source,
			"recorded", s.Recorded,
			"person", s.Person,
			"client", s.ClaimedAddress)
		for _, line := range s.Did {
			fmt.Fprintln(w, display.Escape(line))
		}
	}})
}

func sessionKill(env *cmdenv.Env, c *cli.Context) error {
	api, end, err := env.ConnectWithin(c)
	if err != nil {
		return err
	}
	defer end()

	name, err := sessionArgument(env, c, api)
	if err != nil {
		return err
	}
	id, ended, err := sessionReader(env, api).Kill(c.Context, name)
	if err != nil {
		return err
	}
	if ended {
		fmt.Fprintf(env.Err, "nothing to do: %s has already ended\n", id)
		return nil
	}
	return remoterun.AwaitCancelled(c.Context, env, api, id, nil)
}

func sessionReplay(env *cmdenv.Env, c *cli.Context) error {
	pause, err := opt.Pause.Duration(c)
	if err != nil {
		return err
	}
	if err := checkTranscriptFlags(c); err != nil {
		return err
	}
	keys, err := auditorKeys(env, c)
	if err != nil {
		return err
	}
	if isRecordingFile(c.Args().First()) {
		return replayFile(env, c, keys, pause)
	}

	api, end, err := env.ConnectWithin(c)
	if err != nil {
		return err
	}
	defer end()

	name, err := sessionArgument(env, c, api)
	if err != nil {
		return err
	}
	id, err := sessionReader(env, api).FindID(c.Context, name)
	if err != nil {
		return err
	}
	encrypted, err := api.Recording(c.Context, id)
	if err != nil {
		return err
	}
	defer encrypted.Close() //nolint:errcheck // only read

	if err := play(env, c, sessioncast.Open(encrypted, keys...), pause); err != nil {
		return err
	}
	if wantsTranscript(c) {
		return warnOfMissingPart(env, c, sessionReader(env, api), id)
	}
	return nil
}

func auditorKeys(env *cmdenv.Env, c *cli.Context) ([]age.Identity, error) {
	if cmdenv.Opt.Identity.Get(c) == "" {
		return nil, cmdenv.Usagef("--identity is required to decrypt the recording").WithHint("use --identity FILE with an auditor's private key")
	}
	return env.Identities(c)
}

func sessionReader(env *cmdenv.Env, api *client.Client) sessions.Reader {
	return sessions.Reader{API: api, Now: env.Now, Incomplete: func(voters []string) {
		env.Tellf("warning: session details may be incomplete; voters that did not respond: %s\n",
			display.EscapeCell(strings.Join(voters, ", ")))
	}}
}
