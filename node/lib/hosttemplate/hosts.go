package hosttemplate

// The function hosts lists other hosts by label:
//
//	{{ range hosts "role=app" "env=prod,staging" }}server {{ .Name }} {{ .Address }}{{ end }}
//
// Its arguments must be constants. The voters can then tell from a template's text which hosts it
// lists, disclose only those, and notice when they change.

import (
	"errors"
	"fmt"
	"slices"
	"strings"
	"text/template"
	"text/template/parse"

	"fleet/node/fleet"
)

// A Selector is the arguments of one call of hosts. Each is KEY, KEY=VALUE or KEY=A,B.
type Selector []string

// A Group is the result of one call of hosts.
type Group struct {
	Selector Selector `msgpack:"s"`
	Members  []Member `msgpack:"m,omitempty"` // sorted by name
}

// Member is a host in a Group.
type Member struct {
	Name    string `msgpack:"n"`
	Address string `msgpack:"a"` // without a port; see WithOnlyIPs
}

var errSelector = errors.New(`hosts takes one or more labels in quotes, such as "role=app" "env=prod,staging"`)

// Filters returns the conditions that a host must all meet.
func (s Selector) Filters() []fleet.LabelFilter {
	filters := make([]fleet.LabelFilter, len(s))
	for i, label := range s {
		key, values, hasValues := strings.Cut(label, "=")
		filters[i].Key = key
		if hasValues {
			filters[i].Values = strings.Split(values, ",")
		}
	}
	return filters
}

// selectorOf returns the arguments of a call of hosts.
func selectorOf(call *parse.CommandNode) (Selector, error) {
	var selector Selector
	for _, argument := range call.Args[1:] {
		label, isConstant := argument.(*parse.StringNode)
		if !isConstant {
			return nil, errSelector
		}

		// Negations, patterns and two labels in one argument would silently match no host.
		unsupported := strings.ContainsAny(label.Text, "!*?") || strings.Count(label.Text, "=") > 1
		if unsupported || label.Text == "" {
			return nil, errSelector
		}
		selector = append(selector, label.Text)
	}

	if len(selector) == 0 {
		return nil, errSelector
	}
	return selector, nil
}

// checkSelector reports a command that calls hosts with invalid arguments.
func checkSelector(tree *parse.Tree, command *parse.CommandNode) error {
	if !calls(command, "hosts") {
		return nil
	}
	if _, err := selectorOf(command); err != nil {
		return errorAt(tree, command, "%v", err)
	}
	return nil
}

// Selectors returns the valid selectors of a template. It ignores mistakes, because a host
// reports those when it renders the template.
func Selectors(text string) []Selector {
	return selectors(text, func(*parse.PipeNode) bool { return true })
}

// UnguardedSelectors is like Selectors, but omits the calls whose result goes through atLeast. Their
// author has decided what an empty list means.
func UnguardedSelectors(text string) []Selector {
	return selectors(text, func(pipe *parse.PipeNode) bool {
		return !slices.ContainsFunc(pipe.Cmds, func(command *parse.CommandNode) bool { return calls(command, "atLeast") })
	})
}

func selectors(text string, includes func(*parse.PipeNode) bool) (all []Selector) {
	t, err := template.New("").Funcs(new(values).functions()).Parse(text)
	if err != nil {
		return nil
	}

	eachPipeline(t.Root, func(pipe *parse.PipeNode) {
		for _, command := range pipe.Cmds {
			if !calls(command, "hosts") || !includes(pipe) {
				continue
			}
			if selector, err := selectorOf(command); err == nil {
				all = append(all, selector)
			}
		}
	})
	return all
}

func (v *values) hosts(selector ...string) (_ []Member, err error) {
	if v.groups == nil {
		v.groups, err = v.host.Groups(v.ctx)
		if err != nil {
			return nil, err
		}
	}

	for _, group := range v.groups {
		if slices.Equal(group.Selector, selector) {
			return group.WithOnlyIPs().Members, nil // a saved job can predate the voters' own filtering
		}
	}
	return nil, fmt.Errorf("the voters have not listed the hosts %.80q; that requires a stored document", selector)
}

// atLeast returns a list of hosts unchanged, or fails the template if it is too short:
//
//	{{ range hosts "role=app" | atLeast 2 }}
func atLeast(minimum int, list []Member) ([]Member, error) {
	if len(list) < minimum {
		return nil, fmt.Errorf("the template needs at least %d of these hosts, but finds %d", minimum, len(list))
	}
	return list, nil
}
