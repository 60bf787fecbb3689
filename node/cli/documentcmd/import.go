package documentcmd

import (
	"fmt"
	"io"
	"path/filepath"
	"slices"
	"strings"

	"github.com/urfave/cli/v2"

	"fleet/node/api/client"
	"fleet/node/cli/cmdenv"
	"fleet/node/cli/defverbs"
	"fleet/node/cli/display"
	"fleet/node/fleet"
	"fleet/node/gateway/ssmimport"
	"fleet/node/operator/definitions"
	"fleet/node/operator/folders"
	"fleet/node/operator/params"
	"fleet/node/spec/definition"
	"fleet/node/spec/folder"
)

// ImportCommand returns "fleet import".
func ImportCommand(env *cmdenv.Env) *cli.Command {
	return env.Leaf(&cli.Command{
		Name: "import", Category: cmdenv.CategoryDaily, ArgsUsage: "FILE...", Usage: "convert SSM exports and other files into a folder for \"fleet apply\"",
		Description: `Reads the output of "aws ssm get-parameters-by-path", "describe-parameters",
"get-document" and "describe-association", .env files, JSON, YAML, and CSV with the
columns name and value. Use - for stdin. Anything that is not imported is listed on
stderr, with the next step to take. See docs/start/migrating.md.

SecureStrings are never written to the folder. --secrets encrypts them locally and
stores them in the fleet immediately. A value that looks like a password, token or
private key is left out, unless you pass --as-secret or --type String.

--account converts the export of a whole AWS account, so that jobs keep their document
versions and their next runs. It keeps your edits when you import again, and ends with
a summary. It stores Session documents in the fleet immediately. Without either flag,
the fleet is not contacted.

Examples:
  aws ssm get-parameters-by-path --path / --recursive --with-decryption |
    fleet import - --to infra --secrets
  fleet import --export-script > export-ssm.sh && sh export-ssm.sh
  fleet import --account ssm/*.json --to infra
  fleet import prod.env --prefix /app/prod --to infra
  fleet import prod.env --prefix /app/prod --to infra --secrets --as-secret '*PASSWORD'

Exit codes: 0 success, 1 file error or request failed, 2 something was left out,
3 no quorum, 4 permission denied, 64 usage error`,
		Flags: cmdenv.Flags([]cli.Flag{
			opt.To.Define("write to the folder `DIR`, creating it if necessary"),
			opt.Account.Define("convert the files as one AWS account, and store its Session documents in the fleet"),
			opt.ExportScript.Define("print the shell script that exports an AWS account for --account"),
			opt.Prefix.Define("prepend `PATH` to names without a path, such as those in .env files"),
			opt.Secrets.Define("encrypt SecureStrings and store them in the fleet"),
			opt.AsSecret.Define("treat parameters as SecureStrings if their name or its last part matches `GLOB`; may be repeated"),
			opt.Type.Define("with the `TYPE` String, write values to the folder even if they look like secrets"),
		}, cmdenv.ClientFlags(), cmdenv.TimeoutFlag()),
	}, cmdenv.AnyArgs, importFiles)
}

func importFiles(env *cmdenv.Env, c *cli.Context) error {
	switch {
	case opt.ExportScript.Get(c) && c.NArg() > 0:
		return cmdenv.Usagef("--export-script takes no files").WithHint("fleet import --export-script > export-ssm.sh")
	case opt.ExportScript.Get(c):
		_, err := io.WriteString(env.Out, ssmimport.ExportScript)
		return err
	case c.NArg() == 0:
		return cmdenv.Usagef("fleet import requires FILE...").WithHint("fleet import --help")
	case opt.Type.IsSet(c) && !strings.EqualFold(opt.Type.Get(c), definition.TypeString):
		return cmdenv.Usagef("invalid --type %q: expected String", opt.Type.Get(c)).WithHint("for secrets, use --secrets --as-secret GLOB")
	}

	im := &folder.Import{
		Prefix:      opt.Prefix.Get(c),
		AsSecret:    opt.AsSecret.Get(c),
		AsString:    opt.Type.IsSet(c),
		WithSecrets: opt.Secrets.Get(c),
	}
	if opt.To.Get(c) == "" && !im.WithSecrets {
		return cmdenv.Usagef("specify the destination folder with --to").
			WithHint("fleet import %s --to infra", strings.Join(c.Args().Slice(), " "))
	}
	if opt.Account.Get(c) {
		return importAccount(env, c, im)
	}

	if err := readImportFiles(env, c, im); err != nil {
		return err
	}
	x, err := folders.PlanImport(im, opt.To.Get(c))
	if err != nil && isAccountExport(c.Args().Slice()) {
		return fleet.Errorf(fleet.Invalid, "%w", err).WithHint("to import the export of an account, add --account")
	}
	if err != nil {
		return err
	}

	// What was left out comes last, where a long list of files cannot hide it.
	defer printImportNotes(env.Err, "skipped:", im.Left)
	if len(im.Left) > 0 {
		env.ExitPartial(cmdenv.ExitSome)
	}
	printImportNotes(env.Err, env.Paint(env.ErrTTY, cmdenv.Yellow, "warning:"), im.Warnings)
	if len(x.Items)+len(im.Secrets) == 0 {
		return errNothingToImport(c)
	}

	env.IgnoreBrokenPipe()
	if len(im.Secrets) > 0 {
		err := env.WithClient(c, func(api *client.Client) error {
			_, err := importSecrets(env, c, api, im.Secrets)
			return err
		})
		if err != nil {
			return err
		}
	}

	if x.Folder == nil {
		return nil
	}
	env.WarningLines(x.Warnings)
	if err := warnOfOverwrittenEdits(env, x); err != nil {
		return err
	}
	return writeFolder(env, x)
}

func warnOfOverwrittenEdits(env *cmdenv.Env, x *folders.Edit) error {
	edited, err := ssmimport.OverwrittenEdits(x.Folder, x.Items)
	if len(edited) > 0 {
		env.WarningLines([]fleet.Warning{{
			Message: "this import replaces your edits of " + folder.Sample(edited),
			Remedy:  "to keep them, restore the files from version control, and import with --account",
		}})
	}
	return err
}

// isAccountExport reports whether files include a listing that the export script always writes.
func isAccountExport(files []string) bool {
	return slices.ContainsFunc(files, func(file string) bool { return filepath.Base(file) == "list-associations.json" })
}

func readImportFiles(env *cmdenv.Env, c *cli.Context, im *folder.Import) error {
	for _, name := range c.Args().Slice() {
		b, err := env.ReadBytes(name, folder.MaxImport)
		if err != nil {
			return fleet.Errorf(fleet.Invalid, "%w", err)
		}
		im.File(name, b)
	}
	return nil
}

func errNothingToImport(c *cli.Context) error {
	return fleet.Errorf(fleet.NotFound, "nothing to import in %s", strings.Join(c.Args().Slice(), ", "))
}

func importSessionDocuments(env *cmdenv.Env, c *cli.Context, api *client.Client, items []*folder.Item) ([]definitions.PutResult, error) {
	done, err := folders.PutSessionDocuments(c.Context, api, items)
	if err != nil {
		return nil, fmt.Errorf("cannot store the Session documents: %w", err)
	}
	for _, d := range done {
		if !d.Unchanged {
			fmt.Fprintf(env.Out, "%s version %d\n", d.Name, d.Version)
		}
	}
	defverbs.WarnOfPinnedPuts(env, c, api, definition.SessionDocument, done)
	return done, nil
}

// printImportNotes prints notes grouped by their next step.
func printImportNotes(w io.Writer, label string, notes []folder.Note) {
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
			fmt.Fprintln(w, label, display.EscapeCell(text))
		}
		if next != "" {
			fmt.Fprintln(w, "    next:", display.EscapeCell(next))
		}
	}
}

func importSecrets(env *cmdenv.Env, c *cli.Context, api *client.Client, items []*folder.Item) ([]definitions.PutResult, error) {
	if len(items) > 100 { // this will be slow: each secret takes several requests
		fmt.Fprintf(env.Err, "encrypting %d secrets\n", len(items))
	}
	done, err := folders.PutSecrets(c.Context, api, items)
	if err != nil {
		return nil, err
	}

	written := 0
	for _, d := range done {
		if d.Unchanged {
			continue
		}
		written++
		fmt.Fprintf(env.Out, "%s version %d\n", d.Name, d.Version)
		if d.Version > 1 {
			env.WarningLines(params.PlaintextWarnings(c.Context, api, d.Name))
		}
	}

	fmt.Fprintf(env.Err, "%s, %d stored in the fleet, %d unchanged\n", display.Count(len(done), "secret"), written, len(done)-written)
	defverbs.WarnOfPinnedPuts(env, c, api, definition.Parameter, done)
	return done, nil
}
