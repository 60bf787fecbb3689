package hosttemplate

import (
	"context"
	"strings"
	"testing"
)

type web1 struct{}

func (web1) Record(context.Context) (string, map[string]string, error) {
	return "web1", map[string]string{"env": "prod", "a-b": "x,y"}, nil
}
func (web1) Addresses() ([]string, error)                             { return []string{"10.0.0.1", "fd00::1"}, nil }
func (web1) Parameter(_ context.Context, name string) (string, error) { return "value of " + name, nil }
func (web1) Inventory(context.Context, string) ([]map[string]string, error) {
	return []map[string]string{{"CPUs": "4", "Vendor": ""}}, nil
}

func (web1) Groups(context.Context) ([]Group, error) {
	return []Group{
		{Selector: Selector{"role=app", "env"}, Members: []Member{{"app1", "10.0.0.2"}, {"app2", "10.0.0.3"}}},
		{Selector: Selector{"role=db"}},
	}, nil
}

func FuzzRender(f *testing.F) {
	for text, want := range map[string]string{ // an error if it starts with !
		"": "",

		`{{ range hosts "role=app" "env" }}{{ .Name }}={{ .Address }} {{ end }}`: "app1=10.0.0.2 app2=10.0.0.3 ",
		`{{ range hosts "role=db" }}{{ else }}none{{ end }}`:                     "none",
		`{{ hosts "role=app" }}`:                   "!have not listed",
		`{{ if false }}{{ hosts .Name }}{{ end }}`: "!labels in quotes",
		`{{ "role=db" | hosts }}`:                  "!labels in quotes",
		`{{ hosts "role!=db" }}`:                   "!labels in quotes",
		`{{ hosts "role=db,env=prod" }}`:           "!labels in quotes",

		`{{ .Name | upper }} {{ .Address }} {{ join " " .Addresses }} {{ index .Addresses 1 }}`: "WEB1 10.0.0.1 10.0.0.1 fd00::1 fd00::1",
		`{{ if eq .Labels.env "prod" }}{{ mul .Facts.CPUs .Parameters.N }}{{ end }}`:            "8",
		`{{ range split "," (label "a-b") }}<{{ . }}>{{ end }}{{ label "none" "z" }}`:           "<x><y>z",
		`{{ range inventory "system" }}{{ .CPUs }}{{ end }}`:                                    "4",
		`{{ param (printf "/tls/%s" .Name) }}`:                                                  "value of /tls/web1",
		"\n{{ .Labels.none }}":                                                                  `!f:2:10: at <.Labels.none>: map has no entry for key "none"`,
		`{{ index .Labels "none" }}`:                                                            "!no entry",
		`{{ label "none" }}`:                                                                    "!no label",
		`{{ .Facts.Vendor }}`:                                                                   "!no entry",
		`{{ printf "%d" .Name }}`:                                                               "!does not fit",
		`{{ if false }}{{ .Host }}{{ end }}`:                                                    "!unknown value .Host",
		`{{ inventory_hostname }}`:                                                              "!not defined",
		`{{ div 1 0 }}`:                                                                         "!divide by zero",
		`{{ range 999999999999 }}{{ continue }}{{ end }}`:                                       "!limit",
		`{{ range 999999 }}0123456789{{ end }}`:                                                 "!limit",
		`{{ $a := "x" }}{{ range 99 }}{{ $a = print $a $a }}{{ end }}`:                          "!limit",
		`{{ printf "%999999d" 1 }}`:                                                             "!width",
		`{{ block "a" . }}{{ template "a" . }}{{ end }}`:                                        "!not supported",
	} {
		got, err := Render(f.Context(), "f", text, web1{}, map[string]any{"N": int64(2)})
		if problem, fails := strings.CutPrefix(want, "!"); fails != (err != nil) || fails && !strings.Contains(err.Error(), problem) || !fails && got != want {
			f.Errorf("%s: got %q, %v; want %s", text, got, err, want)
		}
		if want != "!limit" {
			f.Add(text)
		}
	}
	f.Fuzz(func(t *testing.T, text string) {
		if got, err := Render(t.Context(), "f", text, web1{}, nil); len(got) > maxOutput || err == nil && Check("f", text) != nil {
			t.Errorf("%d bytes, %v", len(got), err)
		}
	})
}
