package accesscmd

import (
	"fmt"
	"strings"
	"time"

	"github.com/urfave/cli/v2"

	"fleet/node/api/client"
	"fleet/node/cli/cmdenv"
	"fleet/node/cli/display"
	"fleet/node/fleet"
	"fleet/node/operator/access"
	"fleet/node/operator/audit"
	"fleet/node/operator/targets"
	"fleet/node/spec/nodeset"
)

// accessWhoPast is "access who" for a past period.
func accessWhoPast(env *cmdenv.Env, c *cli.Context, selector targets.Selector) error {
	if _, err := reviewPeriod(c, env.Now()); err != nil { // a usage error needs no connection
		return err
	}
	api, end, err := env.ConnectWithin(c)
	if err != nil {
		return err
	}
	defer end()

	// An age counts from fleet time, which is known only now.
	period, err := reviewPeriod(c, env.FleetNow(api))
	if err != nil {
		return err
	}
	req := fleet.ListPastAccessRequest{Period: period, Account: opt.Account.Get(c)}
	req.Nodes, err = pastHosts(env, c, api, selector)
	if err != nil {
		return err
	}
	all := []fleet.HostAccess{}
	result, err := access.WhoDuring(c.Context, api, req, func(row fleet.HostAccess) { all = append(all, row) })
	if err != nil {
		return err
	}

	if err := printPastAccess(env, c, all); err != nil {
		return err
	}
	env.Notes(append(result.Notes, coverageNote(result)))
	env.WarningLines(result.Gaps)
	if len(result.Gaps) > 0 {
		return cmdenv.ExitError(cmdenv.ExitPart)
	}
	return nil
}

func reviewPeriod(c *cli.Context, now time.Time) (fleet.AuditPeriod, error) {
	at, until := cmdenv.Opt.At, cmdenv.Opt.Until
	switch {
	case at.IsSet(c) && (opt.Since.IsSet(c) || until.IsSet(c)):
		return fleet.AuditPeriod{}, cmdenv.Usagef("--at cannot be combined with --since or --until")
	case at.IsSet(c):
		return access.ParseAt(at.Get(c), now)
	case opt.Since.Get(c) == "":
		return fleet.AuditPeriod{}, cmdenv.Usagef("the period has no start").WithHint("use --since WHEN, or --at DATE for one day")
	}
	return audit.ParsePeriod(opt.Since.Get(c), until.Get(c), now)
}

// pastHosts returns the names or IDs of the hosts to review, or nil for all that ever existed.
func pastHosts(env *cmdenv.Env, c *cli.Context, api *client.Client, selector targets.Selector) ([]string, error) {
	// The voters look up plain names, because they also know those of removed hosts.
	sets, _ := nodeset.Join(selector.Sets) // "" if they cannot be joined
	hasFilters := len(selector.Exclude)+len(selector.Labels)+len(selector.Without) > 0
	if sets != "" && !hasFilters && !strings.ContainsAny(sets, "@*?") {
		if names, err := nodeset.Expand(sets, fleet.MaxHosts, nodeset.Fleet{}); err == nil && len(names) > 0 {
			return names, nil
		}
	}

	ids, err := selectedIDs(env, c, api, selector)
	if len(ids) > 0 {
		env.Notes([]string{"these are the hosts that match now; --all also has those that were relabeled or removed since"})
	}
	return ids, err
}

func printPastAccess(env *cmdenv.Env, c *cli.Context, all []fleet.HostAccess) error {
	if cmdenv.Opt.Output.Get(c) == cmdenv.FormCSV {
		return cmdenv.WriteRows(env.Out, access.PastRecords(all))
	}

	t := display.NewTable("HOST", "WHO", "KIND", "ACCOUNT", "ALLOWS", "FROM", "UNTIL", "HOW")
	for i := range all {
		a := &all[i]
		t.Add(a.Host, a.Who, a.Kind, access.AccountsText(a), a.Allows, display.Date(a.From), display.Date(a.Until), a.How)
	}
	return printAccess(env, c, all, t)
}

// coverageNote says what a review has looked at, and what it has not.
func coverageNote(result *fleet.ListPastAccessResult) string {
	date := func(t time.Time) string { return display.Date(fleet.InstantOf(t.UnixNano())) }
	when := "from " + date(result.Period.Since) + " to " + date(result.Period.Until)
	if result.Period.Until.Sub(result.Period.Since) < time.Second {
		when = "at " + date(result.Period.Since)
	}

	if result.Hosts == 0 {
		return "none of these hosts was in the fleet " + when
	}
	return fmt.Sprintf("this covers %s %s, without access through windows, associations and runbooks", display.Count(result.Hosts, "host"), when)
}
