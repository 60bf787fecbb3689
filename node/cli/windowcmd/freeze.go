package windowcmd

import (
	"errors"
	"fmt"
	"io"
	"slices"
	"strings"
	"time"

	"github.com/urfave/cli/v2"

	"fleet/node/api/client"
	"fleet/node/cli/cmdenv"
	"fleet/node/cli/defverbs"
	"fleet/node/cli/display"
	"fleet/node/cli/flagdef"
	"fleet/node/fleet"
	"fleet/node/operator"
	"fleet/node/operator/definitions"
	"fleet/node/operator/freezes"
	"fleet/node/spec/schedule"
	"fleet/node/spec/window"
)

var freezeNoun = &defverbs.Noun{Type: fleet.FreezeType, Name: "freeze", Example: "year-end"}

// periodsAfterPut is how many periods put prints; show prints all.
const periodsAfterPut = 10

// FreezeCommand returns "fleet freeze" and its subcommands.
func FreezeCommand(env *cmdenv.Env) *cli.Command {
	put := env.Leaf(&cli.Command{
		Name: "put", ArgsUsage: "NAME", Usage: "create or replace a change freeze",
		Description: `During a freeze, maintenance windows and associations that install patches do not start,
and their runs are recorded as skipped. Runs that have already started continue.
"fleet run" and "fleet patch install" are not affected. To start one window anyway, use
"fleet window run --ignore-freeze".

--from and --until take a date (2027-12-20) or a time (2027-12-20T18:00). A date includes
the whole day: --until 2028-01-03 ends at midnight between January 3 and 4.

--calendar imports the events of an iCalendar (.ics) file, except past and cancelled ones.
The file is read once: after it changes, run the command again. Recurring events are
expanded up to --horizon. All-day events are in --timezone, or else in the calendar's
own time zone (X-WR-TIMEZONE), or else in UTC.

` + defverbs.EditHelp + `

Examples:
  fleet freeze put year-end --from 2027-12-20 --until 2028-01-03
  fleet freeze put launch --from 2027-06-01T18:00 --until 2027-06-03 --timezone Europe/Berlin --window 'prod-*'
  fleet freeze put holidays --calendar holidays.ics --timezone America/New_York` + cmdenv.RequestExits,
		Flags: cmdenv.Flags([]cli.Flag{
			opt.From.Define("start at the date or time `WHEN` (default: today)"),
			cmdenv.Opt.Until.Define("end at the time `WHEN`; a date includes that whole day"),
			opt.Calendar.Define("import the events of the iCalendar `FILE`; - is stdin"),
			opt.Horizon.Define("expand recurring events up to the date `WHEN` (default: the end of the year after next)"),
			opt.Timezone.Define("time `ZONE` of dates and times, such as Europe/Berlin (default: UTC)"),
			opt.Window.Define("freeze only the windows and associations that match `PATTERN`, such as 'prod-*'; comma-separated or repeated (default: all)"),
			opt.Description.Define("describe the freeze with `TEXT`"),
		}, defverbs.EditFlags(), cmdenv.OutputFlag(), cmdenv.ClientFlags(), cmdenv.TimeoutFlag()),
	}, cmdenv.OneArg, freezePut)

	ls := env.Leaf(&cli.Command{
		Name: "ls", Aliases: []string{"list"}, Usage: "list change freezes",
		Description: `Shows the current or next period of each freeze, or the last one if all have ended.
A period ends just before the time in ENDS.

Examples:
  fleet freeze ls
  fleet freeze ls -o name` + cmdenv.RequestExits, Flags: cmdenv.ReadFlags(),
	}, cmdenv.NoArgs, cmdenv.Connected(freezeLs))

	show := env.Leaf(&cli.Command{
		Name: "show", Aliases: []string{"get"}, ArgsUsage: "NAME", Usage: "show a freeze's periods and the runs that it skips",
		Description: "Examples:\n  fleet freeze show year-end\n  fleet freeze show year-end -o json" + cmdenv.RequestExits,
		Flags:       cmdenv.ReadFlags(),
	}, cmdenv.OneArg, cmdenv.Connected(freezeShow))

	rm := cmdenv.Find(defverbs.DefinitionVerbs(env, freezeNoun), "rm")
	rm.Usage = "delete change freezes"
	rm.Description = "Windows start again at their next scheduled time. Skipped runs are not repeated.\n\n" + rm.Description

	return &cli.Command{
		Name: "freeze", Aliases: []string{"freezes"}, Category: cmdenv.CategoryNouns, Usage: "manage change freezes, during which windows do not start",
		Subcommands: []*cli.Command{put, ls, show, rm},
	}
}

// checkFreezeFlags rejects a calendar together with --from or --until.
func checkFreezeFlags(c *cli.Context) error {
	imported := opt.Calendar.IsSet(c)
	switch {
	case imported && (opt.From.IsSet(c) || cmdenv.Opt.Until.IsSet(c)):
		return cmdenv.Usagef("--calendar cannot be used with --from or --until").
			WithHint("to limit recurring events, use --horizon")
	case !imported && opt.Horizon.IsSet(c):
		return cmdenv.Usagef("--horizon requires --calendar")
	}
	return nil
}

// readFreezeEdit returns the change that the flags describe, and notes about its calendar.
func readFreezeEdit(env *cmdenv.Env, c *cli.Context) (edit defverbs.Edit[fleet.Freeze], notes []string, err error) {
	if err := checkFreezeFlags(c); err != nil {
		return edit, nil, err
	}
	zone, err := schedule.Zone(strings.TrimSpace(opt.Timezone.Get(c)))
	if err != nil {
		return edit, nil, cmdenv.Usagef("--timezone: %v", err).WithHint("use a name such as Europe/Berlin or UTC")
	}

	given := &fleet.Freeze{Description: opt.Description.Get(c)}
	for _, patterns := range opt.Window.Get(c) {
		for pattern := range strings.SplitSeq(patterns, ",") {
			given.Windows = append(given.Windows, strings.TrimSpace(pattern))
		}
	}
	slices.Sort(given.Windows)
	given.Windows = slices.Compact(given.Windows)
	if opt.Calendar.IsSet(c) {
		if notes, err = importCalendar(env, c, given, zone); err != nil {
			return edit, nil, explainFreezeError(c, err)
		}
	}

	edit.Apply = func(f *fleet.Freeze) (err error) {
		opt.Description.Update(c, &f.Description)
		if opt.Window.IsSet(c) {
			f.Windows = given.Windows
		}
		if opt.Calendar.IsSet(c) {
			f.Periods = given.Periods
		} else {
			f.Periods, err = changePeriod(c, f.Periods, env.Now().In(zone))
		}
		if err == nil {
			_, err = freezes.Check(c.Args().First(), f)
		}
		return explainFreezeError(c, err)
	}
	return edit, notes, edit.Check(c)
}

// changePeriod applies --from and --until to the periods of a freeze. now has the time zone of the flags.
func changePeriod(c *cli.Context, stored []fleet.FreezePeriod, now time.Time) ([]fleet.FreezePeriod, error) {
	const minutes = "2006-01-02T15:04"
	from, until := now.Format(time.DateOnly), ""
	switch {
	case len(stored) > 0 && !flagdef.AnySet(c, opt.From, cmdenv.Opt.Until):
		return stored, nil
	case len(stored) == 1:
		until = stored[0].Until.In(now.Location()).Format(minutes)
		if stored[0].From.After(now) { // an earlier start means the same as today
			from = stored[0].From.In(now.Location()).Format(minutes)
		}
	}

	opt.From.Update(c, &from)
	cmdenv.Opt.Until.Update(c, &until)
	if until == "" {
		return nil, cmdenv.Usagef("specify the period with --until, or use --calendar").
			WithHint("for example: --from 2027-12-20 --until 2028-01-03")
	}
	period, err := window.ParsePeriod(from, until, now.Location())
	return []fleet.FreezePeriod{period}, err
}

// explainFreezeError rewords a validation error so that it names the flag to change.
func explainFreezeError(c *cli.Context, err error) error {
	if named, ok := errors.AsType[*window.FieldError](err); ok {
		flag := strings.TrimSuffix(strings.ToLower(named.Field), "s") // --window sets the field Windows
		return cmdenv.Usagef("--%s: %v", flag, named.Err)
	}
	if fleet.KindOf(err) == fleet.TooLarge && opt.Calendar.IsSet(c) {
		return cmdenv.Usagef("the calendar is too large for one freeze: %v", err).
			WithHint("use an earlier --horizon, or export only the freeze events")
	}
	return err
}

// periodNotes points out likely mistakes: a freeze that is already over, or one in UTC although
// the user is in another time zone.
func periodNotes(c *cli.Context, f *fleet.Freeze, now time.Time) []string {
	remaining := freezes.Remaining(f, now)
	if len(remaining) == 0 {
		return []string{"the freeze has no effect, because it has no current or future period"}
	}

	_, localOffset := now.Zone()
	mayExpectLocalTime := localOffset != 0 && !opt.Timezone.IsSet(c)
	if mayExpectLocalTime && strings.HasSuffix(periodTime(remaining[0].From), "UTC") {
		return []string{"times are in UTC; for local time, use --timezone"}
	}
	return nil
}

func freezePut(env *cmdenv.Env, c *cli.Context) error {
	edit, notes, err := readFreezeEdit(env, c)
	if err != nil {
		return err
	}

	return env.WithClient(c, func(api *client.Client) error {
		f, err := edit.OfDefinition(env, c, api, fleet.FreezeType, c.Args().First(), window.ParseFreeze)
		if err != nil {
			return err
		}

		now := env.Now()
		notes = append(notes, periodNotes(c, f, now)...)
		done, err := freezes.Put(c.Context, api, c.Args().First(), f, now)
		if err != nil {
			return err
		}

		// The freeze is already stored, so a failure to predict its effect is only displayed.
		effect, effectErr := freezes.EffectOf(c.Context, api, f, now)
		if effectErr == nil {
			for _, pattern := range effect.Unmatched {
				notes = append(notes, "no window matches "+pattern)
			}
		}

		table := func(w io.Writer) {
			writeStoredFreeze(w, done, f, now)
			writeSkipped(w, effect, effectErr)
		}
		err = env.Print(c, cmdenv.Result{Value: []definitions.PutResult{done}, Names: []string{done.Name}, Table: table})
		env.Notes(notes)
		return err
	})
}

// writeStoredFreeze writes the version that put stored, and its first periods.
func writeStoredFreeze(w io.Writer, done definitions.PutResult, f *fleet.Freeze, now time.Time) {
	unchanged := ""
	if done.Unchanged {
		unchanged = ", unchanged"
	}
	fmt.Fprintf(w, "%s version %d%s\n", done.Name, done.Version, unchanged)
	display.WriteProperties(w, "windows", frozenWindows(f), "state", freezes.State(f, now))

	writePeriods(w, f.Periods[:min(len(f.Periods), periodsAfterPut)])
	if more := len(f.Periods) - periodsAfterPut; more > 0 {
		fmt.Fprintf(w, "and %d more: fleet freeze show %s\n", more, done.Name)
	}
}

func freezeLs(env *cmdenv.Env, c *cli.Context, api *client.Client) error {
	all, err := freezes.List(c.Context, api)
	if err != nil {
		return err
	}

	names := operator.Map(all, func(f *freezes.Freeze) string { return f.Name })
	return env.Print(c, cmdenv.Result{Value: map[string]any{"Freezes": all}, Names: names, Table: func(w io.Writer) {
		t := display.NewTable("NAME", "STATE", "STARTS", "ENDS", "PERIODS", "WINDOWS", "DESCRIPTION")
		now := env.Now()
		for _, f := range all {
			var from, until string
			if p := freezes.Nearest(&f.Freeze, now); p != nil {
				from, until = periodTime(p.From), periodTime(p.Until)
			}
			state := freezes.State(&f.Freeze, now)
			t.Add(f.Name, state, from, until, fmt.Sprint(len(f.Periods)), frozenWindows(&f.Freeze), display.FirstLine(f.Description))
		}
		t.Write(w)
	}})
}

func freezeShow(env *cmdenv.Env, c *cli.Context, api *client.Client) error {
	f, err := freezes.Find(c.Context, api, c.Args().First())
	if err != nil {
		return err
	}
	return env.Print(c, cmdenv.Result{Value: f, Names: []string{f.Name}, Table: func(w io.Writer) {
		display.WriteProperties(w,
			"name", f.Name,
			"version", fmt.Sprint(f.Version),
			"description", f.Description,
			"windows", frozenWindows(&f.Freeze),
			"state", freezes.State(&f.Freeze, env.Now()),
			"changed", display.Date(f.Modified),
			"by", string(f.Operator))
		writePeriods(w, f.Periods)
		effect, effectErr := freezes.EffectOf(c.Context, api, &f.Freeze, env.Now())
		writeSkipped(w, effect, effectErr)
	}})
}

func frozenWindows(f *fleet.Freeze) string {
	return cmdenv.FirstOf(strings.Join(f.Windows, ","), "all")
}

// periodTime formats a bound of a period. A freeze stores offsets, not zone names.
func periodTime(t time.Time) string {
	layout := "2006-01-02 15:04"
	if t.Second() != 0 {
		layout += ":05"
	}
	return strings.Replace(t.Format(layout+" -07:00"), "+00:00", "UTC", 1)
}

func writePeriods(w io.Writer, periods []fleet.FreezePeriod) {
	if len(periods) == 0 {
		return
	}
	t := display.NewTable("STARTS", "ENDS", "LAST DAY", "SUMMARY")
	for _, p := range periods {
		lastMoment := p.Until.Add(-time.Nanosecond) // Until is not part of the period
		t.Add(periodTime(p.From), periodTime(p.Until), lastMoment.Format("Mon 2006-01-02"), p.Summary)
	}
	fmt.Fprintln(w)
	t.Write(w)
}

// writeSkipped writes the runs that a freeze skips, or why they could not be determined.
func writeSkipped(w io.Writer, effect *freezes.Effect, effectErr error) {
	fmt.Fprintln(w)
	if effectErr != nil {
		display.WriteProperties(w, "skipped runs", "unknown: "+effectErr.Error())
		return
	}
	if len(effect.Skipped) == 0 && len(effect.Associations) == 0 {
		fmt.Fprintln(w, "No scheduled runs will be skipped.")
	}

	if len(effect.Skipped) > 0 {
		t := display.NewTable("WINDOW", "SKIPPED RUNS", "FIRST", "LAST")
		for _, s := range effect.Skipped {
			runs := fmt.Sprint(len(s.Runs))
			last := s.Runs[len(s.Runs)-1].Format(window.TimeLayout)
			if len(s.Runs) == freezes.MaxSkipped {
				runs += " or more"
				last = ""
			}
			t.Add(s.Window, runs, s.Runs[0].Format(window.TimeLayout), last)
		}
		t.Write(w)
	}
	if len(effect.Associations) > 0 {
		fmt.Fprintln(w, "These associations skip their scheduled runs:", strings.Join(effect.Associations, ", "))
	}
}
