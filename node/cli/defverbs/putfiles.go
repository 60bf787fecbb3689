package defverbs

import (
	"github.com/urfave/cli/v2"

	"fleet/node/api/client"
	"fleet/node/cli/cmdenv"
	"fleet/node/fleet"
	"fleet/node/operator/associations"
	"fleet/node/operator/definitions"
	"fleet/node/spec/folder"
)

// This file has the parts of "fleet NOUN put FILE..." that several types share. Each file becomes a
// new version of a definition, which is a named object such as a document. All files are validated
// before any is stored.

// PutFiles stores the files named in the arguments as definitions of one type. check validates
// a file and returns a one-line summary.
func PutFiles(env *cmdenv.Env, c *cli.Context, n *Noun, checkName func(string) error,
	check func(path string, content []byte) (string, error)) error {
	if Opt.Name.IsSet(c) && c.NArg() > 1 {
		return cmdenv.Usagef("--name requires a single file, got %d", c.NArg())
	}

	var items []client.Change
	summaries := map[string]string{}
	for _, path := range c.Args().Slice() {
		name, content, err := env.ReadDocument(path)
		if err != nil {
			return err
		}

		name = cmdenv.FirstOf(Opt.Name.Get(c), name)
		if name == "" {
			return cmdenv.Usagef("--name is required to read a %s from stdin", n.Name).WithHint("fleet %s put --name NAME -", n.Name)
		}
		if err := checkName(name); err != nil {
			return err
		}
		if _, twice := summaries[name]; twice {
			return cmdenv.Usagef("two files define the %s %s", n.Name, name)
		}

		summaries[name], err = check(path, content)
		if err != nil {
			return err
		}
		items = append(items, definitions.NewVersion(name, content, nil))
	}

	return env.WithClient(c, func(api *client.Client) error {
		leftovers := func() []fleet.Warning { return nil }
		if n.Type == folder.Document {
			leftovers = associations.WatchFollowers(c.Context, api, definitions.ChangedNames(items))
		}

		done, err := definitions.Put(c.Context, api, n.Type, items, nil)
		if err != nil {
			return err
		}

		// The versions are stored, so the warnings about them apply even if printing fails.
		WarnOfPinnedPuts(env, c, api, n.Type, done)
		env.WarningLines(leftovers())
		printErr := PrintPut(env, c, done, func(name string) string { return summaries[name] })
		if n.Type == folder.Document {
			NoteStaleRoles(env, c, api, definitions.ChangedNames(items), nil)
		}
		return printErr
	})
}

// WarnOfPinnedPuts warns about each new version that is not used, because an earlier one is pinned.
func WarnOfPinnedPuts(env *cmdenv.Env, c *cli.Context, api *client.Client, typ string, done []definitions.PutResult) {
	env.WarningLines(definitions.PinWarnings(c.Context, api, typ, done))
}
