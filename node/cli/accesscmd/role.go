package accesscmd

import (
	"fmt"
	"io"
	"maps"
	"slices"
	"strings"

	"github.com/urfave/cli/v2"

	"fleet/node/api/client"
	"fleet/node/cli/cmdenv"
	"fleet/node/cli/defverbs"
	"fleet/node/cli/display"
	"fleet/node/fleet"
	"fleet/node/operator"
	"fleet/node/operator/access"
	"fleet/node/operator/approvals"
	"fleet/node/spec/nodeset"
	"fleet/node/spec/policy"
)

var roleNoun = &defverbs.Noun{Type: fleet.RoleType, Name: "role", Example: "web-ops"}

// RoleCommand returns "fleet role".
func RoleCommand(env *cmdenv.Env) *cli.Command {
	env.Offer(roleNames, "ROLE", "role NAME")

	ls := env.Leaf(&cli.Command{
		Name: "ls", Aliases: []string{"list"}, Usage: "list the built-in and stored roles",
		Description: "Examples:\n  fleet role ls\n  fleet role ls -o name" + cmdenv.RequestExits, Flags: cmdenv.ReadFlags(),
	}, cmdenv.NoArgs, cmdenv.Connected(roleLs))

	show := env.Leaf(&cli.Command{
		Name: "show", Aliases: []string{"get"}, ArgsUsage: "NAME[:VERSION]", Usage: "show what a role allows and who holds it",
		Description: `The output of -o yaml and -o json is a valid file for "fleet role put -f".

Examples:
  fleet role show web-ops
  fleet role show web-ops -o yaml > web-ops.yaml` + cmdenv.RequestExits, Flags: cmdenv.ReadFlags(),
	}, cmdenv.OneArg, cmdenv.Connected(roleShow))

	rm := env.Leaf(&cli.Command{
		Name: "rm", Aliases: []string{"delete"}, ArgsUsage: "NAME...", Usage: "delete roles",
		Description: "A role cannot be deleted while an operator or lease holds it.\n\nExample:\n  fleet role rm web-ops" + cmdenv.RequestExits,
		Flags:       cmdenv.Flags(cmdenv.ClientFlags(), cmdenv.TimeoutFlag()),
	}, cmdenv.MinArgs(1), roleRm)

	// Of the subcommands that all stored definitions share, roles use only "versions".
	versions := cmdenv.Find(defverbs.DefinitionVerbs(env, roleNoun), "versions")
	versions.Description = "Lists the newest 100 versions. To read one: fleet role show NAME:VERSION.\n\nExample:\n  fleet role versions web-ops" + cmdenv.RequestExits

	return &cli.Command{
		Name: "role", Aliases: []string{"roles"}, Category: cmdenv.CategoryNouns, Usage: "manage roles, which limit what operators can do",
		Subcommands: []*cli.Command{rolePutCommand(env), ls, show, versions, rm},
	}
}

func roleRm(env *cmdenv.Env, c *cli.Context) error {
	for _, name := range c.Args().Slice() {
		if policy.BuiltIn(strings.ToLower(name)) != nil {
			return cmdenv.Usagef("%s is a built-in role and cannot be deleted", name)
		}
	}
	return env.WithClient(c, func(api *client.Client) error {
		return defverbs.DefinitionRm(env, c, api, roleNoun)
	})
}

func roleLs(env *cmdenv.Env, c *cli.Context, api *client.Client) error {
	all, err := access.Roles(c.Context, api)
	if err != nil {
		return err
	}

	names := operator.Map(all, func(r *access.Role) string { return r.Name })
	return env.Print(c, cmdenv.Result{Value: map[string]any{"Roles": all}, Names: names, Table: func(w io.Writer) {
		holders, holdersErr := access.RoleHolders(c.Context, api) // the roles are listed even if this fails
		t := display.NewTable("NAME", "VERSION", "HOLDERS", "OPERATIONS", "APPROVERS", "DESCRIPTION")
		for _, role := range all {
			held := fmt.Sprint(len(holders[role.Name]))
			if holdersErr != nil {
				held = "unknown"
			}
			t.Add(role.Name, roleVersion(role), held, operationsText(role.Rules),
				approversText(role.Approvers), display.FirstLine(role.Description))
		}
		t.Write(w)
	}})
}

// operationsText lists the operations of all rules, sorted and without duplicates.
func operationsText(rules []fleet.AccessRule) string {
	var operations []string
	for _, r := range rules {
		operations = append(operations, r.Operations...)
	}
	slices.Sort(operations)
	return strings.Join(slices.Compact(operations), ",")
}

func roleVersion(role *access.Role) string {
	if role.BuiltIn {
		return "built-in"
	}
	return fmt.Sprint(role.Version)
}

func roleShow(env *cmdenv.Env, c *cli.Context, api *client.Client) error {
	role, err := access.FindRole(c.Context, api, c.Args().First())
	if err != nil {
		return err
	}
	return env.Print(c, cmdenv.Result{Value: role, Names: []string{role.Name}, Table: func(w io.Writer) {
		display.WriteProperties(w, "name", role.Name, "version", roleVersion(role), "description", role.Description)
		describeRole(c, api, w, role.Name, &role.AccessRole)
	}})
}

func approversText(a *fleet.Approvers) string {
	if a == nil {
		return ""
	}
	return approvals.Who(a)
}

// describeRole prints a role's rules with the hosts that they match, its approvers and its holders.
func describeRole(c *cli.Context, api *client.Client, w io.Writer, name string, role *fleet.AccessRole) {
	qualifier := "" // follows each count, if the caller's roles may hide part of it
	if api.Limited() {
		qualifier = " that you can see"
	}

	// The rules are printed even if their hosts cannot be counted.
	reaches, countErr := access.Reaches(c.Context, api, role.Rules)
	for i := range role.Rules {
		matches := "number unknown"
		excluded := ""
		if countErr == nil {
			matches = display.Count(reaches[i].Hosts, "host") + qualifier
			excluded = nodeset.Fold(reaches[i].ExcludedVoters)
		}
		fmt.Fprintln(w)
		display.WriteProperties(w, rulePairs(i, &role.Rules[i], " ("+matches+")", excluded)...)
	}

	fmt.Fprintln(w)
	pairs := []string{"approvers", approversText(role.Approvers)}
	pairs = append(pairs, termPairs(role.RoleTerms)...)
	display.WriteProperties(w, pairs...)

	holders, err := access.RoleHolders(c.Context, api)
	if err != nil {
		display.WriteProperties(w, "held by", "unknown: "+err.Error())
		return
	}
	heldBy := strings.Join(holders[name], ", ")
	display.WriteProperties(w, "held by", cmdenv.FirstOf(heldBy, "nobody"+qualifier))
}

func termPairs(t fleet.RoleTerms) []string {
	pairs := []string{"max duration", t.MaxDuration}
	if t.KillAtExpiry {
		pairs = append(pairs, "at expiry", "kill the processes of open sessions")
	}
	return pairs
}

// rulePairs returns alternating labels and values that describe rule i. The text in matches is
// appended to the "hosts" value, and excluded lists the voters that the rule does not cover.
// Values can be empty, because display.WriteProperties omits those pairs.
func rulePairs(i int, r *fleet.AccessRule, matches, excluded string) []string {
	pairs := []string{fmt.Sprintf("rule %d", i+1), strings.Join(r.Operations, ", ")}
	if access.ActsOnHosts(r) {
		pairs = append(pairs, "  hosts", ruleHosts(r)+matches, "  excluded voters", excluded)
	} else if len(r.Labels) > 0 {
		pairs = append(pairs, "  grants to", ruleHosts(r))
	}
	pairs = append(pairs,
		"  accounts", strings.Join(r.Accounts, ", "),
		"  groups", strings.Join(r.Groups, ", "),
		"  paths", strings.Join(r.Paths, ", "),
		"  prefixes", strings.Join(r.Prefixes, ", "),
		"  only tunnels to", strings.Join(r.Tunnels, ", "))

	if len(r.Documents) == 0 && slices.Contains(r.Operations, policy.SendCommand) {
		pairs = append(pairs, "  documents", "any, as any account including root")
	}
	for j := range r.Documents {
		pairs = append(pairs, documentRulePairs(&r.Documents[j])...)
	}
	return pairs
}

// ruleHosts describes the hosts of a rule. A rule with labels excludes voters unless it sets Voters.
func ruleHosts(r *fleet.AccessRule) string {
	text := cmdenv.FirstOf(display.LabelText(r.Labels), "all")
	if r.Voters || len(r.Labels) == 0 {
		text += ", including voters"
	}
	return text
}

func documentRulePairs(d *fleet.DocumentRule) []string {
	digests := operator.Map(d.SHA256, func(digest string) string { return fmt.Sprintf("%.12s", digest) })
	pairs := []string{"  document", d.Name + " (sha256 " + strings.Join(digests, ", ") + ")"}

	var unrestricted []string
	for _, name := range slices.Sorted(maps.Keys(d.Parameters)) {
		if values := d.Parameters[name]; len(values) > 0 {
			pairs = append(pairs, "    requires", name+"="+strings.Join(values, " or "))
		} else {
			unrestricted = append(unrestricted, name)
		}
	}
	pairs = append(pairs, "    any value of", strings.Join(unrestricted, ", "))

	for _, name := range slices.Sorted(maps.Keys(d.Includes)) {
		pairs = append(pairs, "    includes", fmt.Sprintf("%s (sha256 %.12s)", name, d.Includes[name]))
	}
	return pairs
}

// roleNames completes the built-in and stored roles, for any flag or argument called ROLE.
func roleNames(c *cmdenv.Completer, typed string) cmdenv.Completion {
	completeStored := cmdenv.StoredNames(fleet.RoleType)
	completion := cmdenv.Choices(policy.BuiltInNames()...)
	completion.Values = append(completion.Values, completeStored(c, typed).Values...)
	return completion
}
