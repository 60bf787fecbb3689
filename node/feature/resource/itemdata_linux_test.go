package resource

import (
	"os"
	"testing"

	"fleet/node/fleet"
)

const siteTemplate = `server {
    listen {{ .Item.port | default 80 }};
    server_name {{ .Item.name }}{{ with .Item.aliases }} {{ join " " . }}{{ end }};
    root {{ .Item.root | default (print "/srv/" .Item.name) }};
{{- with .Item.php }}
    fastcgi_param PHP {{ . }};
{{- end }}
}
`

// One step writes an nginx site for each item of a list parameter. The items have optional settings.
func TestOneFileForEachItem(t *testing.T) {
	r := newSiteRig(t, "")
	r.must(os.WriteFile(r.path("src/site.conf"), []byte(siteTemplate), 0o600))
	r.parameters = map[string][]string{"Sites": {
		`{"name":"blog","root":null}`,
		`{"name":"shop","port":8080,"aliases":["store","buy"],"root":"/opt/shop","php":8.10}`,
	}}
	const step = `file forEach: "{{ Sites }}", items: data, path: "@/{{ .Item.name }}.conf", source: src/site.conf, template: true, reload: app`

	got, again := r.apply(step), r.apply(step)

	if got.State != fleet.Success || again.stdout != "unchanged: file @/blog.conf\nunchanged: file @/shop.conf\n" {
		t.Fatalf("got %+v and then %+v, want a success and then no change", got, again)
	}
	r.wantCalls("reload")
	for name, want := range map[string]string{
		"blog": "server {\n    listen 80;\n    server_name blog;\n    root /srv/blog;\n}\n",
		"shop": "server {\n    listen 8080;\n    server_name shop store buy;\n    root /opt/shop;\n    fastcgi_param PHP 8.10;\n}\n",
	} {
		if got, err := os.ReadFile(r.path("etc/" + name + ".conf")); string(got) != want {
			t.Errorf("site %s: got %q, %v; want %q", name, got, err, want)
		}
	}
}

// Values look like templates and references, or have the names of inputs. They are written as they are.
func TestItemsStayData(t *testing.T) {
	r := newSiteRig(t, "")
	r.parameters = map[string][]string{"Sites": {`{"name":"a","mode":"777","verify":"{{ param \"/key\" }} {{ Text }}"}`}}

	r.apply(`file forEach: "{{ Sites }}", items: data, path: "@/{{ Text }}{{ .Item.name }}", content: "{{ .Item.verify }}", template: true`)

	r.want("etc/xa", `-rw-r--r-- 0:0 {{ param "/key" }} {{ Text }}`)
}

// Items that are paths or inputs also reach the template, and a line can be built from each item.
func TestItemInOtherTemplates(t *testing.T) {
	r := newSiteRig(t, "")

	r.apply(
		`file forEach: [{path: "@/a", mode: "600"}], content: "{{ .Item.mode }}", template: true`,
		`line forEach: [1, 2], items: data, path: "@/b", create: true, line: "server {{ .Item }}", template: true`,
	)

	r.want("etc/a", "-rw------- 0:0 600")
	if got, err := os.ReadFile(r.path("etc/b")); string(got) != "server 1\nserver 2\n" {
		t.Errorf("got %q, %v; want a line for each item", got, err)
	}
}

// A list or its step has a mistake. The step fails before it changes a file.
func TestMistakesInItemData(t *testing.T) {
	const named = `file items: data, path: "@/{{ .Item.name }}", forEach: `
	for step, want := range map[string]string{
		named + `[{name: a}, {nsme: b}]`:    "item 2: input path: .Item.name must be",
		named + `[{name: a}, {name: ""}]`:   "item 2: input path: .Item.name must be",
		named + `[{name: a}, {name: ../b}]`: "item 2: input path: .Item.name must be",
		named + `[{name: a}, {name: a}]`:    "items 1 and 2 have the same path",

		named + `[{name: a}, {name: b, rooot: x}], template: true, content: "{{ .Item.root | default 1 }}", reload: app`: `but has "rooot"`,

		// Joined values cannot name a secret.
		named + `[{name: a, x: "{{fleet-", y: "secret:/key:1}}"}], template: true, content: "{{ .Item.x }}{{ .Item.y }}"`: "imitates",

		`file items: data, path: "@/{{ .Item | lower }}", forEach: [a]`: "without functions",
		`file items: date, path: "@/{{ .Item }}", forEach: [a]`:         "expected data",
		`group items: data, forEach: [a]`:                               "only the items of a file step",
		`file path: "@/a", template: true, content: "{{ .Item }}"`:      "requires the input forEach",
	} {
		newSiteRig(t, "").fails(want, step)
	}
}

// A parameter's value looks like a reference to the item. It is not replaced.
func TestParameterCannotReferToItem(t *testing.T) {
	r := newSiteRig(t, "")
	r.parameters = map[string][]string{"Text": {"{{ .Item }}"}}

	r.fails("without functions", `file forEach: [a], items: data, path: "@/{{ Text }}"`)
}

func TestDefaultWithParam(t *testing.T) {
	r := newSiteRig(t, "")
	r.plainParameters = map[string]string{"/port": "81"}
	const step = `file path: "@/a", template: true, content: '{{ param "/port" | default 80 }}'`

	r.apply(step)
	r.want("etc/a", "-rw-r--r-- 0:0 81")
}
