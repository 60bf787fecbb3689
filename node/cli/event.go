package cli

import (
	"encoding/json"
	"errors"
	"fmt"
	"io"
	"strings"
	"time"

	"github.com/urfave/cli/v2"

	"fleet/node/api/client"
	"fleet/node/fleet"
	"fleet/node/operator"
	"fleet/node/operator/targets"
	"fleet/node/spec/folder"
	"fleet/node/spec/notification"
)

const eventExits = `

Exit codes: 0 success, 1 request failed, 3 no quorum, 4 permission denied,
5 events may be missing, 64 usage error`

func (e *env) eventCommand() *cli.Command {
	filterFlags := func(own ...cli.Flag) []cli.Flag {
		return flags(own, []cli.Flag{
			&cli.StringSliceFlag{Name: "on", Usage: "only events of `PRESET`, such as failure, host or window; repeatable"},
			&cli.StringFlag{Name: "pattern", Usage: "only events that match an EventBridge pattern: `JSON` or @FILE"},
			&cli.StringSliceFlag{Name: "host", Usage: "only events about `NODE`, or a node set"},
		}, readFlags())
	}
	return &cli.Command{
		Name: "event", Aliases: []string{"events"}, Category: categoryNouns, Usage: "list and follow what happens in the fleet",
		Subcommands: []*cli.Command{
			interruptible(leaf(&cli.Command{
				Name: "ls", Aliases: []string{"list"}, Usage: "list events, newest first",
				Description: `Lists the events that you may read. With both --on and --pattern, an event must match
one of them, as in a notification. Audit records are listed only if one selects them.
"fleet notify put --help" lists the presets.

Examples:
  fleet event ls --on failure --since yesterday
  fleet event ls --host web1
  fleet event ls --pattern '{"detail": {"labels": {"env": ["prod"]}}}' -o json` + eventExits,
				Flags: filterFlags(
					&cli.StringFlag{Name: "since", Usage: "only events since `WHEN`, such as 2h, yesterday or 2026-07-07"},
					&cli.StringFlag{Name: "until", Usage: "only events before `WHEN`"},
					&cli.IntFlag{Name: "limit", Value: 50, Usage: "list at most `N` events; 0 lists all (default 50)"},
				),
			}, 0, 0, e.eventLs)),
			interruptible(leaf(&cli.Command{
				Name: "watch", Aliases: []string{"follow"}, Usage: "print events as they happen",
				Description: `Runs until you interrupt it. If its voter fails, it continues on another without losing
or repeating an event. With -o json, it prints one event per line.

Examples:
  fleet event watch
  fleet event watch --on failure --since 1h -o json` + eventExits,
				Flags: filterFlags(
					&cli.StringFlag{Name: "since", Usage: "start with the events since `WHEN`, such as 10m or today"},
					&cli.IntFlag{Name: "limit", Usage: "exit after `N` events"},
				),
			}, 0, 0, e.eventWatch)),
		},
	}
}

// eventLs prints tables and names as they arrive, because the list can be long.
func (e *env) eventLs(c *cli.Context) error {
	form, n := c.String("output"), 0
	whole, all := form == formJSON || form == formYAML, []fleet.Event{}
	missing, err := e.eachEvent(c, false, func(event *fleet.Event) error {
		if n++; whole {
			all = append(all, *event)
			return nil
		}
		if n == 1 && form == formTable {
			fmt.Fprintf(e.out, eventRow, "TIME", "", "SUMMARY")
		}
		return e.printEvent(c, event)
	})
	if err != nil {
		return err
	}
	if n == 0 {
		e.say("no events match")
	} else if n == c.Int("limit") && !c.IsSet("limit") {
		e.say(fmt.Sprintf("these are the newest %d events; list all with --limit 0", n))
	}
	if whole {
		err = e.print(c, result{value: fleet.ListEventsResult{Events: all}})
	}
	if err == nil && missing > 0 {
		e.warnOfMissingLines(missing)
		return exitError(ExitPart)
	}
	return err
}

func (e *env) warnOfMissingLines(n uint64) {
	e.warningLines([]fleet.Warning{{
		Message: "the voters that answered lack " + count(int(n), "line") + " of the audit trail, so events may be missing", Remedy: "fleet audit verify",
	}})
}

// eventRow is not a row of a table, which would cut the summary at the terminal's edge.
const eventRow = "%-19s  %1s %s\n"

func (e *env) printEvent(c *cli.Context, event *fleet.Event) error {
	when, mark := event.Time, ""
	if t, err := time.Parse(time.RFC3339, when); err == nil {
		when = t.Local().Format(time.DateTime)
	}
	if event.Failure() {
		mark = "!"
	}
	return e.print(c, result{value: event, names: []string{event.ID}, table: func(w io.Writer) {
		fmt.Fprintf(w, eventRow, escapeCell(when), mark, escapeCell(event.Summary()))
	}})
}

func (e *env) eventWatch(c *cli.Context) error {
	missing, err := e.eachEvent(c, true, func(event *fleet.Event) error {
		switch c.String("output") {
		case formJSON:
			line, err := json.Marshal(event)
			if err == nil {
				_, err = fmt.Fprintln(e.out, escapeJSON(string(line)))
			}
			return err
		case formYAML:
			fmt.Fprintln(e.out, "---")
		}
		return e.printEvent(c, event)
	})
	if err == nil && missing > 0 {
		return exitError(ExitPart)
	}
	return err
}

var errEnoughEvents = errors.New("the limit is reached")

// eachEvent calls each for the events that the flags select, and counts the missing audit lines.
func (e *env) eachEvent(c *cli.Context, follow bool, each func(*fleet.Event) error) (missing uint64, _ error) {
	req, err := e.eventRequest(c)
	if err != nil {
		return 0, err
	}
	api, err := e.connect(c)
	if err != nil {
		return 0, err
	}
	defer api.Close()
	if c.IsSet("host") {
		nodes, err := nodesOf(c, api, c.StringSlice("host"))
		if err != nil {
			return 0, err
		}
		if len(nodes) == 0 {
			return 0, fleet.Errorf(fleet.NotFound, "no host matches --host")
		}
		req.InstanceIds = operator.Map(targets.IDs(nodes), func(id string) fleet.NodeID { return fleet.NodeID(id) })
	}
	req.Follow = follow
	left := c.Int("limit")
	err = api.Events(c.Context, req, func(b *client.EventBatch) error {
		if missing += b.Missing; follow && b.Missing > 0 {
			e.warnOfMissingLines(b.Missing)
		}
		for i := range b.Events {
			if err := each(&b.Events[i]); err != nil {
				return err
			}
			if left--; left == 0 {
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

// eventRequest reads and checks the flags that need no connection.
func (e *env) eventRequest(c *cli.Context) (req fleet.ListEventsRequest, err error) {
	if c.Int("limit") < 0 {
		return req, usagef("invalid --limit %d: expected 0 or more", c.Int("limit"))
	}
	for _, flag := range []struct {
		name string
		to   *fleet.Instant
	}{{"since", &req.Since}, {"until", &req.Until}} {
		if c.IsSet(flag.name) {
			t, err := parseWhen(flag.name, c.String(flag.name), e.now(), flag.name == "until")
			if err != nil {
				return req, err
			}
			*flag.to = fleet.Instant(min(max(float64(t.UnixMilli())/1000, 1), 9e9)) // the range of nanoseconds
		}
	}
	if req.Until != 0 && req.Until <= req.Since {
		return req, usagef("--until must be later than --since")
	}
	filter := &fleet.Notification{On: c.StringSlice("on")}
	if notification.Normalize(filter); c.IsSet("on") && len(filter.On) == 0 {
		return req, usagef("--on is empty")
	}
	if c.IsSet("pattern") {
		text := []byte(c.String("pattern"))
		if path, ok := strings.CutPrefix(c.String("pattern"), "@"); ok {
			if text, err = e.readInput(path, folder.MaxWindowFile); err != nil {
				return req, err
			}
		}
		if filter.Pattern, err = folder.ParsePattern(text); err != nil {
			return req, err
		}
	}
	req.On, req.Pattern = filter.On, filter.Pattern
	_, err = notification.NewFilter(filter)
	return req, err
}
