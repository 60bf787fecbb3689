package cmdenv

import (
	"encoding/json"
	"fmt"
	"io"
	"slices"
	"strings"

	"github.com/urfave/cli/v2"

	"fleet/node/cli/display"
	"fleet/node/lib/datafile"
	"fleet/node/operator"
)

// The output formats that Env.Print supports.
const (
	FormTable = "table"
	FormJSON  = "json"
	FormYAML  = "yaml"
	FormName  = "name"
)

// The formats that only some commands offer. Those commands write them without Env.Print.
const (
	FormCSV  = "csv"
	FormHTML = "html"
	FormDir  = "dir" // for exports only
)

// OutputFlag returns the --output (-o) flag.
func OutputFlag() []cli.Flag {
	return []cli.Flag{Opt.Output.Default(FormTable).Define("output `FORM`: table, json, yaml or name (default table)", "o")}
}

// RowsFlag is like OutputFlag, and also offers CSV.
func RowsFlag() []cli.Flag {
	return []cli.Flag{Opt.Output.Default(FormTable).Define("output `FORM`: table, csv, json, yaml or name (default table)", "o")}
}

// Result is what a command prints: the API's struct for programs, a table for
// people (which may change), and names for xargs.
type Result struct {
	Value any
	Table func(w io.Writer)
	Names []string
}

// Print writes a result to stdout in the format that --output selects.
func (e *Env) Print(c *cli.Context, r Result) error {
	switch form := Opt.Output.Get(c); form {
	case FormTable:
		r.Table(e.Out)
		return nil
	case FormName:
		for _, n := range r.Names {
			if _, err := fmt.Fprintln(e.Out, display.EscapeCell(n)); err != nil {
				return err
			}
		}
		return nil
	case FormJSON, FormYAML:
		text, err := EncodeResult(r.Value, form)
		if err != nil {
			return err
		}
		_, err = io.WriteString(e.Out, text)
		return err
	default:
		return unknownForm(form)
	}
}

// CheckForm rejects an unknown output format before the command does any work.
func CheckForm(c *cli.Context) error {
	chosen := Opt.Output.Get(c)
	offered := offeredForms(c.Command)
	if !slices.Contains(offered, chosen) {
		return UnknownValue("--output", chosen, offered...)
	}
	return nil
}

// offeredForms returns the values that a command's --output accepts. A command declares CSV and HTML
// by naming them in that flag's help, so that it cannot accept one without documenting it.
func offeredForms(command *cli.Command) []string {
	help := ""
	for _, flag := range command.Flags {
		if output, ok := flag.(*cli.StringFlag); ok && output.Name == Opt.Output.Name {
			help = output.Usage
		}
	}

	forms := []string{FormTable, FormJSON, FormYAML, FormName}
	for _, optional := range []string{FormCSV, FormHTML} {
		if strings.Contains(help, optional) {
			forms = append(forms, optional)
		}
	}
	return forms
}

func unknownForm(form string) error {
	return UnknownValue("--output", form, FormTable, FormJSON, FormYAML, FormName)
}

// EncodeResult formats v as JSON if form is FormJSON, and otherwise as YAML.
func EncodeResult(v any, form string) (string, error) {
	b, err := json.MarshalIndent(v, "", "  ")
	if err != nil {
		return "", fmt.Errorf("encode: %w", err)
	}
	if form == FormJSON {
		return display.EscapeJSON(string(b)) + "\n", nil
	}
	return datafile.ToYAML(b)
}

// WriteRows writes rows as CSV.
var WriteRows = operator.WriteCSV
