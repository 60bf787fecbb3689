package cli

import (
	"fmt"
	"io"
	"maps"
	"slices"
	"strings"

	"github.com/urfave/cli/v2"

	"fleet/node/api/client"
	"fleet/node/fleet"
	"fleet/node/operator"
	"fleet/node/operator/access"
	"fleet/node/operator/approvals"
	"fleet/node/spec/nodeset"
	"fleet/node/spec/policy"
)

var roleNoun = &noun{typ: fleet.RoleType, name: "role", example: "web-ops"}

func (e *env) roleCommand() *cli.Command {
	e.offer(roleNames, "ROLE", "role NAME")
	ls := leaf(&cli.Command{
		Name: "ls", Aliases: []string{"list"}, Usage: "list the built-in and stored roles",
		Description: "Examples:\n  fleet role ls\n  fleet role ls -o name" + requestExits, Flags: readFlags(),
	}, 0, 0, e.connected(e.roleLs))
	show := leaf(&cli.Command{
		Name: "show", Aliases: []string{"get"}, ArgsUsage: "NAME[:VERSION]", Usage: "show what a role allows and who holds it",
		Description: `The output of -o yaml and -o json is a valid file for "fleet role put -f".

Examples:
  fleet role show web-ops
  fleet role show web-ops -o yaml > web-ops.yaml` + requestExits, Flags: readFlags(),
	}, 1, 1, e.connected(e.roleShow))
	rm := leaf(&cli.Command{
		Name: "rm", Aliases: []string{"delete"}, ArgsUsage: "NAME...", Usage: "delete roles",
		Description: "A role cannot be deleted while an operator or lease holds it.\n\nExample:\n  fleet role rm web-ops" + requestExits,
		Flags:       flags(clientFlags(), timeoutFlag()),
	}, 1, -1, func(c *cli.Context) error {
		for _, name := range c.Args().Slice() {
			if policy.BuiltIn(strings.ToLower(name)) != nil {
				return usagef("%s is a built-in role and cannot be deleted", name)
			}
		}
		return e.connected(func(c *cli.Context, api *client.Client) error { return e.definitionRm(c, api, roleNoun) })(c)
	})
	versions := find(e.definitionVerbs(roleNoun), "versions")
	versions.Description = "Lists the newest 100 versions. To read one: fleet role show NAME:VERSION.\n\nExample:\n  fleet role versions web-ops" + requestExits
	return &cli.Command{
		Name: "role", Aliases: []string{"roles"}, Category: categoryNouns, Usage: "manage roles, which limit what operators can do",
		Subcommands: []*cli.Command{e.rolePutCommand(), ls, show, versions, rm},
	}
}

func (e *env) roleLs(c *cli.Context, api *client.Client) error {
	all, err := access.Roles(c.Context, api)
	if err != nil {
		return err
	}
	names := operator.Map(all, func(r *access.Role) string { return r.Name })
	return e.print(c, result{value: map[string]any{"Roles": all}, names: names, table: func(w io.Writer) {
		holders, err := access.RoleHolders(c.Context, api)
		t := newTable("NAME", "VERSION", "HOLDERS", "OPERATIONS", "APPROVERS", "DESCRIPTION")
		for _, role := range all {
			var operations []string
			for _, r := range role.Rules {
				operations = append(operations, r.Operations...)
			}
			slices.Sort(operations)
			held := fmt.Sprint(len(holders[role.Name]))
			if err != nil {
				held = "unknown"
			}
			t.add(role.Name, roleVersion(role), held, strings.Join(slices.Compact(operations), ","), approversText(role.Approvers), firstLine(role.Description))
		}
		t.write(w)
	}})
}

func roleVersion(role *access.Role) string {
	if role.BuiltIn {
		return "built-in"
	}
	return fmt.Sprint(role.Version)
}

func (e *env) roleShow(c *cli.Context, api *client.Client) error {
	role, err := access.FindRole(c.Context, api, c.Args().First())
	if err != nil {
		return err
	}
	return e.print(c, result{value: role, names: []string{role.Name}, table: func(w io.Writer) {
		properties(w, "name", role.Name, "version", roleVersion(role), "description", role.Description)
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
	visible := ""
	if api.Limited() {
		visible = " that you can see"
	}
	reaches, err := access.Reaches(c.Context, api, role.Rules)
	for i := range role.Rules {
		matches, excluded := "number unknown", ""
		if err == nil {
			matches, excluded = count(reaches[i].Hosts, "host")+visible, nodeset.Fold(reaches[i].ExcludedVoters)
		}
		fmt.Fprintln(w)
		properties(w, rulePairs(i, &role.Rules[i], " ("+matches+")", excluded)...)
	}
	fmt.Fprintln(w)
	properties(w, "approvers", approversText(role.Approvers))
	if holders, err := access.RoleHolders(c.Context, api); err != nil {
		properties(w, "held by", "unknown: "+err.Error())
	} else {
		properties(w, "held by", firstOf(strings.Join(holders[name], ", "), "nobody"+visible))
	}
}

// rulePairs describes rule i. matches follows its hosts, and excluded names the voters that it leaves out.
func rulePairs(i int, r *fleet.AccessRule, matches, excluded string) []string {
	pairs := []string{fmt.Sprintf("rule %d", i+1), strings.Join(r.Operations, ", ")}
	if access.ActsOnHosts(r) {
		pairs = append(pairs, "  hosts", ruleHosts(r)+matches, "  excluded voters", excluded)
	} else if len(r.Labels) > 0 {
		pairs = append(pairs, "  grants to", ruleHosts(r))
	}
	pairs = append(pairs, "  accounts", strings.Join(r.Accounts, ", "), "  paths", strings.Join(r.Paths, ", "), "  prefixes", strings.Join(r.Prefixes, ", "))
	if len(r.Documents) == 0 && slices.Contains(r.Operations, policy.SendCommand) {
		pairs = append(pairs, "  documents", "any, as any account including root")
	}
	for j := range r.Documents {
		pairs = append(pairs, documentRulePairs(&r.Documents[j])...)
	}
	return pairs
}

func ruleHosts(r *fleet.AccessRule) string {
	text := firstOf(labelText(r.Labels), "all")
	if r.Voters || len(r.Labels) == 0 {
		text += ", including voters"
	}
	return text
}

func documentRulePairs(d *fleet.DocumentRule) []string {
	digests := operator.Map(d.SHA256, func(digest string) string { return fmt.Sprintf("%.12s", digest) })
	pairs := []string{"  document", d.Name + " (sha256 " + strings.Join(digests, ", ") + ")"}
	var free []string
	for _, name := range slices.Sorted(maps.Keys(d.Parameters)) {
		if values := d.Parameters[name]; len(values) > 0 {
			pairs = append(pairs, "    requires", name+"="+strings.Join(values, " or "))
		} else {
			free = append(free, name)
		}
	}
	pairs = append(pairs, "    any value of", strings.Join(free, ", "))
	for _, name := range slices.Sorted(maps.Keys(d.Includes)) {
		pairs = append(pairs, "    includes", fmt.Sprintf("%s (sha256 %.12s)", name, d.Includes[name]))
	}
	return pairs
}

// roleNames completes the built-in and stored roles, for any flag or argument called ROLE.
func roleNames(c *completer, typed string) completion {
	r := choices(policy.BuiltInNames()...)
	r.values = append(r.values, storedNames(fleet.RoleType)(c, typed).values...)
	return r
}

// noteStaleRoles names the roles that do not allow the current version of changed documents.
func (e *env) noteStaleRoles(c *cli.Context, api *client.Client, changed []string, files map[string]string) {
	for _, stale := range access.StaleRoles(c.Context, api, changed, files) {
		e.notes([]string{stale.Message + "; " + stale.Remedy})
	}
}
