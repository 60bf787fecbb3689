package paramendpoint

import (
	"errors"
	"fmt"
	"slices"
	"strings"
	"testing"

	"fleet/node/fleet"
	"fleet/node/peer/rpc"
	"fleet/node/spec/definition"
	"fleet/node/spec/paramstore"
	"fleet/node/ssm"
)

// testView returns what the account "app" sees. Each value is its stored name.
func testView(operation string) *view {
	k := &cacheEntry{}
	for _, path := range []string{"/app", "/both", "/db", "/empty", "/top", "both", "flat", "svc"} {
		k.Granted.Grants = append(k.Granted.Grants, rpc.GrantedPath{Path: path, Users: []string{"app"}})
	}
	k.Granted.Grants = append(k.Granted.Grants, rpc.GrantedPath{Path: "db"}, rpc.GrantedPath{Path: "/svc"}) // root only
	for _, name := range []string{"/app/a", "/app/b", "/app/list", "/app/sub/c", "/both", "/svc", "/svc/x", "/top", "both", "db", "flat"} {
		p := rpc.GrantedParameter{Name: name, Default: 2, Versions: []rpc.GrantedVersion{{N: 1, Value: []byte("old")}, {N: 2, Value: []byte(name)}}}
		switch name {
		case "/app/a":
			p.Versions[0].Labels = []string{"prod"}
		case "/app/b":
			p.Versions[1].Labels = []string{"test"}
		case "/app/list":
			p.Versions[1].Attributes = map[string]string{definition.ParameterType: definition.TypeStringList}
		}
		k.Granted.Parameters = append(k.Granted.Parameters, p)
	}
	return &view{cacheEntry: k, operation: operation, account: "app", isCaller: func(user string) bool { return user == "app" }}
}

// call returns the error code or a summary of the result, and the next token.
func call(t *testing.T, operation, body string) (summary, token string) {
	t.Helper()
	result, err := operations[operation](testView(operation), []byte(body))
	if err != nil {
		var refused *fleet.Error
		if !errors.As(err, &refused) {
			t.Fatalf("%s %s: %v is not an SSM error", operation, body, err)
		}
		return refused.Code, ""
	}
	var words []string
	add := func(all ...ssm.Parameter) {
		for _, p := range all {
			word := p.Name + p.Selector
			if p.Value != p.Name {
				word += "=" + p.Value
			}
			words = append(words, word)
		}
	}
	switch r := result.(type) {
	case *ssm.GetParameterResult:
		add(r.Parameter)
	case *ssm.GetParametersResult:
		add(r.Parameters...)
		for _, name := range r.InvalidParameters {
			words = append(words, "!"+name)
		}
	case *ssm.GetParametersByPathResult:
		add(r.Parameters...)
		token = r.NextToken
	case *ssm.GetParameterHistoryResult:
		for _, p := range r.Parameters {
			words = append(words, fmt.Sprintf("%s:%d", p.Name, p.Version))
		}
		token = r.NextToken
	case *ssm.DescribeParametersResult:
		for _, p := range r.Parameters {
			words = append(words, p.Name)
		}
		token = r.NextToken
	}
	return strings.Join(words, " "), token
}

const (
	getOne   = "GetParameter"
	getMany  = "GetParameters"
	byPath   = "GetParametersByPath"
	history  = "GetParameterHistory"
	describe = "DescribeParameters"

	invalid = "ValidationException"
	denied  = "AccessDeniedException"
)

var operationCases = []struct{ operation, body, want string }{
	// Flat names: either spelling reads the parameter, the stored name decides access.
	{getOne, `{"Name":"flat"}`, "flat"},
	{getOne, `{"Name":"/flat:1"}`, "/flat:1=old"},
	{getOne, `{"Name":"top"}`, "top=/top"},
	{getOne, `{"Name":"both"}`, "both"},
	{getOne, `{"Name":"/both"}`, "/both"},
	{getOne, `{"Name":"arn:aws:ssm:eu-north-1:1:parameter/flat"}`, "flat"},
	{getOne, `{"Name":"db"}`, denied},
	{getOne, `{"Name":"/db"}`, "ParameterNotFound"},
	{getOne, `{"Name":"svc"}`, "ParameterNotFound"},
	{getOne, `{"Name":"/svc"}`, denied},
	{getOne, `{"Name":"/svc/x"}`, denied},
	{byPath, `{"Path":"/svc"}`, denied},
	{byPath, `{"Path":"/"}`, "/both /top both flat"},
	{byPath, `{"Path":"/","Recursive":true}`, "/app/a /app/b /app/list /app/sub/c /both /top both flat"},
	{history, `{"Name":"/flat"}`, "/flat:1 /flat:2"},
	{describe, `{"ParameterFilters":[{"Key":"Name","Values":["/flat","top","db"]}]}`, "/top flat"},
	{describe, `{"ParameterFilters":[{"Key":"Path","Values":["/"]}]}`, "/both /top both flat"},

	// Names.
	{getOne, `{"Name":" /app/a:prod "}`, "/app/a:prod=old"},
	{getOne, `{"Name":"/app/a b"}`, invalid},
	{getOne, `{"Name":"/app//a"}`, invalid},
	{getOne, `{"Name":"app/a"}`, invalid},
	{getOne, `{"Name":"/app/` + strings.Repeat("a", paramstore.MaxName) + `"}`, invalid},
	{getOne, `{}`, invalid},
	{getOne, `{"Name":"/app/a:3"}`, "ParameterVersionNotFound"},
	{getMany, `{"Names":["flat","/app/z","/app/b"," /app/a ","/app/y","/app/b"]}`, "/app/a /app/b flat !/app/y !/app/z"},
	{getMany, `{"Names":["app/a","/app/a:3","/app/a:1"]}`, "/app/a:1=old !/app/a:3 !app/a"},
	{getMany, `{"Names":["/app/a","/app/a b"]}`, invalid},
	{getMany, `{"Names":[""]}`, invalid},
	{getMany, `{"Names":[]}`, invalid},
	{getMany, `{"Names":["/app/a","/other/a"]}`, denied},
	{byPath, `{"Path":" /app/ "}`, "/app/a /app/b /app/list"},
	{byPath, `{"Path":"/app/s b"}`, invalid},
	{byPath, `{"Path":"/app//sub"}`, invalid},
	{byPath, `{"Path":"flat"}`, invalid},
	{history, `{"Name":" /app/a "}`, "/app/a:1 /app/a:2"},
	{history, `{}`, invalid},
	{describe, `{"ParameterFilters":[{"Key":"Name","Values":[" /app/a "]}]}`, "/app/a"},

	// Paging.
	{byPath, `{"Path":"/app","NextToken":"junk"}`, "InvalidNextToken"},
	{history, `{"Name":"/app/a","NextToken":"0000000001"}`, "InvalidNextToken"},
	{describe, `{"NextToken":"anVuayBqdW5rIGp1bms="}`, "InvalidNextToken"},
	{byPath, `{"Path":"/app","MaxResults":11}`, invalid},
	{describe, `{"MaxResults":51}`, invalid},

	// Filters, which are validated even if there is nothing to list.
	{byPath, `{"Path":"/empty","ParameterFilters":[{"Key":"Size","Values":["1"]}]}`, "InvalidFilterKey"},
	{byPath, `{"Path":"/app","ParameterFilters":[{"Key":"Type","Option":"BeginsWith","Values":["StringL"]}]}`, "/app/list"},
	{byPath, `{"Path":"/app","ParameterFilters":[{"Key":"Type","Option":"Contains","Values":["List"]}]}`, "InvalidFilterOption"},
	{byPath, `{"Path":"/app","ParameterFilters":[{"Key":"Type","Values":["string"]}]}`, "InvalidFilterValue"},
	{byPath, `{"Path":"/app","ParameterFilters":[{"Key":"Type"}]}`, "InvalidFilterValue"},
	{byPath, `{"Path":"/app","ParameterFilters":[{"Key":"Label","Values":["prod","test"]}]}`, "/app/a:prod=old /app/b:test"},
	{byPath, `{"Path":"/app","ParameterFilters":[{"Key":"Label","Values":["1"]}]}`, ""},
	{byPath, `{"Path":"/app","ParameterFilters":[{"Key":"Label","Option":"BeginsWith","Values":["p"]}]}`, "InvalidFilterOption"},
	{describe, `{"ParameterFilters":[{"Key":"Label","Values":["prod"]}]}`, "InvalidFilterKey"},
	{describe, `{"ParameterFilters":[{"Key":"Path","Values":["app"]}]}`, "InvalidFilterValue"},
	{describe, `{"ParameterFilters":[{"Key":"Name","Values":[""]}]}`, invalid},
	{describe, `{"ParameterFilters":[{"Key":"Name","Option":"Contains","Values":["li","la"]},{"Key":"Type","Values":["String"]}]}`, "flat"},
	{describe, `{"Filters":[{"Key":"Name","Values":["/app/s"]}]}`, "/app/sub/c"},
	{describe, `{"ParameterFilters":[{"Key":"tag:team","Values":["a"]}]}`, "InvalidFilterKey"},
	{describe, `{"Shared":true}`, ""},
}

func TestOperations(t *testing.T) {
	for _, c := range operationCases {
		if got, _ := call(t, c.operation, c.body); got != c.want {
			t.Errorf("%s %.200s = %q, want %q", c.operation, c.body, got, c.want)
		}
	}
}

func TestPagesAddUp(t *testing.T) {
	for operation, fields := range map[string]string{byPath: `"Path":"/app"`, history: `"Name":"flat"`, describe: `"Shared":false`} {
		want, _ := call(t, operation, "{"+fields+"}")
		var pages []string
		for token := ""; len(pages) == 0 || token != ""; {
			var one string
			one, token = call(t, operation, fmt.Sprintf(`{%s,"MaxResults":1,"NextToken":%q}`, fields, token))
			pages = append(pages, one)
			if other, _ := call(t, byPath, fmt.Sprintf(`{"Path":"/top","NextToken":%q}`, token)); token != "" && other != "InvalidNextToken" {
				t.Errorf("a token of %s in another listing: %q, want InvalidNextToken", operation, other)
			}
		}
		if len(pages) < 2 || !slices.Equal(pages, strings.Fields(want)) {
			t.Errorf("%s: pages %q, want %q", operation, pages, want)
		}
	}
}

func TestRootListingNeedsAGrant(t *testing.T) {
	for _, v := range []*view{{}, testView(byPath)} {
		v.isCaller = func(string) bool { return false }
		_, err := operations[byPath](v, []byte(`{"Path":"/"}`))
		if refused, ok := errors.AsType[*fleet.Error](err); !ok || refused.Code != denied {
			t.Errorf("got %v, want %s", err, denied)
		}
	}
}

// No request crashes the endpoint or returns a parameter that only root may read.
func FuzzOperations(f *testing.F) {
	for _, c := range operationCases {
		f.Add(c.body)
	}
	f.Fuzz(func(t *testing.T, body string) {
		for operation := range operations {
			got, _ := call(t, operation, body)
			for word := range strings.FieldsSeq(got) {
				value := word[strings.LastIndexByte(word, '=')+1:]
				if word[0] != '!' && slices.Contains([]string{"db", "/svc", "/svc/x"}, value) {
					t.Errorf("%s %s returned %s", operation, body, word)
				}
			}
		}
	})
}
