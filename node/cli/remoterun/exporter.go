package remoterun

import (
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"io"
	"os"
	"slices"
	"strconv"
	"strings"

	"github.com/urfave/cli/v2"

	"fleet/node/api/client"
	"fleet/node/cli/cmdenv"
	"fleet/node/cli/display"
	"fleet/node/fleet"
	"fleet/node/operator/run"
)

// Exporter writes one command to files.
type Exporter struct {
	Env        *cmdenv.Env
	C          *cli.Context
	API        *client.Client
	Detail     *run.Detail
	Answers    *run.Answers
	Incomplete bool // some output could not be read, or is binary and was not exported exactly
	Masked     bool // a host has masked a secret in its stdout
}

// fetchFullOutput returns an invocation with its full output, and reports unreadable streams on stderr.
func (x *Exporter) fetchFullOutput(ctx context.Context, i fleet.InvocationEvent) (fleet.InvocationEvent, error) {
	return run.Whole(ctx, x.API, x.Answers.Command, i, func(stream string, err error) {
		x.Incomplete = true
		fmt.Fprintf(x.Env.Err, "%s: cannot read %s: %s\n", display.EscapeCell(nameOf(i)), stream, display.EscapeCell(err.Error()))
	})
}

// fetchForExport is like fetchFullOutput, but also reports truncation. Part of a text is still
// useful, so only truncated binary output makes the export incomplete.
func (x *Exporter) fetchForExport(i fleet.InvocationEvent) (fleet.InvocationEvent, error) {
	i, err := x.fetchFullOutput(x.C.Context, i)
	if err != nil {
		return i, err
	}

	if i.Has(fleet.StdoutMasked) || i.Has(fleet.StderrMasked) {
		ReportMasking(x.Env, []string{nameOf(i)})
		x.Masked = x.Masked || i.Has(fleet.StdoutMasked)
	}

	for _, stream := range []string{fleet.StreamStdout, fleet.StreamStderr} {
		output := run.Stream(&i, stream)
		text := run.Text(*output)
		switch {
		case output.Truncated:
			x.Env.Say(fmt.Sprintf("%s: %s is truncated: exported %s of %s", nameOf(i), stream,
				display.Size(uint64(len(text))), display.Size(output.Total)))
		case text != "" && i.Has(fleet.OutputCut):
			x.Env.Say(fmt.Sprintf("%s: %s may be truncated: a background process kept it open", nameOf(i), stream))
		default:
			continue // the stream is complete
		}
		if IsBinary(text) {
			x.Incomplete = true
		}
	}
	return i, nil
}

// checkCells reports binary output, which a CSV cell cannot hold. As in Alterations, only stdout
// counts as corrupted.
func (x *Exporter) checkCells(i fleet.InvocationEvent) {
	for _, stream := range []string{fleet.StreamStdout, fleet.StreamStderr} {
		if IsBinary(run.Text(*run.Stream(&i, stream))) {
			x.Incomplete = x.Incomplete || stream == fleet.StreamStdout
			x.Env.Say(fmt.Sprintf("%s: %s is binary, and was escaped; for the exact bytes, use -o dir or -o json", nameOf(i), stream))
		}
	}
}

// File writes JSON or CSV one host at a time, because the total output may not fit in memory.
func (x *Exporter) File(path, form string) error {
	write := x.writeJSON
	if form == cmdenv.FormCSV {
		write = x.writeCSV
	}
	if path == "-" {
		return write(x.Env.Out)
	}

	f, err := os.OpenFile(path, os.O_WRONLY|os.O_CREATE|os.O_EXCL, 0o600)
	if err != nil {
		return fmt.Errorf("export: %w", err)
	}
	writeErr := write(f)
	closeErr := f.Close()
	if err := errors.Join(writeErr, closeErr); err != nil {
		return errors.Join(err, os.Remove(path)) // a partial file could be mistaken for a complete one
	}
	return nil
}

func (x *Exporter) writeJSON(w io.Writer) error {
	cmd, err := json.Marshal(x.Detail.Command)
	if err != nil {
		return fmt.Errorf("export: %w", err)
	}
	if _, err := fmt.Fprintf(w, "{\"Command\":%s,\n\"Invocations\":[", display.EscapeJSON(string(cmd))); err != nil {
		return err
	}

	separator := "\n"
	for _, i := range x.Answers.Sorted() {
		i, err := x.fetchForExport(i)
		if err != nil {
			return err
		}
		b, err := json.Marshal(i)
		if err != nil {
			return fmt.Errorf("export: %w", err)
		}
		if _, err := io.WriteString(w, separator+display.EscapeJSON(string(b))); err != nil {
			return err
		}
		separator = ",\n"
	}

	_, err = io.WriteString(w, "\n]}\n")
	return err
}

func (x *Exporter) writeCSV(w io.Writer) error {
	// rows has what is not written yet. The header goes out together with the first host's row.
	rows := [][]string{{"command", "node", "id", "status", "details", "exit_code", "reason", "started", "ended", "stdout", "stderr"}}
	for _, i := range x.Answers.Sorted() {
		i, err := x.fetchForExport(i)
		if err != nil {
			return err
		}
		x.checkCells(i)

		rows = append(rows, []string{
			string(x.Answers.Command), i.Name, string(i.InstanceId), i.Status, i.StatusDetails, strconv.Itoa(i.ResponseCode), i.Reason,
			display.Date(i.Started), display.Date(i.Ended), run.Text(i.Stdout), run.Text(i.Stderr),
		})
		if err := cmdenv.WriteRows(w, rows); err != nil {
			return err
		}
		rows = rows[:0]
	}
	return cmdenv.WriteRows(w, rows) // writes the header if there were no results
}

// exportIndex is the content of index.json.
type exportIndex struct {
	Command     any            `json:"Command"`
	Invocations []exportedHost `json:"Invocations"`
}

// exportedHost is a host's result, with the names of its files in place of the output.
type exportedHost struct {
	fleet.InvocationEvent
	OutFile string `json:"OutFile"`
	ErrFile string `json:"ErrFile,omitempty"`
}

// Directory creates a directory with HOST.out and HOST.err for each host, and index.json.
func (x *Exporter) Directory(path string) error {
	if err := os.Mkdir(path, 0o700); err != nil {
		return fmt.Errorf("export: %w", err)
	}
	root, err := os.OpenRoot(path) // prevents path traversal through host names
	if err != nil {
		return fmt.Errorf("export: %w", err)
	}
	defer root.Close() //nolint:errcheck // its files are closed one by one

	index := exportIndex{Command: x.Detail.Command, Invocations: []exportedHost{}}
	taken := map[string]bool{} // in lower case, because some file systems ignore case
	for _, result := range x.Answers.Sorted() {
		name := FileName(result.Name)
		if name == "" || taken[strings.ToLower(name)] {
			name += "." + FileName(string(result.InstanceId))
		}
		taken[strings.ToLower(name)] = true

		withOutput, err := x.fetchForExport(result)
		if err != nil {
			return err
		}
		host, err := writeHostFiles(root, name, withOutput)
		if err != nil {
			return err
		}
		index.Invocations = append(index.Invocations, host)
	}

	b, err := json.MarshalIndent(index, "", "  ")
	if err != nil {
		return fmt.Errorf("export: %w", err)
	}
	return writeNew(root, "index.json", display.EscapeJSON(string(b))+"\n")
}

// writeHostFiles writes NAME.out, and NAME.err unless stderr is empty. It returns the entry for the index.
func writeHostFiles(root *os.Root, name string, result fleet.InvocationEvent) (exportedHost, error) {
	host := exportedHost{InvocationEvent: result, OutFile: name + ".out"}
	if err := writeNew(root, host.OutFile, run.Text(result.Stdout)); err != nil {
		return exportedHost{}, err
	}
	if text := run.Text(result.Stderr); text != "" {
		host.ErrFile = name + ".err"
		if err := writeNew(root, host.ErrFile, text); err != nil {
			return exportedHost{}, err
		}
	}

	host.Stdout.Text, host.Stdout.Bytes = "", nil
	host.Stderr.Text, host.Stderr.Bytes = "", nil
	return host, nil
}

func writeNew(root *os.Root, name, text string) error {
	f, err := root.OpenFile(name, os.O_WRONLY|os.O_CREATE|os.O_EXCL, 0o600)
	if err == nil {
		_, err = f.WriteString(text)
		err = errors.Join(err, f.Close())
	}
	if err != nil {
		return fmt.Errorf("export: %w", err)
	}
	return nil
}

// reservedNames are Windows device names, which are reserved with any extension.
var reservedNames = []string{"con", "prn", "aux", "nul", "com1", "com2", "com3", "com4", "com5", "com6", "com7", "com8", "com9",
	"lpt1", "lpt2", "lpt3", "lpt4", "lpt5", "lpt6", "lpt7", "lpt8", "lpt9"}

var notInFileName = cmdenv.OnFirstUse(`[^a-zA-Z0-9.-]`)

// FileName converts a host name to a safe file name, replacing everything but letters, digits,
// dots and hyphens with a hyphen. Valid host names need no replacement, but the name is
// untrusted input.
func FileName(s string) string {
	const maxLength = 200 // leaves room for a node ID and an extension
	s = notInFileName().ReplaceAllString(s, "-")
	s = strings.TrimLeft(s[:min(len(s), maxLength)], ".-")
	first, _, _ := strings.Cut(strings.ToLower(s), ".")
	if slices.Contains(reservedNames, first) {
		return "host-" + s
	}
	return s
}
