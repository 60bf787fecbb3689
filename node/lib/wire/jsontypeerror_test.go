package wire

import "testing"

// The expected texts are those of Go 1.26.
func TestTypeErrorsKeepTheirReleasedWords(t *testing.T) {
	type Paging struct {
		Max int `json:"Max"`
	}
	type filter struct {
		Values []string `json:"Values"`
	}
	type query struct {
		Paging  `json:",inline"`
		Name    *string             `json:"Name"`
		Filters []filter            `json:"Filters"`
		Named   map[string]*filter  `json:"Named"`
		Params  map[string][]string `json:"Params"`
	}

	for _, c := range []struct{ in, want string }{
		{`[1]`, "array into Go value of type wire.query"},
		{`{"Name":1}`, "number into Go struct field query.Name of type string"},
		{`{"Max":1.5}`, "number 1.5 into Go struct field query.Paging.Max of type int"},
		{`{"Filters":{}}`, "object into Go struct field query.Filters of type []wire.filter"},
		{`{"Filters":[true]}`, "bool into Go struct field query.Filters of type wire.filter"},
		{`{"Filters":[{},{"Values":"a"}]}`, "string into Go struct field filter.Filters.Values of type []string"},
		{`{"Filters":[{"Values":["a",1]}]}`, "number into Go struct field filter.Filters.Values of type string"},
		{`{"Named":{"a.b":{"Values":1}}}`, "number into Go struct field filter.Named.Values of type []string"},
		{`{"Params":{"a.b.c":[1]}}`, "number into Go struct field query.Params of type string"},
	} {
		err := StrictJSON([]byte(c.in), new(query))

		if want := "JSON: json: cannot unmarshal " + c.want; err == nil || err.Error() != want {
			t.Errorf("%s:\ngot  %v\nwant %s", c.in, err, want)
		}
	}
}
