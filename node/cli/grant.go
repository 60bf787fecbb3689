package cli

import (
	"fmt"
	"io"
	"slices"
	"strings"

	"github.com/urfave/cli/v2"

	"fleet/node/api/client"
	"fleet/node/fleet"
	"fleet/node/operator/targets"
	"fleet/node/spec/definition"
	"fleet/node/trust/authz"
)

const grantVerb = "grant"

// grantName returns the name of the grant for a path or a flat parameter name.
func grantName(arg string) (string, error) {
	name := strings.TrimRight(arg, "/")
	switch {
	case name == "":
		return "", usagef("cannot grant %q: specify a path below /, or a parameter name", arg)
	case arg[0] != '/' && strings.Contains(arg, "/"):
		return "", usagef("%q is not a path: a path must begin with /", arg).WithHint("/%s", arg)
	}
	return name, nil
}

// grantLabel returns a grant's name for display: a path ends in a slash.
func grantLabel(name string) string {
	if strings.HasPrefix(name, "/") {
		return name + "/"
	}
	return name
}

func (e *env) grantCommand() *cli.Command {
	return &cli.Command{
		Name: grantVerb, Usage: "which hosts, and accounts on them, may read parameters",
		Subcommands: []*cli.Command{
			leaf(&cli.Command{
				Name: "put", ArgsUsage: "PATH|NAME", Usage: "let hosts read the parameters below a path, or one parameter",
				Description: `Applications on those hosts then read them with no credential: "fleet param get",
"fleet param exec", and every program that knows SSM (docs/secrets.md). Root may,
and the accounts that --user names.

It counts while you may read secrets yourself (GetSecrets). Who gives a host a label
that a grant names needs that too.

A NAME without a slash grants only that parameter. Before a PATH, "put" is optional.

Examples:
  fleet param grant /app/ --label role=web
  fleet param grant put /app/ --label role=web --user app
  fleet param grant put db-password --label role=db` + definitionExits,
				Flags: flags([]cli.Flag{
					&cli.StringSliceFlag{Name: "label", Aliases: []string{"l"}, Usage: "hosts with the label `KEY=VALUE`; repeated, all must hold"},
					&cli.BoolFlag{Name: "all", Aliases: []string{"a"}, Usage: "every host"},
					&cli.StringSliceFlag{Name: "user", Usage: "the account `NAME` on those hosts besides root; may be repeated"},
				}, outputFlag(), clientFlags(), timeoutFlag()),
			}, 1, 1, func(c *cli.Context) error {
				name, err := grantName(c.Args().First())
				if err != nil {
					return err
				}
				reader := fleet.Reader{Users: splitCommas(c.StringSlice("user"))}
				for _, l := range c.StringSlice("label") {
					key, value, ok := strings.Cut(l, "=")
					if !ok || key == "" || strings.HasSuffix(key, "!") {
						return usagef("--label %q is not KEY=VALUE", l)
					}
					if old, twice := reader.Labels[key]; twice && old != value || strings.Contains(value, ",") {
						return usagef("the label %s has several values", key).WithHint("give the command once for each: grants of a path add up")
					}
					if reader.Labels == nil {
						reader.Labels = map[string]string{}
					}
					reader.Labels[key] = value
				}
				if (len(reader.Labels) > 0) == c.Bool("all") {
					return usagef("say which hosts: --label KEY=VALUE, or --all")
				}
				return e.changeGrant(c, name, func(g *fleet.ReadGrant) {
					g.Readers = slices.DeleteFunc(g.Readers, func(r fleet.Reader) bool { return r.Hosts() == reader.Hosts() })
					g.Readers = append(g.Readers, reader)
				})
			}),
			leaf(&cli.Command{
				Name: "ls", Aliases: []string{"list"}, Usage: "list grants",
				Description: `GIVES is how many parameters it lets how many hosts read now, or why nobody reads
anything by it.

Example:
  fleet param grant ls` + definitionExits, Flags: flags(outputFlag(), staleFlag(), clientFlags(), timeoutFlag()),
			}, 0, 0, e.connected(e.grantLs)),
			leaf(&cli.Command{
				Name: "rm", Aliases: []string{"delete"}, ArgsUsage: "PATH|NAME...", Usage: "end grants",
				Description: `Hosts forget what they knew by a grant when they next hear from a voter, within
minutes. What an application has read it keeps: change it where it is used.

Example:
  fleet param grant rm /app/` + definitionExits, Flags: flags(clientFlags(), timeoutFlag()),
			}, 1, -1, func(c *cli.Context) error {
				api, err := e.connect(c)
				if err != nil {
					return err
				}
				defer api.Close()
				var changes []client.Change
				for _, arg := range c.Args().Slice() {
					name := strings.TrimRight(arg, "/")
					found, err := api.Definitions(c.Context, fleet.DescribeDefinitionsRequest{Type: fleet.GrantType, Names: []string{name + ":" + fleet.SelectNewest}})
					if err != nil {
						return err
					}
					if len(found.Definitions) == 0 {
						return fleet.Errorf(fleet.NotFound, "there is no grant for %s", name).WithHint("see which there are: fleet param grant ls")
					}
					if v := found.Definitions[0]; !v.Removed {
						changes = append(changes, client.Change{DefineItem: fleet.DefineItem{Name: name, Expect: v.Version, Remove: true}})
					}
				}
				if len(changes) == 0 {
					fmt.Fprintln(e.err, "nothing to do: it is so already")
					return nil
				}
				_, err = api.Define(c.Context, fleet.GrantType, changes)
				return err
			}),
		},
	}
}

// changeGrant changes who may read below a path, also when somebody else does so at
// the same time.
func (e *env) changeGrant(c *cli.Context, name string, change func(*fleet.ReadGrant)) error {
	api, err := e.connect(c)
	if err != nil {
		return err
	}
	defer api.Close()
	if err := e.warnOfMisspelledGrant(c, api, name); err != nil {
		return err
	}
	for try := 1; ; try++ {
		found, err := api.Definitions(c.Context, fleet.DescribeDefinitionsRequest{
			Type: fleet.GrantType, Names: []string{name + ":" + fleet.SelectNewest}, Contents: true,
		})
		if err != nil {
			return err
		}
		g, newest := new(fleet.ReadGrant), uint32(0)
		mine := false
		if len(found.Definitions) > 0 {
			v := &found.Definitions[0]
			newest, mine = v.Version, v.Operator == api.Operator()
			if !v.Removed {
				if g, err = definition.ParseGrant(v.Bytes()); err != nil {
					return err
				}
			}
		}
		before := string(g.Encode())
		change(g)
		after := g.Encode()
		// A grant counts with the rights of who signed it last: signed anew it is his.
		if string(after) == before && mine {
			return e.printPut(c, []putResult{{name, newest, true}}, func(string) string { return "" })
		}
		done, err := api.Define(c.Context, fleet.GrantType, []client.Change{{DefineItem: fleet.DefineItem{Name: name, Expect: newest}, Content: after}})
		if fleet.KindOf(err) == fleet.Conflict && try < mostTries {
			continue
		}
		if err != nil && strings.Contains(err.Error(), "it is for a path, which begins with /") { // the error of release 143d6b2
			return fleet.Errorf(fleet.Conflict, "the leader runs a release that cannot grant names without a leading /").
				WithHint("upgrade the voters, then repeat the command")
		}
		if err != nil {
			return err
		}
		return e.printPut(c, []putResult{{name, done[0].Version, false}}, func(string) string { return "" })
	}
}

// warnOfMisspelledGrant warns if a grant covers no parameter but would cover some
// with its leading slash added or removed.
func (e *env) warnOfMisspelledGrant(c *cli.Context, api *client.Client, name string) error {
	other := definition.OtherSpelling(name)
	if other == "" {
		return nil
	}
	covers := func(grant string) (bool, error) {
		req := fleet.DescribeDefinitionsRequest{Type: definition.Parameter, Names: []string{grant}}
		found, err := api.Definitions(c.Context, req)
		if err == nil && len(found.Definitions) == 0 && grant[0] == '/' {
			req.Names, req.Path = nil, grant+"/"
			found, err = api.Definitions(c.Context, req)
		}
		return err == nil && len(found.Definitions) > 0, err
	}
	if some, err := covers(other); err != nil || !some {
		return err
	}
	if some, err := covers(name); err != nil || some {
		return err
	}
	e.warningLines([]fleet.Warning{{
		Message: fmt.Sprintf("the grant for %s covers no parameter: it does not include %s", name, other),
		Remedy:  "if you meant that, run fleet param grant put " + other + " with the same flags, and fleet param grant rm " + name,
	}})
	return nil
}

func (e *env) grantLs(c *cli.Context, api *client.Client) error {
	all, err := api.Definitions(c.Context, fleet.DescribeDefinitionsRequest{Type: fleet.GrantType, Contents: true})
	if err != nil {
		return err
	}
	nodes, err := targets.Describe(c.Context, api, fleet.DescribeNodesRequest{Brief: true})
	if err != nil {
		return err
	}
	params, err := api.Definitions(c.Context, fleet.DescribeDefinitionsRequest{Type: definition.Parameter})
	if err != nil {
		return err
	}
	operators, err := describeOperators(c, api)
	if err != nil {
		return err
	}
	readers := map[fleet.OperatorName]bool{}
	for _, o := range operators.Operators {
		readers[o.Name] = (o.Until == 0 || o.Until.Nanos() > e.now().UnixNano()) && authz.Allowed(fleet.Operator{Name: o.Name, May: o.May}, "GetSecrets") == nil
	}
	names := []string{}
	t := newTable("PATH", "HOSTS", "ACCOUNTS", "GIVES", "CHANGED", "BY")
	for i := range all.Definitions {
		v := &all.Definitions[i]
		names = append(names, v.Name)
		g, err := definition.ParseGrant(v.Bytes())
		if err != nil {
			return err
		}
		for _, r := range g.Readers {
			what := gives(v.Name, &r, params.Definitions, nodes)
			if !readers[v.Operator] {
				what = fmt.Sprintf("nothing: %s may not read secrets", v.Operator)
			}
			t.add(grantLabel(v.Name), r.Hosts(), strings.Join(append([]string{"root"}, r.Users...), " "), what, date(v.Modified), string(v.Operator))
		}
	}
	return e.print(c, result{value: all, names: names, table: func(w io.Writer) { t.write(w) }})
}

// gives says what a grant for a path lets one reader read now.
func gives(path string, r *fleet.Reader, params []fleet.DefinitionView, nodes []fleet.NodeView) string {
	hosts, below := 0, 0
	for i := range nodes {
		if r.Is(nodes[i].Labels) {
			hosts++
		}
	}
	for i := range params {
		if fleet.Covers(path, params[i].Name) {
			below++
		}
	}
	switch {
	case below == 0:
		return "nothing: no parameter is there"
	case hosts == 0:
		return "nothing: no host has the label"
	}
	return count(below, "parameter") + ", " + count(hosts, "host")
}

// grantsEnd names the grants that an operator signed who may read no secrets any more:
// applications lose their parameters with that.
func (e *env) grantsEnd(c *cli.Context, api *client.Client, name fleet.OperatorName) {
	all, err := api.Definitions(c.Context, fleet.DescribeDefinitionsRequest{Type: fleet.GrantType})
	if err != nil {
		return // the right has ended, which is what was asked for
	}
	for _, v := range all.Definitions {
		if v.Operator == name {
			e.warningLines([]fleet.Warning{{
				Message: fmt.Sprintf("hosts read nothing any more by the grant for %s, which %s signed", grantLabel(v.Name), name),
				Remedy:  "make it yours: fleet param grant put " + grantLabel(v.Name) + " with the hosts and accounts that fleet param grant ls shows",
			}})
		}
	}
}
