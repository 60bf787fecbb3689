package patch

import (
	"encoding/json"
	"fmt"

	"fleet/node/command/runcmd"
	"fleet/node/spec/patchspec"
)

// printJSONReport prints the stdout of a worker that was asked for JSON. Only its messages are masked,
// because they can quote a script. Programs need the exact names and versions of packages.
func printJSONReport(t *runcmd.Task, stdout []byte) {
	var r patchspec.Report
	if json.Unmarshal(stdout, &r) != nil {
		fmt.Fprintf(t.Stdout, "%s", stdout)
		return
	}

	for _, message := range []*string{&r.Error, &r.Drained, &r.Unknown} {
		*message = t.Masked(*message)
	}
	for i, note := range r.Notes {
		r.Notes[i] = t.Masked(note)
	}
	_ = json.NewEncoder(t.Data()).Encode(&r) // the report was JSON, and the stream never fails
}
