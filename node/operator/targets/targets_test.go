package targets

import (
	"fmt"
	"slices"
	"strings"
	"testing"

	"fleet/node/fleet"
	"fleet/node/ssm"
)

// someDirectory returns a Directory of hosts with the space-separated names, which may repeat.
func someDirectory(names string) *Directory {
	targets := map[string]fleet.TargetView{
		"front":  {NodeSet: "web[01-02]"},
		"kind":   {Targets: []fleet.Target{{Key: "tag:kind", Values: []string{"db"}}}},
		"both":   {NodeSet: "@*", Targets: []fleet.Target{{Key: "tag:kind", Values: []string{"web", "cron"}}, {Key: "tag-key", Values: []string{"kind"}}}},
		"nested": {NodeSet: "@front,@kind!db2"},
		"old":    {NodeSet: "web[01-02],web[07-09]"},
		"a":      {NodeSet: "web01,@b"},
		"b":      {NodeSet: "@a"},
		"broken": {NodeSet: "web[1"},
		"future": {Targets: []fleet.Target{{Key: "fact:os", Values: []string{"linux"}}}},
	}
	d := &Directory{target: func(name string) (*fleet.TargetView, error) {
		if t, ok := targets[name]; ok {
			t.Name = fleet.TargetName(name)
			return &t, nil
		}
		return nil, fleet.Errorf(fleet.NotFound, "saved target %q not found", name)
	}}
	for i, name := range strings.Fields(names) {
		labels := map[string]string{"kind": strings.TrimRight(name, "0123456789")}
		d.all = append(d.all, fleet.NodeView{InstanceId: fleet.NodeID(fmt.Sprintf("mi-%017d", i)), Name: name, Labels: labels})
	}
	d.index()
	return d
}

func TestNodeSets(t *testing.T) {
	d := someDirectory("web01 web02 web03 db1 db2 cron twin twin")
	for _, c := range []struct{ sets, want, err string }{
		{"web01", "web01", ""},
		{"web[01-03]", "web01 web02 web03", ""},
		{"web[01-03],db1!web02", "web01 web03 db1", ""},
		{"db1 db1,db2", "db1 db2", ""},
		{"web*", "web01 web02 web03", ""},
		{"@*!web*!db*!cron", "twin twin", ""},
		{"mi-00000000000000003", "db1", ""},
		{"db1!mi-00000000000000003", "", "node db1!mi-00000000000000003 matches no hosts"},
		{"web[01-02]&db1", "", "matches no hosts"},
		{"zzz*", "", "node zzz* matches no hosts"},
		{"web9", "", `host "web9" not found`},
		{"wbe01", "", `host "wbe01" not found`},
		{"web[01-05],db[1-4]", "", "hosts not found: db[3-4],web[04-05]"},
		{"web01!web77", "", `host "web77" not found`},
		{"web*!zzz*", "", "cannot exclude zzz*"},
		{"web01!db*", "web01", ""},
		{"twin", "", "2 hosts are named twin"},
		{"web01!twin", "", "2 hosts are named twin"},
		{"@nothere", "", `saved target "nothere" not found`},
		{"@front", "web01 web02", ""},
		{"@front!web01", "web02", ""},
		{"@kind", "db1 db2", ""},
		{"@both", "web01 web02 web03 cron", ""},
		{"@nested", "web01 web02 db1", ""},
		{"@front&web[01-03]!mi-00000000000000000", "web02", ""},
		{"@front^web[02-03]", "web01 web03", ""},
		{"@old", "web01 web02", ""},
		{"@a", "", "saved target a refers to itself: @a includes @b includes @a"},
		{"@broken", "", "unclosed ["},
		{"@future", "", "label selectors that this release does not support"},
		{"web[1", "", "unclosed ["},
	} {
		nodes, err := d.Expand("node", strings.Fields(c.sets))
		var got []string
		for _, n := range nodes {
			got = append(got, n.Name)
		}
		slices.SortFunc(got, func(a, b string) int {
			return strings.Index("web01 web02 web03 db1 db2 cron twin", a) - strings.Index("web01 web02 web03 db1 db2 cron twin", b)
		})
		if (err == nil) != (c.err == "") || err != nil && !strings.Contains(err.Error(), c.err) || strings.Join(got, " ") != c.want {
			t.Errorf("%s: %v, %v; want %s%s", c.sets, got, err, c.want, c.err)
		}
	}
	if len(d.notes) != 1 || d.notes[0] != "target old names hosts that are not in the fleet: web[07-09]" {
		t.Errorf("notes %q", d.notes)
	}
	if err := d.errUnknownHosts([]string{"wbe01"}); !strings.Contains(fleet.HintOf(err), "did you mean web01?") {
		t.Errorf("hint %q", fleet.HintOf(err))
	}
}

// The signed request contains IDs and labels, never names or node sets.
func TestFill(t *testing.T) {
	many := someDirectory(strings.Repeat("web ", 60)).all
	few := many[:2]
	label := []fleet.LabelFilter{{Key: "env", Values: []string{"prod", "test"}}, {Key: "rack"}}
	for _, c := range []struct {
		name string
		s    Selection
		ids  int
		want string // keys of the targets with their numbers of values
	}{
		{"all", Selection{all: true, Nodes: many}, 0, "InstanceIds 1"},
		{"all but some", Selection{all: true, Nodes: few, named: true}, 2, ""},
		{"all but some of many", Selection{all: true, Nodes: many, named: true}, 0, "InstanceIds 60"},
		{"labels", Selection{labels: label, Nodes: many}, 0, "tag:env 2 tag-key 1"},
		{"a set", Selection{Nodes: few, named: true}, 2, ""},
		{"a large set", Selection{Nodes: many, named: true}, 0, "InstanceIds 60"},
		{"a set with labels", Selection{Nodes: few, named: true, labels: label}, 0, "InstanceIds 2 tag:env 2 tag-key 1"},
	} {
		var req ssm.SendCommandRequest
		c.s.Fill(&req)
		var got []string
		for _, target := range req.Targets {
			got = append(got, target.Key, fmt.Sprint(len(target.Values)))
		}
		if len(req.InstanceIds) != c.ids || strings.Join(got, " ") != c.want {
			t.Errorf("%s: %d IDs, targets %q", c.name, len(req.InstanceIds), got)
		}
	}
}

// A host named after another host's ID is never mistaken for that host, regardless of list order.
func TestNamedAsAnothersID(t *testing.T) {
	d := someDirectory("mi-00000000000000001 web01")
	for _, set := range []string{"web01", "web*", "mi-00000000000000001", "@*!mi-00000000000000000"} {
		nodes, err := d.Expand("node", []string{set})
		if err != nil || len(nodes) != 1 || nodes[0].Name != "web01" {
			t.Errorf("%s: %v, %v; want web01", set, nodes, err)
		}
	}
	if nodes, err := d.Expand("node", []string{"mi-00000000000000000"}); err != nil || len(nodes) != 1 || nodes[0].Name == "web01" {
		t.Errorf("the other by its own ID: %v, %v", nodes, err)
	}
}

func TestNamedAsAnAbsentID(t *testing.T) {
	const absent = "mi-00000000000000009"
	for _, name := range []string{absent, strings.ToUpper(absent)} {
		d := someDirectory(name)
		if nodes, err := d.Expand("node", []string{absent}); fleet.KindOf(err) != fleet.NotFound {
			t.Errorf("%s: got %v, %v; want NotFound", name, nodes, err)
		}
		if isListed(d.all[0], map[string]bool{absent: true}) {
			t.Errorf("%s passes a query that returned another host's ID", name)
		}
	}
}
