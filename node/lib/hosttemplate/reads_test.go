package hosttemplate

import (
	"context"
	"slices"
	"strings"
	"testing"
	"time"
)

var readsCases = map[string]string{
	`{{ .Name }} param "/a"`:                                 "",
	`{{ param "/a" }} {{ param "/a:2" }} {{ "/b" | param }}`: "/a /b",
	`{{ param (printf "/tls/%s" .Name) }}`:                   "/tls/*",
	`{{ .Name | printf "/tls/%s" | param }}`:                 "/tls/*",
	`{{ param (print "/tls" .Name) }}`:                       "/tls*",
	`{{ param (print "/a:" .Parameters.Version) }}`:          "/a",
	`{{ param .Parameters.Name }}`:                           "*",
	`{{ $n := "/a" }}{{ param $n }}`:                         "*",
	`{{ "/a" | upper | param }}`:                             "*",
	`{{ param (or "" "/a") }}`:                               "*",
	`{{ (param "/a").Field }}`:                               "/a",
	`{{ if param "/a" }}{{ else }}{{ param "/b" }}{{ end }}`: "/a /b",
	`{{ range split "," (param "/a") }}{{ param . }}{{end}}`: "* /a",
	`{{ with $v := param "/a" }}{{ $v }}{{ end }}`:           "/a",
	`{{ param "/a"`:                                          "",
}

func TestParameterReads(t *testing.T) {
	for text, want := range readsCases {
		if got := strings.Join(ParameterReads(text), " "); got != want {
			t.Errorf("%s: got %q, want %q", text, got, want)
		}
	}
}

// A main template that is only a definition of its own name runs that definition.
func TestParameterReadsInDefinitions(t *testing.T) {
	if got := ParameterReads(`{{ define "content" }}{{ param "/a" }}{{ end }}`); len(got) != 1 || got[0] != "/a" {
		t.Errorf("got %q, want /a", got)
	}
}

// readRecorder is a host that has every parameter.
type readRecorder struct {
	Host
	names []string
}

func (r *readRecorder) Parameter(_ context.Context, name string) (string, error) {
	name, _, _ = strings.Cut(name, ":")
	r.names = append(r.names, name)
	return "/x,/y", nil
}

// Whatever a template reads when it runs was predicted.
func FuzzParameterReads(f *testing.F) {
	for text := range readsCases {
		f.Add(text)
	}
	f.Fuzz(func(t *testing.T, text string) {
		predicted := ParameterReads(text)

		ctx, cancel := context.WithTimeout(t.Context(), time.Second)
		defer cancel()
		host := &readRecorder{Host: web1{}}
		_, _ = Render(ctx, "content", text, host, map[string]any{"Name": "/n", "Version": "1"}) // it may fail after a read

		for _, name := range host.names {
			covers := func(pattern string) bool {
				start, computed := strings.CutSuffix(pattern, AnySuffix)
				return pattern == name || (computed && strings.HasPrefix(name, start))
			}
			if !slices.ContainsFunc(predicted, covers) {
				t.Errorf("%s: read %q, but predicted %q", text, name, predicted)
			}
		}
	})
}
