package cli

import (
	"errors"
	"fmt"
	"io"
	"maps"
	"os"
	"slices"
	"strings"

	"github.com/urfave/cli/v2"

	"fleet/node/api/client"
	"fleet/node/fleet"
	"fleet/node/secrets"
	"fleet/node/spec/definition"
	"fleet/node/spec/folder"
	"fleet/raftfsm/entry"
)

func (e *env) importCommand() *cli.Command {
	return leaf(&cli.Command{
		Name: "import", Category: categoryDaily, ArgsUsage: "FILE...", Usage: "convert SSM exports and other files into a folder for \"fleet apply\"",
		Description: `Reads the output of "aws ssm get-parameters-by-path", "describe-parameters" and
"get-document", .env files, JSON, YAML, and CSV with the columns name and value.
- is the standard input. Whatever is not carried over is listed on stderr with the
next step. See docs/migrating.md.

SecureStrings are never written to the folder. With --secrets they are encrypted on
this machine and stored in the fleet at once. Without it the fleet is not contacted.

Examples:
  aws ssm get-parameters-by-path --path / --recursive --with-decryption |
    fleet import - --to infra --secrets
  fleet import prod.env --prefix /app/prod --to infra
  fleet import prod.env --prefix /app/prod --to infra --secrets --as-secret '*PASSWORD'

Exit codes: 0 done, 1 a file could not be read or written, or the request failed,
3 no quorum, 4 not allowed, 64 usage`,
		Flags: flags([]cli.Flag{
			&cli.StringFlag{Name: "to", Usage: "`DIR` of the folder; it is created if necessary"},
			&cli.StringFlag{Name: "prefix", Usage: "`PATH` before names that have none, as those of .env"},
			&cli.BoolFlag{Name: "secrets", Usage: "encrypt SecureStrings and store them in the fleet"},
			&cli.StringSliceFlag{Name: "as-secret", Usage: "treat parameters as SecureStrings if their name or its last part matches `GLOB`; may be repeated"},
		}, clientFlags(), timeoutFlag()),
	}, 1, -1, e.importFiles)
}

func (e *env) importFiles(c *cli.Context) error {
	im := &folder.Import{Prefix: c.String("prefix"), AsSecret: c.StringSlice("as-secret"), WithSecrets: c.Bool("secrets")}
	if c.String("to") == "" && !im.WithSecrets {
		return usagef("into which folder?").WithHint("fleet import %s --to infra", strings.Join(c.Args().Slice(), " "))
	}
	for _, name := range c.Args().Slice() {
		b, err := e.readImported(name)
		if err != nil {
			return fleet.Errorf(fleet.Invalid, "%w", err)
		}
		im.File(name, b)
	}
	if err := errors.Join(im.Failed...); err != nil {
		return err
	}
	var to *folder.Folder
	if dir := c.String("to"); dir != "" {
		var err error
		if to, err = folder.Open(dir); err != nil {
			return err
		}
		im.Existing = to.Items
	}
	items := im.Items()
	if err := errors.Join(im.Failed...); err != nil {
		return err
	}
	if to == nil {
		for _, item := range items {
			im.Left = append(im.Left, folder.Note{Text: item.Name + " is not a secret", Next: "add --to DIR to import it into a folder"})
		}
		items = nil
	}
	items, im.Secrets = storable(im, items, entry.MaxDocument), storable(im, im.Secrets, secrets.MaxValue)
	im.WarnOfCredentials(items)
	e.importNotes("left out:", im.Left)
	e.importNotes(e.paint(e.errTTY, yellow, "warning:"), im.Warnings)
	if len(items)+len(im.Secrets) == 0 {
		return fleet.Errorf(fleet.NotFound, "nothing to import in %s", strings.Join(c.Args().Slice(), ", "))
	}
	e.finishes()
	if err := e.importSecrets(c, im.Secrets); err != nil || to == nil {
		return err
	}
	return e.writeFolder(to, items, e.plaintextOf(to, im.Secrets))
}

// storable leaves out the items that the fleet would refuse: a single one would keep
// the whole folder from being applied.
func storable(im *folder.Import, items []*folder.Item, maxSize int) []*folder.Item {
	return slices.DeleteFunc(items, func(item *folder.Item) bool {
		err := checkItem(item)
		if err == nil {
			err = entry.CheckDefinitionName(item.Name)
		}
		if err == nil && len(item.Content) > maxSize {
			err = fmt.Errorf("%s: %d bytes are over the limit of %d", item.Name, len(item.Content), maxSize)
		}
		if err == nil {
			return false
		}
		next := "correct it in the input and import again"
		switch {
		case item.Type == folder.Document && definition.BuiltIn(item.Name):
			next = `"fleet document ls --built-in" shows whether fleet has it; if not, import it under another name`
		case item.Attributes[folder.AttributePattern] != "":
			next += "; its pattern may come from the folder"
		}
		im.Left = append(im.Left, folder.Note{Text: err.Error(), Next: next})
		return true
	})
}

// importNotes prints notes grouped by their next step.
func (e *env) importNotes(label string, notes []folder.Note) {
	var steps []string
	texts := map[string][]string{}
	for _, n := range notes {
		if texts[n.Next] == nil {
			steps = append(steps, n.Next)
		}
		texts[n.Next] = append(texts[n.Next], n.Text)
	}
	for _, next := range steps {
		for _, text := range texts[next] {
			fmt.Fprintln(e.err, label, escapeCell(text))
		}
		fmt.Fprintln(e.err, "    next:", next)
	}
}

// importSecrets encrypts values and stores them in the fleet. Descriptions and
// patterns that the import does not state are kept.
func (e *env) importSecrets(c *cli.Context, items []*folder.Item) error {
	if len(items) == 0 {
		return nil
	}
	api, err := e.connect(c)
	if err != nil {
		return err
	}
	defer api.Close()
	have, err := storedOf(c, api, definition.Parameter, false)
	if err != nil {
		return err
	}
	changes := make([]client.Change, 0, len(items))
	for _, item := range items {
		attributes := map[string]string{}
		if v := have.newest[item.Name]; v != nil {
			maps.Copy(attributes, v.Attributes)
		}
		maps.Copy(attributes, item.Attributes)
		attributes[definition.ParameterType] = definition.TypeSecureString
		changes = append(changes, client.Change{DefineItem: fleet.DefineItem{Name: item.Name, Attributes: attributes}, Content: item.Content})
	}
	if len(changes) > 100 { // each takes a few requests
		fmt.Fprintf(e.err, "encrypting %d secrets\n", len(changes))
	}
	sealing := &sealer{api: api, clear: map[string][]byte{}}
	done, err := sealing.put(c.Context, changes, func(changes []client.Change) ([]putResult, error) {
		return putDefinitions(c, api, definition.Parameter, changes, nil)
	})
	if err != nil {
		return err
	}
	written := 0
	for _, d := range done {
		if !d.Unchanged {
			written++
			fmt.Fprintf(e.out, "%s version %d\n", d.Name, d.Version)
			if d.Version > 1 {
				e.warnOfPlaintextVersions(c.Context, api, d.Name)
			}
		}
	}
	fmt.Fprintf(e.err, "%s, %d stored in the fleet, %d unchanged\n", count(len(done), "secret"), written, len(done)-written)
	e.warnOfPinnedPuts(c, api, definition.Parameter, done)
	return nil
}

// plaintextOf returns the items to remove from a folder because they are secrets now.
func (e *env) plaintextOf(f *folder.Folder, secret []*folder.Item) []*folder.Item {
	keys := map[string]bool{}
	for _, item := range secret {
		keys[item.Key()] = true
	}
	plain := e.removable(f, slices.DeleteFunc(slices.Clone(f.Items), func(item *folder.Item) bool { return !keys[item.Key()] }))
	for _, item := range plain {
		e.warningLines([]fleet.Warning{{
			Message: fmt.Sprintf("removing the plaintext of %s from %s", item.Name, f.Path(item.File)),
			Remedy:  "if that file was ever committed, change the secret: git keeps the old contents",
		}})
	}
	return plain
}

func (e *env) readImported(name string) ([]byte, error) {
	src := e.in
	if name != "-" {
		f, err := os.Open(name)
		if err != nil {
			return nil, err
		}
		defer f.Close() //nolint:errcheck // nothing is written
		src = f
	}
	b, err := io.ReadAll(io.LimitReader(src, folder.MaxImport+1))
	if err == nil && len(b) > folder.MaxImport {
		err = fmt.Errorf("%s is over the limit of %d MiB", name, folder.MaxImport>>20)
	}
	return b, err
}
