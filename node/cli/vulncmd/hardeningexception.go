package vulncmd

import (
	"cmp"
	"fmt"
	"slices"
	"strings"
	"time"

	"github.com/urfave/cli/v2"

	"fleet/node/api/client"
	"fleet/node/cli/cmdenv"
	"fleet/node/cli/defverbs"
	"fleet/node/cli/display"
	"fleet/node/fleet"
	"fleet/node/operator"
	"fleet/node/operator/hardening"
	"fleet/node/spec/scap"
)

func exceptionCommand(env *cmdenv.Env) *cli.Command {
	env.Offer(cmdenv.StoredNames(fleet.HardeningExceptionType), "hardening exception rm NAME")
	return &cli.Command{
		Name: "exception", Aliases: []string{"exceptions"}, Usage: "accept the failure of a rule for a limited time",
		Subcommands: []*cli.Command{
			env.Leaf(&cli.Command{
				Name: "put", ArgsUsage: "RULE", Usage: "accept a failure, with a reason and an end date",
				Description: `The rule still runs and its result stays "fail". Until the end date, that does not make the
selected hosts non-compliant, or by default any host.

` + defverbs.EditHelp + `

Example:
  fleet hardening exception put sshd_disable_root_login --label role=db --until 90d --reason "backups log in as root"` + cmdenv.RequestExits,
				Flags: cmdenv.Flags([]cli.Flag{
					opt.Reason.Define("record `TEXT` as the reason"),
					cmdenv.Opt.Until.Define("end the exception after `DATE`, or a duration such as 30d"),
					cmdenv.Opt.Label.Define("accept it only on hosts with the label `KEY=VALUE`; if repeated, all must match", "l"),
					opt.Profile.Define("accept it only in `PROFILE`"),
					opt.Name.Define("store it as `NAME`, so that a rule can have several exceptions (default: RULE)"),
				}, defverbs.EditFlags(), cmdenv.ClientFlags(), cmdenv.TimeoutFlag()),
			}, cmdenv.OneArg, withRequiredLabels(cmdenv.Connected(exceptionPut))),
			env.Leaf(&cli.Command{
				Name: "ls", Aliases: []string{"list"}, Usage: "list the exceptions",
				Description: "Example:\n  fleet hardening exception ls" + cmdenv.RequestExits,
				Flags:       cmdenv.ReadFlags(),
			}, cmdenv.NoArgs, cmdenv.Connected(exceptionLs)),
			rmCommand(env, fleet.HardeningExceptionType, "NAME...", "end exceptions now",
				"Example:\n  fleet hardening exception rm sshd_disable_root_login"),
		},
	}
}

func readException(env *cmdenv.Env, c *cli.Context, api *client.Client) (*hardening.Exception, error) {
	until, err := cmdenv.ReadExpiryFlag(c, env, api)
	if err != nil {
		return nil, err
	}
	rule := scap.ShortID(strings.TrimSpace(c.Args().First()))

	edit := defverbs.Edit[scap.Exception]{Apply: func(e *scap.Exception) (err error) {
		e.Rule = rule
		e.Reason = cmp.Or(strings.TrimSpace(opt.Reason.Get(c)), e.Reason)
		if until != 0 {
			e.Until = time.Unix(until, 0).UTC().Format(time.RFC3339)
		}
		if e.Until == "" || e.Reason == "" {
			return cmdenv.Usagef("--reason and --until are required")
		}

		if opt.Profile.IsSet(c) {
			if e.Profile, err = readProfile(c); err != nil {
				return err
			}
		}
		e.Labels, err = mergeRequiredLabels(c, e.Labels)
		return err
	}}
	if err := edit.Check(c); err != nil {
		return nil, err
	}

	name := cmp.Or(opt.Name.Get(c), rule)
	e, err := edit.OfDefinition(env, c, api, fleet.HardeningExceptionType, name, scap.ParseException)
	if err != nil {
		return nil, err
	}
	return &hardening.Exception{Name: name, Exception: *e}, nil
}

func exceptionPut(env *cmdenv.Env, c *cli.Context, api *client.Client) error {
	e, err := readException(env, c, api)
	if err != nil {
		return err
	}
	before, err := hardening.Exceptions(c.Context, api)
	if err != nil {
		return err
	}
	changed, err := e.Put(c.Context, api)
	if err != nil {
		return err
	}

	for _, old := range before {
		sameHosts := slices.Equal(old.Labels, e.Labels) && old.Profile == e.Profile
		if old.Name == e.Name && !old.Expired && (!sameHosts || old.Rule != e.Rule) {
			env.Say(fmt.Sprintf("warning: this replaces the exception that %s made for %s on %s; to have both, repeat that one with --name",
				old.By, old.Rule, cmp.Or(strings.Join(old.Labels, " "), "all hosts")))
		}
	}

	hosts, err := e.FailingHosts(c.Context, api)
	if err != nil {
		return fmt.Errorf("the exception is stored, but its hosts cannot be listed: %w", err)
	}
	fmt.Fprintf(env.Out, "%s is accepted until %s; it fails on %s\n", e.Rule, e.Until, display.Count(len(hosts), "host"))
	if len(hosts) == 0 {
		env.Say("warning: the exception covers no failure; compare the rule and the labels with: fleet hardening rules")
	}
	return defverbs.NoteIfUnchanged(env, changed, nil)
}

func exceptionLs(env *cmdenv.Env, c *cli.Context, api *client.Client) error {
	all, err := hardening.Exceptions(c.Context, api)
	if err != nil {
		return err
	}

	t := display.NewTable("NAME", "RULE", "PROFILE", "LABELS", "UNTIL", "BY", "REASON")
	for _, e := range all {
		until := e.Until
		if e.Expired {
			until += ", expired"
		}
		t.Add(e.Name, e.Rule, e.Profile, strings.Join(e.Labels, " "), until, string(e.By), e.Reason)
	}

	names := operator.Map(all, func(e hardening.Exception) string { return e.Name })
	return env.Print(c, cmdenv.Result{Value: map[string]any{"Exceptions": all}, Names: names, Table: t.Write})
}
