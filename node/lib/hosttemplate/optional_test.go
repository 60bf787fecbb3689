package hosttemplate

import (
	"strings"
	"testing"
)

var site = map[string]any{
	"name": "shop", "gzip": false, "weight": int64(0), "empty": "", "null": nil, "ipv4": "10.0.0.1",
	"tls": map[string]any{"cert": "a.pem"}, "aliases": []any{"x", "y"},
}

func renderSite(t *testing.T, text string) (string, error) {
	t.Helper()
	return RenderItem(t.Context(), "f", text, web1{}, map[string]any{"Sites": []any{site}, "Blank": ""}, site)
}

// A template tests for keys that a map lacks, or gives them defaults.
func TestOptionalKeys(t *testing.T) {
	for text, want := range map[string]string{
		`{{ range .Parameters.Sites }}{{ if .root }}a{{ else if .name }}b{{ end }}{{ end }}`:        "b",
		`{{ range $s := .Parameters.Sites }}{{ with $s.root }}a{{ else }}b{{ end }}{{ end }}`:       "b",
		`{{ range .Parameters.Sites }}{{ if index . "root" }}a{{ else }}b{{ end }}{{ end }}`:        "b",
		`{{ if and .Item.name (not .Item.root) (or .Item.proxy $.Item.tls) }}a{{ end }}`:            "a",
		`{{ with .Item.tls.cert }}{{ . }}{{ end }}{{ with .Item.auth.file }}{{ . }}{{ end }}`:       "a.pem",
		`{{ with .Item.aliases }}{{ join " " . }}{{ end }}{{ if .Item.ipv6 }}a{{ end }}`:            "x y",
		`{{ .Item.port | default 80 }} {{ default "/srv" .Item.root }}`:                             "80 /srv",
		`{{ .Item.name | default "x" | upper }} {{ index .Item "a-b" "c" | default "d" }}`:          "SHOP d",
		`{{ .Item.gzip | default true }} {{ .Item.weight | default 1 }}`:                            "false 0",
		`{{ .Item.empty | default 1 }} {{ .Item.null | default 2 }} {{ .Item.null.a | default 3 }}`: "1 2 3",
		`{{ .Parameters.Blank | default "x" }} {{ .Item.aliases | default "x" }}`:                   "x [x y]",
		`{{ if eq (.Item.mode | default "a") "a" }}a{{ end }}`:                                      "a",

		// A similar key is no mistake if the template uses both, or looks one up with index.
		`{{ .Item.name }}{{ if .Item.names }}a{{ end }}`: "shop",
		`{{ if index .Item "names" }}a{{ end }}`:         "",
	} {
		if got, err := renderSite(t, text); got != want || err != nil {
			t.Errorf("%s: got %q, %v; want %q", text, got, err, want)
		}
	}
}

// A template has a misspelled name. It fails, also where a key can be optional.
func TestMisspelledNames(t *testing.T) {
	for text, want := range map[string]string{
		`{{ .Item.root }}`:                        `no entry for key "root"`,
		`{{ index .Item "root" }}`:                `no entry for key "root"`,
		`{{ range .Item.servers }}{{ end }}`:      `no entry for key "servers"`,
		`{{ if eq .Item.mode "a" }}{{ end }}`:     `no entry for key "mode"`,
		`{{ .Item.port | default .Item.root }}`:   `no entry for key "root"`,
		`{{ if .Parameters.Site }}{{ end }}`:      `no entry for key "Site"`,
		`{{ index .Parameters "X" | default 1 }}`: `no entry for key "X"`,
		`{{ if .Labels.evn }}{{ end }}`:           `no entry for key "evn"`,
		`{{ if .Itme.root }}{{ end }}`:            "unknown value .Itme",
		`{{ if .Item.alias_es }}{{ end }}`:        `but has "aliases"`,
		"\n{{ .Item.nsme | default 1 }}":          `f:2:8: at <has .Item "nsme">: error calling has: map has no key "nsme", but has "name"`,

		`{{ range hosts "role=app" "env" }}{{ if .Addr }}{{ end }}{{ end }}`: "can't evaluate field Addr",

		`{{ .Name | to_json }}`: `"to_json" not defined; the functions are add, and, atLeast, default, div, eq,`,
		`{{ has .Item "a" }}`:   `"has" not defined`,
	} {
		if got, err := renderSite(t, text); err == nil || !strings.Contains(err.Error(), want) {
			t.Errorf("%s: got %q, %v; want an error with %s", text, got, err, want)
		}
	}
}
