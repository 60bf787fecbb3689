package sessioncmd

import (
	"bufio"
	"errors"
	"fmt"
	"io"
	"strings"
	"time"

	"github.com/urfave/cli/v2"

	"fleet/node/cli/cmdenv"
	"fleet/node/cli/display"
	"fleet/node/fleet"
	"fleet/node/operator"
	"fleet/node/operator/sessions"
	"fleet/node/operator/transcript"
)

// maxSearchedSessions limits the sessions whose recordings "session ls --search" reads.
const maxSearchedSessions = 10_000

func wantsTranscript(c *cli.Context) bool { return opt.Text.Get(c) || opt.Search.IsSet(c) }

// checkTranscriptFlags rejects the flags of "session replay" that a transcript would ignore.
func checkTranscriptFlags(c *cli.Context) error {
	if wantsTranscript(c) && (opt.Cast.Get(c) || opt.Speed.IsSet(c) || opt.Pause.IsSet(c)) {
		return cmdenv.Usagef("--text and --search cannot be used with --cast, --speed or --pause")
	}
	if opt.Search.IsSet(c) {
		return transcript.CheckSearch(opt.Search.Get(c))
	}
	return nil
}

// printTranscript prints the lines of a decrypted recording, or those that match --search.
func printTranscript(env *cmdenv.Env, c *cli.Context, plain io.Reader) error {
	out := bufio.NewWriter(env.Out)
	lines := 0
	printLine := func(line transcript.Line) error {
		lines++
		_, err := fmt.Fprintln(out, line.Format(time.Local))
		return err
	}

	var err error
	if opt.Search.IsSet(c) {
		err = transcript.Search(c.Context, plain, opt.Search.Get(c), printLine)
	} else {
		err = transcript.Read(c.Context, plain, printLine)
	}
	if err := out.Flush(); err != nil {
		return err
	}

	if errors.Is(err, transcript.ErrNotEmulated) {
		env.Say("warning: " + err.Error())
		return cmdenv.ExitError(cmdenv.ExitPart)
	}
	if err == nil && lines == 0 && opt.Search.IsSet(c) {
		env.Say("no lines match")
	}
	return err
}

// warnOfMissingPart keeps a reader from taking the transcript of a partial recording for the whole session.
func warnOfMissingPart(env *cmdenv.Env, c *cli.Context, reader sessions.Reader, id fleet.CommandID) error {
	const details = true
	s, err := reader.Find(c.Context, string(id), details)
	if err != nil { // a recording can outlive its session's entry, as after a restore
		env.Say("warning: it is unknown whether the recording is complete: " + err.Error())
		return cmdenv.ExitError(cmdenv.ExitPart)
	}

	if why := s.MissingPart(); why != "" {
		env.Say("warning: " + why)
		return cmdenv.ExitError(cmdenv.ExitPart)
	}
	return nil
}

// sessionSearch lists the sessions whose recordings contain --search.
func sessionSearch(env *cmdenv.Env, c *cli.Context, filter sessions.Filter) error {
	if err := transcript.CheckSearch(opt.Search.Get(c)); err != nil {
		return err
	}
	keys, err := auditorKeys(env, c)
	if err != nil {
		return err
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

	// Sessions that are missing from the list may contain the text.
	listIsComplete := true
	reader := sessionReader(env, api)
	warn := reader.Incomplete
	reader.Incomplete = func(voters []string) {
		listIsComplete = false
		warn(voters)
	}

	all, err := reader.ListOpenSince(c.Context, q, filters, maxSearchedSessions+1)
	if err != nil {
		return err
	}
	if len(all) > maxSearchedSessions {
		all = all[:maxSearchedSessions]
		listIsComplete = false
		env.Say(fmt.Sprintf("warning: only the newest %d sessions are searched; use --until for older ones", len(all)))
	}

	noteOmissions(env, c, api, q, len(all))

	finished := env.WhileWaiting(c, "searching "+display.Count(len(all), "session"))
	found, err := sessions.Search(c.Context, api, all, keys, opt.Search.Get(c), opt.Limit.Get(c))
	finished()
	if err != nil {
		return err
	}

	if err := printMatches(env, c, found); err != nil {
		return err
	}
	if !listIsComplete || len(found.Unknown) > 0 {
		return cmdenv.ExitError(cmdenv.ExitPart)
	}
	return nil
}

func printMatches(env *cmdenv.Env, c *cli.Context, found *sessions.SearchResult) error {
	const matchWidth = 120

	t := display.NewTable("ID", "HOST", "USER", "PERSON", "TIME", "FIRST MATCH")
	for _, m := range found.Matches {
		text := display.CutWidth(display.EscapeCell(m.Match.Text), matchWidth)
		t.Add(m.CommandId[:display.ShortIDDigits], display.EscapeCell(m.Name), display.EscapeCell(m.User),
			display.EscapeCell(cmdenv.FirstOf(m.Person, m.Operator)), display.Date(m.Match.At), text)
	}

	names := operator.Map(found.Matches, func(m sessions.Match) string { return m.CommandId })
	result := struct {
		Sessions   []sessions.Match      `json:"Sessions"`
		Unsearched []sessions.Unsearched `json:"Unsearched"`
	}{found.Matches, found.Unknown}
	if err := env.Print(c, cmdenv.Result{Value: result, Names: names, Table: t.Write}); err != nil {
		return err
	}

	for _, s := range found.Unknown {
		env.Say(fmt.Sprintf("warning: session %.8s was not searched completely: %s", s.CommandId, display.EscapeCell(s.Why)))
	}
	env.Say(searchSummary(found))
	return nil
}

// searchSummary counts the matches, and the sessions that the search says nothing about.
func searchSummary(found *sessions.SearchResult) string {
	parts := []string{fmt.Sprintf("found in %d of %s", len(found.Matches), display.Count(found.Searched, "recording"))}
	if n := len(found.Unknown); n > 0 {
		parts = append(parts, fmt.Sprintf("%d not searched completely", n))
	}
	if found.Unrecorded > 0 {
		parts = append(parts, display.Count(found.Unrecorded, "session")+" without a recording")
	}
	if found.Remaining > 0 {
		parts = append(parts, display.Count(found.Remaining, "older session")+" not searched because of --limit")
	}
	return strings.Join(parts, "; ")
}
