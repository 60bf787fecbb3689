package cmdenv

import (
	"encoding/json"
	"fmt"
	"io"
	"path/filepath"
	"slices"
	"strings"

	"github.com/urfave/cli/v2"

	"fleet/node/cli/display"
	"fleet/node/fleet"
	"fleet/node/lib/datafile"
	"fleet/node/operator"
)

// Output formats.
const (
	FormTable = "table"
	FormJSON  = "json"
	FormYAML  = "yaml"
	FormName  = "name"
)

// OutputFlag returns the --output (-o) flag.
func OutputFlag() []cli.Flag {
	return []cli.Flag{Opt.Output.Default(FormTable).Define("output `FORM`: table, json, yaml or name (default table)", "o")}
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
	forms := []string{FormTable, FormJSON, FormYAML, FormName}
	for _, flag := range c.Command.Flags {
		output, ok := flag.(*cli.StringFlag)
		if !ok || output.Name != "output" {
			continue
		}

		// A command supports these formats only if its help lists them.
		for _, form := range []string{FormCSV, FormHTML} {
			if strings.Contains(output.Usage, form) {
				forms = append(forms, form)
			}
		}
	}

	if slices.Contains(forms, Opt.Output.Get(c)) {
		return nil
	}
	return UnknownValue("--output", Opt.Output.Get(c), forms...)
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

// IgnoreNotFound prints a NotFound error as a note and returns nil, which makes removals idempotent.
func (e *Env) IgnoreNotFound(err error) error {
	if fleet.KindOf(err) != fleet.NotFound {
		return err
	}
	fmt.Fprintf(e.Err, "nothing to do: %s (%s)\n", display.EscapeCell(err.Error()), display.EscapeCell(fleet.HintOf(err)))
	return nil
}

// WarningLines writes warnings and their remedies to stderr.
func (e *Env) WarningLines(warnings []fleet.Warning) {
	for _, warning := range warnings {
		fmt.Fprintf(e.Err, "%s  %s\n", e.Paint(e.ErrTTY, Yellow, "WARNING"), display.EscapeCell(warning.Message))
		if warning.Remedy != "" {
			fmt.Fprintf(e.Err, "         %s\n", display.EscapeCell(warning.Remedy))
		}
	}
}

// Export formats other than FormJSON.
const (
	FormCSV = "csv"
	FormDir = "dir"
)

// WriteRows writes rows as CSV.
var WriteRows = operator.WriteCSV

// FormHTML is an output format that only some commands offer; see CheckForm.
const FormHTML = "html"

// Notes writes informational notes to stderr.
func (e *Env) Notes(all []string) {
	for _, n := range all {
		fmt.Fprintf(e.Err, "note: %s\n", display.EscapeCell(n))
	}
}

// Wording chooses between two versions of a text for stdout. Scripts may match the text of earlier
// releases, so pipes and files still get released. A terminal gets plain, which is easier to read.
func (e *Env) Wording(released, plain string) string {
	if e.OutTTY {
		return plain
	}
	return released
}

// ReasonText returns the Wording of a stored reason.
func (e *Env) ReasonText(reason string) string { return e.Wording(reason, fleet.PlainReason(reason)) }

// RowsFlag is like OutputFlag, and also offers CSV.
func RowsFlag() []cli.Flag {
	return []cli.Flag{Opt.Output.Default(FormTable).Define("output `FORM`: table, csv, json, yaml or name (default table)", "o")}
}

// Tilde abbreviates the home directory in path as "~".
func (e *Env) Tilde(path string) string {
	if rest, ok := strings.CutPrefix(path, e.Home+string(filepath.Separator)); ok && e.Home != "" {
		return "~/" + rest
	}
	return path
}
