package remoterun

import (
	"maps"
	"slices"
	"strings"

	"github.com/urfave/cli/v2"

	"fleet/node/cli/cmdenv"
	"fleet/node/cli/display"
	"fleet/node/document"
	"fleet/node/operator/definitions"
	"fleet/node/spec/window"
	"fleet/raftfsm/entry"
)

// ParameterTable returns a table of parameters, and a usage string with " NAME=..." for each
// required one.
func ParameterTable(parameters map[string]document.Parameter) (t *display.Table, needed string) {
	t = display.NewTable("PARAMETER", "TYPE", "DEFAULT", "ABOUT")
	for _, name := range slices.Sorted(maps.Keys(parameters)) {
		p := parameters[name]
		initial := display.FirstLine(p.DefaultText())
		switch {
		case p.Default == nil:
			initial = "(needed)"
			needed += " " + name + "=..."
		case initial == "":
			initial = "(empty)"
		}
		t.Add(name, string(p.Type), initial, display.FirstLine(p.Description))
	}
	return t, needed
}

// DocumentFlags returns the flags for running a document instead of a shell command.
func DocumentFlags() []cli.Flag {
	return []cli.Flag{
		Opt.Document.Define("run the document `NAME` or NAME:VERSION instead of a command; KEY=VALUE arguments set its parameters"),
		Opt.Param.Define("set the document parameter `KEY=VALUE`; repeat a key to pass a list"),
		Opt.ParamFile.Define("read document parameters from `FILE`, in JSON or YAML, as for aws ssm send-command --parameters"),
		Opt.ParamFrom.Define("set a document parameter to the text of a local file, as `KEY=FILE`; repeatable"),
	}
}

// SplitDocumentArgs splits the positional arguments of a document run into parameters and node
// sets, and adds the node sets to --node.
func SplitDocumentArgs(c *cli.Context) error {
	for _, word := range c.Args().Slice() {
		if !strings.Contains(word, "=") && word != "--" {
			if err := c.Set(cmdenv.Opt.Node.Name, word); err != nil {
				return err
			}
		}
	}
	return nil
}

// DocumentParameters returns the document parameters given on the command line.
func DocumentParameters(c *cli.Context) (map[string][]string, error) {
	words := slices.Concat(c.Args().Slice(), Opt.Param.Get(c))
	for _, pair := range Opt.ParamFrom.Get(c) {
		word, err := definitions.ParameterFromFile(pair)
		if err != nil {
			return nil, cmdenv.Usagef("--param-from %.200s: %s", pair, err)
		}
		words = append(words, word)
	}
	return definitions.DocumentParameters(Opt.ParamFile.Get(c), words)
}

// NotifyOption reads --notify of "fleet run".
func NotifyOption(c *cli.Context) (names []string, _ error) {
	for _, list := range Opt.Notify.Get(c) {
		for name := range strings.SplitSeq(list, ",") {
			name = strings.TrimSpace(name)
			if err := window.CheckName(name); err != nil {
				return nil, cmdenv.Usagef("--notify: %s", err)
			}
			names = append(names, name)
		}
	}

	slices.Sort(names)
	names = slices.Compact(names)
	if len(names) > entry.MaxNotify {
		return nil, cmdenv.Usagef("--notify takes at most %d notifications", entry.MaxNotify)
	}
	return names, nil
}
