package vulncmd

import (
	"cmp"
	"fmt"
	"slices"
	"strings"

	"github.com/urfave/cli/v2"

	"fleet/node/api/client"
	"fleet/node/cli/cmdenv"
	"fleet/node/cli/defverbs"
	"fleet/node/cli/display"
	"fleet/node/fleet"
	"fleet/node/operator"
	"fleet/node/operator/hardening"
	"fleet/node/spec/nodeset"
	"fleet/node/spec/scap"
)

func groupCommand(env *cmdenv.Env) *cli.Command {
	env.Offer(cmdenv.StoredNames(fleet.HardeningGroupType), "hardening group rm NAME")
	return &cli.Command{
		Name: "group", Aliases: []string{"groups"}, Usage: "say which hosts must pass which profile",
		Subcommands: []*cli.Command{
			cmdenv.Interruptible(env.Leaf(&cli.Command{
				Name: "put", ArgsUsage: "NAME", Usage: "create or replace a group",
				Description: `The hosts of a group must pass its profile, scanned with its content and tailoring file.
Once a profile has a group, hosts outside its groups no longer need a scan of it.

` + defverbs.EditHelp + `

Examples:
  fleet hardening group put web --label role=web --content ssg-debian13-ds.xml --profile cis_level1_server
  fleet hardening group put db --label role=db --content ssg-debian13-ds.xml --tailoring db.xml` + cmdenv.RequestExits,
				Flags: cmdenv.Flags(inputFlags(), []cli.Flag{
					cmdenv.Opt.Label.Define("include the hosts with the label `KEY=VALUE`; if repeated, all must match", "l"),
					cmdenv.Opt.All.Define("include all hosts", "a"),
				}, defverbs.EditFlags(), cmdenv.ClientFlags()),
			}, cmdenv.OneArg, withRequiredLabels(cmdenv.Connected(groupPut)))),
			env.Leaf(&cli.Command{
				Name: "ls", Aliases: []string{"list"}, Usage: "list the groups and their hosts",
				Description: "Example:\n  fleet hardening group ls" + cmdenv.RequestExits,
				Flags:       cmdenv.ReadFlags(),
			}, cmdenv.NoArgs, cmdenv.Connected(groupLs)),
			rmCommand(env, fleet.HardeningGroupType, "NAME...", "delete groups",
				"The hosts keep their results; see \"fleet hardening rm\".\n\nExample:\n  fleet hardening group rm web"),
		},
	}
}

func applyGroupFlags(c *cli.Context, g *scap.Group) (err error) {
	isNew := g.Content == ""
	all, hasLabels := cmdenv.Opt.All.Get(c), cmdenv.Opt.Label.IsSet(c)
	if all == hasLabels && (all || isNew) {
		return cmdenv.Usagef("specify the hosts with either --label or --all")
	}
	if all {
		g.Labels = nil
	}
	if g.Labels, err = mergeRequiredLabels(c, g.Labels); err != nil {
		return err
	}

	g.Content = cmp.Or(strings.TrimSpace(opt.Content.Get(c)), g.Content)
	if opt.Tailoring.IsSet(c) {
		g.Tailoring, g.Profile = strings.TrimSpace(opt.Tailoring.Get(c)), "" // the file may have only one profile
	}
	lacksProfile := g.Tailoring == "" && g.Profile == ""
	switch {
	case g.Content == "":
		return errNoContent()
	case lacksProfile || opt.Profile.IsSet(c):
		g.Profile, err = readProfile(c)
	}
	return err
}

// mergeRequiredLabels returns requiredLabels, after those of stored that have other keys.
func mergeRequiredLabels(c *cli.Context, stored []string) ([]string, error) {
	given, err := requiredLabels(c)
	keyOf := func(label string) string {
		key, _, _ := strings.Cut(label, "=")
		return key
	}
	replaced := func(label string) bool { return slices.Contains(operator.Map(given, keyOf), keyOf(label)) }
	return append(slices.DeleteFunc(stored, replaced), given...), err
}

func groupPut(env *cmdenv.Env, c *cli.Context, api *client.Client) error {
	name := c.Args().First()
	if err := scap.CheckName(name); err != nil {
		return cmdenv.Usagef("%v", err)
	}
	edit := defverbs.Edit[scap.Group]{Apply: func(g *scap.Group) error { return applyGroupFlags(c, g) }}
	if err := edit.Check(c); err != nil {
		return err
	}
	typed, err := edit.OfDefinition(env, c, api, fleet.HardeningGroupType, name, scap.ParseGroup)
	if err != nil {
		return err
	}

	s := hardening.Scan{Content: typed.Content, Tailoring: typed.Tailoring, Profile: typed.Profile}
	if err := prepareContent(env, c, api, &s); err != nil {
		return err
	}
	g := &hardening.Group{Name: name, Group: scap.Group{Content: s.Content, Tailoring: s.Tailoring, Profile: s.Profile, Labels: typed.Labels}}
	changed, err := g.Put(c.Context, api)
	if err != nil {
		return err
	}
	a, err := hardening.Assess(c.Context, api, hardening.Selection{Profile: g.Profile})
	if err != nil {
		return fmt.Errorf("the group is stored, but its hosts cannot be listed: %w", err)
	}

	describeGroup(env, g, a)
	return defverbs.NoteIfUnchanged(env, changed, nil)
}

// describeGroup tells which hosts a stored group has, and what remains to be done.
func describeGroup(env *cmdenv.Env, g *hardening.Group, a *hardening.Assessment) {
	members := a.Members(g)
	fmt.Fprintf(env.Out, "%s: %s must pass %s\n", g.Name, display.Count(len(members), "host"), g.Profile)
	if len(members) == 0 {
		env.Say("warning: the group has no hosts; check the labels")
	}
	if len(a.Ungrouped) > 0 {
		env.Notes([]string{"these hosts need no scan of this profile: " + fleet.FewOf(a.Ungrouped)})
	}

	for _, other := range a.Policy.Groups {
		competes := scap.SameID(other.Profile, g.Profile) && (other.Content != g.Content || other.Tailoring != g.Tailoring)
		shared := slices.DeleteFunc(a.Members(&other), func(name string) bool { return !slices.Contains(members, name) })
		if competes && len(shared) > 0 {
			env.Say(fmt.Sprintf("warning: the group %s needs other files for the same profile, so %s cannot pass both", other.Name, fleet.FewOf(shared)))
		}
	}

	lacksScan := func(s hardening.Summary) bool { return s.Group == g.Name && s.Reason != "" }
	if slices.ContainsFunc(a.Scans, lacksScan) {
		env.Notes([]string{"scan the groups with: fleet hardening scan --all"})
	}
}

func groupLs(env *cmdenv.Env, c *cli.Context, api *client.Client) error {
	a, err := hardening.Assess(c.Context, api, hardening.Selection{})
	if err != nil {
		return err
	}

	type group struct {
		hardening.Group
		Hosts []string `json:"Hosts"`
	}
	all := []group{}
	t := display.NewTable("NAME", "LABELS", "PROFILE", "CONTENT", "TAILORING", "HOSTS")
	for _, g := range a.Policy.Groups {
		members := append([]string{}, a.Members(&g)...)
		slices.SortFunc(members, nodeset.Compare)
		all = append(all, group{g, members})
		t.Add(g.Name, strings.Join(g.Labels, " "), g.Profile, g.Content, g.Tailoring, nodeset.Fold(members))
	}

	names := operator.Map(all, func(g group) string { return g.Name })
	return env.Print(c, cmdenv.Result{Value: map[string]any{"Groups": all}, Names: names, Table: t.Write})
}
