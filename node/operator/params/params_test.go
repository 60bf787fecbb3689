package params

import (
	"slices"
	"testing"

	"fleet/node/fleet"
)

func TestVariables(t *testing.T) {
	stored := map[string][]fleet.DefinitionView{
		"/a/":        {{Name: "/a/db/url", Content: "a"}},
		"/b/":        {{Name: "/b/db-url", Content: "b"}},
		"/conflict/": {{Name: "/conflict/db.url"}, {Name: "/conflict/db_url"}},
		"/digit/":    {{Name: "/digit/1st"}},
	}
	below := func(path string) ([]fleet.DefinitionView, string, error) { return stored[path], path, nil }
	for later, want := range map[string][]Variable{"/b/": {{"DB_URL", "b", "/b/db-url"}}, "/conflict/": nil, "/digit/": nil} {
		if got, _, err := Variables([]string{"/a/", later}, below); !slices.Equal(got, want) || (err != nil) != (want == nil) {
			t.Errorf("/a/ then %s: got %v, %v; want %v", later, got, err, want)
		}
	}
}
