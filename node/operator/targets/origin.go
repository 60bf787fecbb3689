package targets

import (
	"context"
	"fmt"
	"strings"

	"fleet/node/api/client"
	"fleet/node/fleet"
)

// maxFaultyLines is how many lines of host files one error quotes.
const maxFaultyLines = 10

// Origin describes where node sets came from. It affects only error messages.
type Origin struct {
	Lines []FileLine // the lines of the host files that were read

	// UnreadFiles are local files whose names were given as @NAME, which means a saved target.
	UnreadFiles []string
}

// FileLine is a line of a host file.
type FileLine struct {
	File   string
	Number int
	Set    string
}

// Explain adds the faulty lines of host files to an error from resolving node sets.
// It keeps the error's kind, and returns other errors unchanged.
func (o Origin) Explain(ctx context.Context, api *client.Client, err error) error {
	kind := fleet.KindOf(err)
	aboutNames := kind == fleet.NotFound || kind == fleet.Conflict || kind == fleet.Denied
	if !aboutNames || len(o.Lines)+len(o.UnreadFiles) == 0 {
		return err
	}
	d, listErr := NewDirectory(ctx, api)
	if listErr != nil {
		return err
	}

	for _, name := range o.UnreadFiles {
		if _, missing := d.target(name); fleet.KindOf(missing) == fleet.NotFound {
			return fleet.Errorf(kind, "%w", err).WithHint("to read the hosts from the file %s, write @./%[1]s", name)
		}
	}

	if faulty := d.faultyLines(o.Lines); len(faulty) > 0 {
		return fmt.Errorf("%w\n%s", err, strings.Join(faulty, "\n"))
	}
	return err
}

// faultyLines quotes the first lines that have an unknown or ambiguous name.
func (d *Directory) faultyLines(lines []FileLine) (faulty []string) {
	for _, line := range lines {
		_, missing, err := d.resolveNodeSet(line.Set, nil)
		unresolved := len(missing) > 0 || fleet.KindOf(err) == fleet.NotFound || fleet.KindOf(err) == fleet.Conflict
		if !unresolved {
			continue
		}

		if len(faulty) == maxFaultyLines {
			return append(faulty, "and more")
		}
		faulty = append(faulty, fmt.Sprintf("%s:%d: %.80s", line.File, line.Number, line.Set))
	}
	return faulty
}
