package eventcmd

import (
	"encoding/json"
	"errors"
	"fmt"
	"io"
	"strings"
	"time"

	"github.com/urfave/cli/v2"

	"fleet/node/api/client"
	"fleet/node/cli/cmdenv"
	"fleet/node/cli/display"
	"fleet/node/fleet"
	"fleet/node/operator"
	"fleet/node/operator/targets"
	"fleet/node/spec/folder"
	"fleet/node/spec/notification"
)

const eventExits = `

Exit codes: 0 success, 1 request failed, 3 no quorum, 4 permission denied,
5 events may be missing, 64 usage error`

// EventCommand returns "fleet event".
func EventCommand(env *cmdenv.Env) *cli.Command {
	filterFlags := func(own ...cli.Flag) []cli.Flag {
		return cmdenv.Flags(own, []cli.Flag{
			opt.On.Define("only events of `PRESET`, such as failure, host or window; repeatable"),
			opt.Pattern.Define("only events that match an EventBridge pattern: `JSON` or @FILE"),
			opt.Host.Define("only events about `NODE`, or a node set"),
		}, cmdenv.ReadFlags())
	}
	return &cli.Command{
		Name: "event", Aliases: []string{"events"}, Category: cmdenv.CategoryNouns, Usage: "list and follow what happens in the fleet",
		Subcommands: []*cli.Command{
			cmdenv.Interruptible(env.Leaf(&cli.Command{
				Name: "ls", Aliases: []string{"list"}, Usage: "list events, newest first",
				Description: `Lists the events that you may read. With both --on and --pattern, an event must match
one of them, as in a notification. Audit records are listed only if one selects them.
"fleet notify put --help" lists the presets.

Examples:
  fleet event ls --on failure --since yesterday
  fleet event ls --host web1
  fleet event ls --pattern '{"detail": {"labels": {"env": ["prod"]}}}' -o json` + eventExits,
				Flags: filterFlags(
					opt.Since.Define("only events since `WHEN`, such as 2h, yesterday or 2026-07-07"),
					cmdenv.Opt.Until.Define("only events before `WHEN`"),
					opt.Limit.Default(50).Define("list at most `N` events; 0 lists all (default 50)"),
				),
			}, cmdenv.NoArgs, eventLs)),
			cmdenv.Interruptible(env.Leaf(&cli.Command{
				Name: "watch", Aliases: []string{"follow"}, Usage: "print events as they happen",
				Description: `Runs until you interrupt it. If its voter fails, it continues on another without losing
or repeating an event. With -o json, it prints one event per line.

Examples:
  fleet event watch
  fleet event watch --on failure --since 1h -o json` + eventExits,
				Flags: filterFlags(
					opt.Since.Define("start with the events since `WHEN`, such as 10m or today"),
					opt.Limit.Define("exit after `N` events"),
				),
			}, cmdenv.NoArgs, eventWatch)),
		},
	}
}

// eventLs prints tables and names as they arrive, because the list can be long. JSON and YAML are
// one document, which is printed at the end.
func eventLs(env *cmdenv.Env, c *cli.Context) error {
	form := cmdenv.Opt.Output.Get(c)
	printAtEnd := form == cmdenv.FormJSON || form == cmdenv.FormYAML

	count := 0
	all := []fleet.Event{}
	missing, err := eachEvent(env, c, listEvents, func(event *fleet.Event) error {
		count++
		if printAtEnd {
			all = append(all, *event)
			return nil
		}
		if count == 1 && form == cmdenv.FormTable {
			fmt.Fprintf(env.Out, eventRow, "TIME", "", "SUMMARY")
		}
		return printEvent(env, c, event)
	})
	if err != nil {
		return err
	}

	reachedDefaultLimit := count == opt.Limit.Get(c) && !opt.Limit.IsSet(c)
	if count == 0 {
		env.Say("no events match")
	} else if reachedDefaultLimit {
		env.Say(fmt.Sprintf("these are the newest %d events; list all with --limit 0", count))
	}

	if printAtEnd {
		if err := env.Print(c, cmdenv.Result{Value: fleet.ListEventsResult{Events: all}}); err != nil {
			return err
		}
	}
	if missing > 0 {
		warnOfMissingLines(env, missing)
		return cmdenv.ExitError(cmdenv.ExitPart)
	}
	return nil
}

func warnOfMissingLines(env *cmdenv.Env, n uint64) {
	env.WarningLines([]fleet.Warning{{
		Message: "the voters that answered lack " + display.Count(int(n), "line") + " of the audit trail, so events may be missing",
		Remedy:  "fleet audit verify",
	}})
}

// eventRow is the format of one event. A table would truncate the summary to the terminal width.
const eventRow = "%-19s  %1s %s\n"

func printEvent(env *cmdenv.Env, c *cli.Context, event *fleet.Event) error {
	when := event.Time
	if t, err := time.Parse(time.RFC3339, when); err == nil {
		when = t.Local().Format(time.DateTime)
	}
	var mark string
	if event.Failure() {
		mark = "!"
	}

	return env.Print(c, cmdenv.Result{Value: event, Names: []string{event.ID}, Table: func(w io.Writer) {
		fmt.Fprintf(w, eventRow, display.EscapeCell(when), mark, display.EscapeCell(event.Summary()))
	}})
}

func eventWatch(env *cmdenv.Env, c *cli.Context) error {
	missing, err := eachEvent(env, c, followEvents, func(event *fleet.Event) error {
		switch cmdenv.Opt.Output.Get(c) {
		case cmdenv.FormJSON:
			line, err := json.Marshal(event)
			if err != nil {
				return err
			}
			_, err = fmt.Fprintln(env.Out, display.EscapeJSON(string(line)))
			return err
		case cmdenv.FormYAML:
			fmt.Fprintln(env.Out, "---")
		}
		return printEvent(env, c, event)
	})
	if err != nil {
		return err
	}
	if missing > 0 {
		return cmdenv.ExitError(cmdenv.ExitPart)
	}
	return nil
}

// Values for the follow parameter of eachEvent.
const (
	listEvents   = false
	followEvents = true
)

// errEnoughEvents ends the stream of events once --limit is reached. It is not a failure.
var errEnoughEvents = errors.New("event limit reached")

// eachEvent calls each for the events that the flags select. The voters derive events from the lines
// of the audit trail; missing counts the lines that they lack.
func eachEvent(env *cmdenv.Env, c *cli.Context, follow bool, each func(*fleet.Event) error) (missing uint64, _ error) {
	req, err := eventRequest(env, c)
	if err != nil {
		return 0, err
	}
	api, err := env.Connect(c)
	if err != nil {
		return 0, err
	}
	defer api.Close()

	// An age counts from fleet time, which is known only now.
	if req.Since, req.Until, err = eventPeriod(c, env.FleetNow(api)); err != nil {
		return 0, err
	}
	if opt.Host.IsSet(c) {
		nodes, err := cmdenv.ResolveNodes(c, api, opt.Host.Get(c))
		if err != nil {
			return 0, err
		}
		if len(nodes) == 0 {
			return 0, fleet.Errorf(fleet.NotFound, "no host matches --host")
		}
		req.InstanceIds = operator.Map(targets.IDs(nodes), func(id string) fleet.NodeID { return fleet.NodeID(id) })
	}

	req.Follow = follow
	limit := opt.Limit.Get(c) // 0 is no limit
	seen := 0
	err = api.Events(c.Context, req, func(b *client.EventBatch) error {
		missing += b.Missing
		if follow && b.Missing > 0 {
			warnOfMissingLines(env, b.Missing)
		}
		for i := range b.Events {
			if err := each(&b.Events[i]); err != nil {
				return err
			}
			seen++
			if seen == limit {
				return errEnoughEvents
			}
		}
		return nil
	})
	if errors.Is(err, errEnoughEvents) {
		err = nil
	}
	return missing, err
}

// eventTime reads --since or --until. It returns 0 if the flag is not set.
func eventTime(c *cli.Context, flag string, now time.Time) (fleet.Instant, error) {
	if !c.IsSet(flag) {
		return 0, nil
	}
	endOfDay := flag == "until" // --until DATE includes that day
	t, err := cmdenv.ParseWhen(flag, c.String(flag), now, endOfDay)
	if err != nil {
		return 0, err
	}

	// Clamp the time to the range of an Instant, in Unix seconds.
	const (
		earliest = 1   // 0 means that the flag is not set
		latest   = 9e9 // still fits in int64 nanoseconds
	)
	seconds := float64(t.UnixMilli()) / 1000
	return fleet.Instant(min(max(seconds, earliest), latest)), nil
}

// eventPeriod reads --since and --until.
func eventPeriod(c *cli.Context, now time.Time) (since, until fleet.Instant, err error) {
	since, err = eventTime(c, opt.Since.Name, now)
	if err != nil {
		return 0, 0, err
	}
	until, err = eventTime(c, cmdenv.Opt.Until.Name, now)
	if err != nil {
		return 0, 0, err
	}
	if until != 0 && until <= since {
		return 0, 0, cmdenv.Usagef("--until must be later than --since")
	}
	return since, until, nil
}

// eventRequest reads and checks the flags that need no connection.
func eventRequest(env *cmdenv.Env, c *cli.Context) (req fleet.ListEventsRequest, err error) {
	if opt.Limit.Get(c) < 0 {
		return req, cmdenv.Usagef("invalid --limit %d: expected 0 or more", opt.Limit.Get(c))
	}

	if req.Since, req.Until, err = eventPeriod(c, env.Now()); err != nil {
		return req, err
	}

	filter := &fleet.Notification{On: opt.On.Get(c)}
	notification.Normalize(filter)
	if opt.On.IsSet(c) && len(filter.On) == 0 {
		return req, cmdenv.Usagef("--on is empty")
	}
	if opt.Pattern.IsSet(c) {
		filter.Pattern, err = readPatternFlag(env, c)
		if err != nil {
			return req, err
		}
	}

	req.On = filter.On
	req.Pattern = filter.Pattern
	_, err = notification.NewFilter(filter) // only to validate it; the voter applies the filter
	return req, err
}

// readPatternFlag parses --pattern, which is either the pattern itself or @FILE.
func readPatternFlag(env *cmdenv.Env, c *cli.Context) (string, error) {
	value := opt.Pattern.Get(c)
	path, isFile := strings.CutPrefix(value, "@")
	if !isFile {
		return folder.ParsePattern([]byte(value))
	}

	text, err := env.ReadInput(path, folder.MaxWindowFile)
	if err != nil {
		return "", err
	}
	return folder.ParsePattern(text)
}
