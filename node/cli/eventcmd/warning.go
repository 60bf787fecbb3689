package eventcmd

import (
	"cmp"
	"fmt"
	"slices"
	"strings"

	"github.com/urfave/cli/v2"

	"fleet/node/api/client"
	"fleet/node/cli/cmdenv"
	"fleet/node/cli/display"
	"fleet/node/fleet"
	"fleet/node/operator"
	"fleet/node/operator/standing"
	"fleet/node/spec/warning"
	"fleet/node/trust/ops"
)

// WarningCommand returns "fleet warning".
func WarningCommand(env *cmdenv.Env) *cli.Command {
	env.Offer(cmdenv.OneOf(warning.Codes()...), "warning CODE")
	return &cli.Command{
		Name: "warning", Category: cmdenv.CategoryNouns, Usage: "list and silence the warnings of \"fleet status\"",
		Subcommands: []*cli.Command{
			env.Leaf(&cli.Command{
				Name: "ls", Aliases: []string{"list"}, Usage: "list warnings and silences",
				Description: "\"fleet status\" shows the remedies.\n\nExample:\n  fleet warning ls" + cmdenv.RequestExits,
				Flags:       cmdenv.ReadFlags(),
			}, 0, 0, cmdenv.Connected(warningLs)),
			env.Leaf(&cli.Command{
				Name: "silence", ArgsUsage: "CODE [SUBJECT]", Usage: "hide a warning for some time",
				Description: `Hides a warning from "fleet status", strict checks, metrics and events, even if it gets
worse. Without a SUBJECT, hides all warnings with the CODE, including new ones. "fleet
warning ls" shows both. The audit trail records who silenced what, and why.

Example:
  fleet warning silence PausedLong nightly --until 14d --reason "migration, ticket 4711"` + cmdenv.RequestExits,
				Flags: cmdenv.Flags([]cli.Flag{
					cmdenv.Opt.Until.Define("end the silence at `DATE`, or after a duration such as 7d; at most a year"),
					opt.Reason.Define("`TEXT` that says why, up to 110 bytes"),
				}, cmdenv.ClientFlags(), cmdenv.TimeoutFlag()),
			}, 1, 2, func(env *cmdenv.Env, c *cli.Context) error {
				if !cmdenv.Opt.Until.IsSet(c) || !opt.Reason.IsSet(c) {
					return cmdenv.Usagef("fleet warning silence requires --until and --reason").WithHint(`for example: --until 7d --reason "ticket 4711"`)
				}
				return silence(env, c)
			}),
			env.Leaf(&cli.Command{
				Name: "unsilence", ArgsUsage: "CODE [SUBJECT]", Usage: "end a silence early",
				Description: "Example:\n  fleet warning unsilence PausedLong nightly" + cmdenv.RequestExits,
				Flags:       cmdenv.Flags(cmdenv.ClientFlags(), cmdenv.TimeoutFlag()),
			}, 1, 2, silence),
		},
	}
}

func warningLs(env *cmdenv.Env, c *cli.Context, api *client.Client) error {
	// Without a quorum, one voter's list comes with the error. It is printed before the command fails.
	list, stale := standing.Warnings(c.Context, api)
	if list == nil {
		return stale
	}

	t := display.NewTable("CODE", "SUBJECT", "SEVERITY", "SILENCED", "MESSAGE")
	add := func(w fleet.Warning, silenced string) {
		kind, _ := warning.Of(w.Code)
		t.Add(w.Code, w.Subject, string(kind.Severity), silenced, w.Message)
	}
	for _, w := range list.Warnings {
		add(w, "")
	}
	for _, s := range list.Silences {
		var hidden []string
		for _, w := range list.Silenced {
			if s.Hides(w) {
				hidden = append(hidden, w.Message)
			}
		}
		add(fleet.Warning{Code: s.Code, Subject: s.Subject, Message: fleet.FewOf(hidden)}, "until "+display.Date(s.Until)+": "+s.Reason)
	}

	codes := operator.Map(list.Warnings, func(w fleet.Warning) string { return w.Code })
	err := env.Print(c, cmdenv.Result{Value: list, Names: codes, Table: t.Write})
	return cmp.Or(err, stale)
}

// silence starts a silence or, without --until, ends one.
func silence(env *cmdenv.Env, c *cli.Context) error {
	code, err := standing.ParseCode(c.Args().First())
	if err != nil {
		return err
	}
	until, err := cmdenv.ReadUntilFlag(c, env.Now())
	if err != nil {
		return err
	}

	s := fleet.Silence{
		Code:    code,
		Subject: strings.TrimSpace(c.Args().Get(1)),
		Until:   fleet.Instant(until),
		Reason:  strings.TrimSpace(opt.Reason.Get(c)),
	}
	if err := warning.CheckSilence(s, env.Now()); err != nil {
		return err
	}
	if c.NArg() > 1 && s.Subject == "" {
		return cmdenv.Usagef("SUBJECT is empty").WithHint("omit it to select all warnings with the code")
	}

	return env.WithClient(c, func(api *client.Client) error {
		if err := ops.SilenceWarning.Call(c.Context, api, s, nil); err != nil {
			return err
		}

		list, err := standing.Warnings(c.Context, api)
		if err != nil {
			return fmt.Errorf("the change is stored, but the warnings cannot be read: %w", err)
		}
		hidden := slices.DeleteFunc(list.Silenced, func(w fleet.Warning) bool { return !s.Hides(w) })
		switch {
		case s.Until != 0:
			fmt.Fprintf(env.Out, "silenced %s until %s\n",
				display.EscapeCell(display.JoinNonEmpty(" for ", s.Code, s.Subject)), display.Date(s.Until))
			if len(hidden) == 0 {
				env.Notes([]string{"no warning has this code and subject now; compare them with: fleet warning ls"})
			}
		case slices.ContainsFunc(list.Silences, func(other fleet.Silence) bool { return other.Code == s.Code }):
			env.Notes([]string{"another silence for " + s.Code + " remains; list it with: fleet warning ls"})
		}
		return nil
	})
}
