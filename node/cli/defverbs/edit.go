package defverbs

// A "put" with flags can omit a setting of the stored object. A person then means "keep it", and a
// provisioning script means "drop it". Either guess can widen a role or delete backups, so put does not guess.
//
// Each kind of object has one function that applies the flags to it. On an empty object, that gives the
// result of --replace, and on the stored object, that of --merge. Without either, both must agree.

import (
	"maps"
	"slices"
	"strings"

	"github.com/urfave/cli/v2"

	"fleet/node/api/client"
	"fleet/node/cli/cmdenv"
	"fleet/node/fleet"
	"fleet/node/operator/definitions"
)

// EditHelp is the paragraph of a put command's help that describes EditFlags.
const EditHelp = `If the flags omit a stored setting, add --merge to keep it, or --replace to drop it.`

// EditFlags returns --merge and --replace.
func EditFlags() []cli.Flag {
	return []cli.Flag{
		Opt.Merge.Define("change only the settings that you give, and keep the others"),
		Opt.Replace.Define("drop the stored settings that you do not give"),
	}
}

// An Edit is the change that the flags of a put command describe.
type Edit[T any] struct {
	// Apply sets the fields whose flags are given, and checks that the result has all that it needs. It is
	// called several times, so it must not read files.
	Apply func(*T) error

	// Complete gives the result the form in which it is stored, with its defaults. It may be nil.
	Complete func(*T) error
}

// Check finds the errors that need no connection.
func (e Edit[T]) Check(c *cli.Context) error {
	switch {
	case Opt.Merge.Get(c) && Opt.Replace.Get(c):
		return cmdenv.Usagef("--merge cannot be used with --replace")
	case Opt.Merge.Get(c):
		return nil
	}
	return e.Apply(new(T))
}

// OfDefinition is Of for the newest version of a definition. With --merge or --replace, storing the result
// fails if there is another version by then.
func (e Edit[T]) OfDefinition(env *cmdenv.Env, c *cli.Context, api *client.Client, typ, name string,
	parse func([]byte) (*T, error)) (*T, error) {
	const withContents = true
	newest, err := definitions.Newest(c.Context, api, typ, withContents, name)

	var stored *T
	if old := newest[name]; old.Version > 0 && !old.Removed {
		stored, err = parse(old.Bytes())
		if Opt.Merge.Get(c) || Opt.Replace.Get(c) {
			c.Context = definitions.Expect(c.Context, typ, name, old.Version)
		}
	}
	if err := CheckStoredRead(c, err); err != nil {
		return nil, err
	}
	return e.Of(env, c, definitions.TypeName(typ)+" "+name, stored)
}

// CheckStoredRead returns the error of reading the stored object, unless the put can do without it. That is
// so if the caller may only write, and if storing fails anyway, with a better message.
func CheckStoredRead(c *cli.Context, err error) error {
	kind := fleet.KindOf(err)
	dispensable := kind == fleet.Denied || kind == fleet.Invalid || fleet.NewerObject.In(err)
	if kind == fleet.NotFound || (dispensable && !Opt.Merge.Get(c)) {
		return nil
	}
	return err
}

// Of returns the object to store. what names it in messages. stored is nil if there is none, and is modified.
func (e Edit[T]) Of(env *cmdenv.Env, c *cli.Context, what string, stored *T) (*T, error) {
	before, err := settingsOf(stored)
	if err != nil {
		return nil, err
	}

	result := new(T)
	if stored != nil && Opt.Merge.Get(c) {
		result = stored
	}
	if err := e.Apply(result); err != nil {
		return nil, err
	}
	typed, err := settingsOf(result)
	if err != nil {
		return nil, err
	}
	if e.Complete != nil {
		if err := e.Complete(result); err != nil {
			return nil, err
		}
	}
	after, err := settingsOf(result)
	if err != nil || stored == nil {
		return result, err
	}

	if !Opt.Merge.Get(c) && !Opt.Replace.Get(c) {
		omitted, err := e.omitted(stored, typed, after)
		if err != nil {
			return nil, err
		}
		return result, confirmDropping(env, what, omitted)
	}

	for _, line := range before.differences(after) {
		env.Say(line)
	}
	return result, nil
}

// omitted returns the settings that --merge would keep and --replace would not. The last two arguments
// are the result of --replace, before and after Complete. So a default is never among them.
func (e Edit[T]) omitted(stored *T, typed, completed settings) (settings, error) {
	mergeable := e.Apply(stored) == nil // otherwise, only the settings that the result lacks are known to be omitted

	omitted, err := settingsOf(stored)
	maps.DeleteFunc(omitted, func(path, value string) bool {
		_, present := completed[path]
		givenAnew := present && !mergeable
		return typed.has(path, value) || completed.has(path, value) || givenAnew
	})
	return omitted, err
}

// confirmDropping asks at a terminal, and refuses elsewhere. --yes does not lift that.
func confirmDropping(env *cmdenv.Env, what string, omitted settings) error {
	var names []string
	for _, path := range slices.Sorted(maps.Keys(omitted)) {
		if value := omitted.valueText(path); value == hiddenValue {
			names = append(names, path)
		} else {
			names = append(names, path+"="+value)
		}
	}
	if len(names) == 0 {
		return nil
	}

	problem := "this would drop settings of " + what + ": " + strings.Join(names, "; ")
	if env.InTTY {
		env.Say(problem)
		if answer, err := env.Ask("Drop them?"); err != nil || cmdenv.RequireYes(answer) == nil {
			return err
		}
		problem = "nothing was stored"
	}
	return cmdenv.Usagef("%s", problem).WithHint("to keep the settings, add --merge; to drop them, add --replace")
}

// CheckNoMerge rejects --merge for a put that reads a file.
func CheckNoMerge(c *cli.Context) error {
	if Opt.Merge.Get(c) {
		return cmdenv.Usagef("--merge cannot be used with a file, which replaces the whole object")
	}
	return nil
}

// MergeLabels returns the filters of given, after those of stored that have other keys.
func MergeLabels(stored, given []fleet.LabelFilter) []fleet.LabelFilter {
	kept := slices.DeleteFunc(slices.Clone(stored), func(old fleet.LabelFilter) bool {
		return slices.ContainsFunc(given, func(f fleet.LabelFilter) bool { return f.Key == old.Key })
	})
	return slices.Concat(kept, given)
}
