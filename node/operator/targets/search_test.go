package targets

import (
	"fmt"
	"math/rand/v2"
	"reflect"
	"slices"
	"strings"
	"testing"

	"fleet/node/fleet"
	"fleet/node/spec/nodeset"
)

func searchDirectory() *Directory {
	d := someDirectory("web01 web02 web03 db1 db2 Cron twin twin")
	for i := range d.all {
		d.all[i].Address = fmt.Sprintf("10.0.9.%d:7790", i)
	}
	d.all[0].Labels["owner"] = "Data Team"
	d.all[3].Labels["owner"] = "data"
	return &Directory{all: d.all, target: d.target}
}

func TestSearch(t *testing.T) {
	const all = "web01 web02 web03 db1 db2 Cron twin twin"
	for _, c := range []struct{ text, want, note, err string }{
		{text: "", want: all},
		{text: " \t\n", want: all},
		{text: "EB0", want: "web01 web02 web03"},
		{text: "\u00a0cron\r\n", want: "Cron"},
		{text: "web 2", want: "web02"},
		{text: "nowhere"},
		{text: "data", want: "web01 db1"},
		{text: `"a team"`, want: "web01"},
		{text: `"a te`, want: "web01"},
		{text: "9"}, // must not match, although every address contains it
		{text: "0.9.3:", want: "db1"},
		{text: "mi"}, // must not match, although every ID contains it
		{text: "MI-00000000000000004", want: "db2"},
		{text: "kind=db", want: "db1 db2"},
		{text: "kind=d"},
		{text: "kind=db,Cron", want: "db1 db2 Cron"},
		{text: "kind!=web kind!=twin", want: "db1 db2 Cron"},
		{text: "owner=", want: "web01 db1"},
		{text: `owner="Data Team"`, want: "web01"},
		{text: "=web", err: "expected KEY, KEY=VALUE or KEY!=VALUE"},
		{text: "db2,WEB[01-02],cron", want: "web01 web02 db2 Cron"},
		{text: "web*!web02", want: "web01 web03"},
		{text: "tw*", want: "twin twin"},
		{text: "db1, db2 ,Cron", want: "db1 db2 Cron"},
		{text: "db1 web03\ndb2", want: "web03 db1 db2"},
		{text: "db1, kind=db", want: "db1"},
		{text: "kind = db, Cron", want: "db1 db2 Cron"},
		{text: "kind != web owner=", want: "db1"},
		{text: "db1,", want: "db1"},
		{text: "db,", note: "no such hosts: db"},
		{text: "web[02-05]", want: "web02 web03", note: "no such hosts: web[04-05]"},
		{text: "@front owner=", want: "web01"},
		{text: "@old", want: "web01 web02", note: "target old names hosts that are not in the fleet: web[07-09]"},
		{text: "@nothere", err: `saved target "nothere" not found`},
		{text: "web[1", err: "unclosed ["},
		{text: "web[1-999999999]", err: "more than 10108 names"},
		{text: strings.Repeat("w ", maxSearchWords), want: "web01 web02 web03 twin twin"},
		{text: strings.Repeat("w ", maxSearchWords+1), err: "at most 20 words"},
	} {
		d := searchDirectory()
		found, err := d.search(c.text)
		if (err == nil) != (c.err == "") || err != nil && !strings.Contains(err.Error(), c.err) {
			t.Errorf("%q: error %v, want %q", c.text, err, c.err)
		}
		if got, note := strings.Join(Names(found), " "), strings.Join(d.notes, "\n"); got != c.want || note != c.note {
			t.Errorf("%q: found %q with the note %q, want %q and %q", c.text, got, note, c.want, c.note)
		}
	}
}

func manyHosts() (nodes []fleet.NodeView) {
	for i := range maxNamed + 4 {
		role := []string{"web", "db", "worker", "cache"}[i%4]
		nodes = append(nodes, fleet.NodeView{
			InstanceId: fleet.NodeID(fmt.Sprintf("mi-%017x", rand.Uint64())), Name: fmt.Sprintf("fra-%s-%04d", role, i/4),
			Labels: map[string]string{"role": role, "site": "fra", "env": "prod", "rack": fmt.Sprint("r", i/40)},
		})
	}
	slices.SortFunc(nodes, ByName)
	return nodes
}

func TestSearchFindsMoreHostsThanACommandCanName(t *testing.T) {
	nodes := manyHosts()
	for text, want := range map[string]int{"@*": len(nodes), "fra*": len(nodes), "*!fra-db-0001": len(nodes) - 1, "fra-db-[0000-9999]": len(nodes) / 4} {
		if found, _, err := Search(t.Context(), nil, nodes, text); err != nil || len(found) != want {
			t.Errorf("%s: %d hosts, %v; want %d", text, len(found), err, want)
		}
	}
}

func FuzzSearch(f *testing.F) {
	for _, text := range []string{"web 2", `owner="Data Team"`, "kind!=web,db", "web[01-05]!web02", "@nested&db*", "@a", "mi-0", "10.0."} {
		f.Add(text)
	}
	f.Fuzz(func(t *testing.T, text string) {
		d := searchDirectory()
		found, err := d.search(text)
		if !reflect.DeepEqual(d.all, searchDirectory().all) {
			t.Fatal("the search changed its input")
		}
		if err != nil {
			return
		}
		ids := IDs(found)
		if !slices.IsSorted(ids) || len(slices.Compact(slices.Clone(ids))) != len(ids) {
			t.Fatalf("hosts are reordered or repeated: %v", ids)
		}
		if len(searchWords(text)) == maxSearchWords {
			return
		}
		want := IDs(slices.DeleteFunc(found, func(n fleet.NodeView) bool { return n.Labels["kind"] != "web" }))
		if narrowed, err := searchDirectory().search("kind=web " + text); err != nil || !slices.Equal(IDs(narrowed), want) {
			t.Fatalf("with another word: %v, %v; want %v", IDs(narrowed), err, want)
		}
	})
}

// BenchmarkSearch measures the console's search per keystroke, with 10,000 hosts.
func BenchmarkSearch(b *testing.B) {
	nodes := manyHosts()
	for _, text := range []string{"w", "role!=db", "fra-*", "fra-web-[0001-9999]"} {
		b.Run(text, func(b *testing.B) {
			for b.Loop() {
				found, _, err := Search(b.Context(), nil, nodes, text)
				if err != nil || nodeset.Fold(Names(found)) == "" {
					b.Fatal(len(found), err)
				}
			}
		})
	}
}
