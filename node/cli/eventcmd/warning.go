package eventcmd

import (
	"cmp"
	"context"
	"fmt"
	"slices"
	"strings"

	"github.com/urfave/cli/v2"

	"fleet/node/api/client"
	"fleet/node/cli/cmdenv"
	"fleet/node/cli/display"
	"fleet/node/fleet"
	"fleet/node/operator"
	"fleet/node/operator/definitions"
	"fleet/node/operator/standing"
	"fleet/node/operator/targets"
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
			}, cmdenv.NoArgs, cmdenv.Connected(warningLs)),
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
			}, cmdenv.ArgsBetween(1, 2), func(env *cmdenv.Env, c *cli.Context) error {
				if !cmdenv.Opt.Until.IsSet(c) || !opt.Reason.IsSet(c) {
					return cmdenv.Usagef("fleet warning silence requires --until and --reason").WithHint(`for example: --until 7d --reason "ticket 4711"`)
				}
				return silence(env, c)
			}),
			env.Leaf(&cli.Command{
				Name: "unsilence", ArgsUsage: "CODE [SUBJECT]", Usage: "end a silence early",
				Description: "Example:\n  fleet warning unsilence PausedLong nightly" + cmdenv.RequestExits,
				Flags:       cmdenv.Flags(cmdenv.ClientFlags(), cmdenv.TimeoutFlag()),
			}, cmdenv.ArgsBetween(1, 2), silence),
		},
	}
}

func warningLs(env *cmdenv.Env, c *cli.Context, api *client.Client) error {
	// Without a quorum, one voter's list comes with the error. It is printed before the command fails.
	list, readErr := standing.Warnings(c.Context, api)
	if list == nil {
		return readErr
	}

	codes := operator.Map(list.Warnings, func(w fleet.Warning) string { return w.Code })
	printErr := env.Print(c, cmdenv.Result{Value: list, Names: codes, Table: warningTable(list).Write})
	return cmp.Or(printErr, readErr)
}

// warningTable has a row for each active warning, and then one for each silence. The message of a
// silence summarizes the warnings that it currently hides.
func warningTable(list *fleet.WarningList) *display.Table {
	t := display.NewTable("CODE", "SUBJECT", "SEVERITY", "SILENCED", "MESSAGE")
	for _, w := range list.Warnings {
		const notSilenced = ""
		t.Add(w.Code, w.Subject, severityOf(w.Code), notSilenced, w.Message)
	}

	for _, s := range list.Silences {
		var hidden []string
		for _, w := range list.Silenced {
			if s.Hides(w) {
				hidden = append(hidden, w.Message)
			}
		}
		silenced := "until " + display.Date(s.Until) + ": " + s.Reason
		t.Add(s.Code, s.Subject, severityOf(s.Code), silenced, fleet.FewOf(hidden))
	}
	return t
}

func severityOf(code string) string {
	kind, _ := warning.Of(code) // a code that this release does not know is still listed
	return string(kind.Severity)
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

	return env.WithClient(c, func(api *client.Client) error {
		if err := ops.SilenceWarning.Call(c.Context, api, s, nil); err != nil {
			return err
		}

		list, err := standing.Warnings(c.Context, api)
		if err != nil {
			return fmt.Errorf("the change is stored, but the warnings cannot be read: %w", err)
		}
		if s.Until == 0 {
			noteRemainingSilence(env, s.Code, list)
		} else {
			printNewSilence(env, s, list)
			noteUnknownSubject(c.Context, env, api, s)
		}
		return nil
	})
}

// noteUnknownSubject points out a typo in a silence for the full check, which no list of warnings can
// reveal. The note is advisory, so errors are ignored.
func noteUnknownSubject(ctx context.Context, env *cmdenv.Env, api *client.Client, s fleet.Silence) {
	if s.Subject == "" {
		return
	}
	isMissing := func(typ string) bool {
		all, err := definitions.List(ctx, api, typ)
		return err == nil && !slices.ContainsFunc(all, func(d fleet.DefinitionView) bool { return d.Name == s.Subject })
	}

	switch s.Code {
	case warning.HostOffline.Code:
		hosts, err := targets.Describe(ctx, api, fleet.DescribeNodesRequest{Brief: true})
		if err == nil && !slices.ContainsFunc(hosts, func(n fleet.NodeView) bool { return n.Name == s.Subject }) {
			env.Notes([]string{"no host has this name; compare it with: fleet node ls"})
		}
	case warning.RunFailed.Code:
		if isMissing(fleet.WindowType) && isMissing(fleet.RunbookType) {
			env.Notes([]string{"no window or runbook has this name; compare it with: fleet status --full"})
		}
	}
}

// printNewSilence confirms a silence. It adds a note if the silence hides nothing, which suggests a typo.
func printNewSilence(env *cmdenv.Env, s fleet.Silence, list *fleet.WarningList) {
	what := display.JoinNonEmpty(" for ", s.Code, s.Subject)
	fmt.Fprintf(env.Out, "silenced %s until %s\n", display.EscapeCell(what), display.Date(s.Until))

	neverListed := warning.OnlyInFullCheck(s.Code) || s.Code == warning.OneVoter.Code
	if !neverListed && !slices.ContainsFunc(list.Silenced, s.Hides) {
		env.Notes([]string{"no warning has this code and subject now; compare them with: fleet warning ls"})
	}
}

// noteRemainingSilence explains why warnings can stay hidden after one silence for their code has ended.
func noteRemainingSilence(env *cmdenv.Env, code string, list *fleet.WarningList) {
	if slices.ContainsFunc(list.Silences, func(s fleet.Silence) bool { return s.Code == code }) {
		env.Notes([]string{"another silence for " + code + " remains; list it with: fleet warning ls"})
	}
}
