package associations

import (
	"context"
	"slices"
	"strings"

	"fleet/node/api/client"
	"fleet/node/fleet"
	"fleet/node/lib/lazyregexp"
	"fleet/node/operator/run"
)

// maxDiffs is how many distinct diffs are returned for a rollout.
const maxDiffs = 3

// fileDiff matches the unified diff that a step prints on stderr when it changes a file: two header
// lines that start with "--- /" and "+++ /", followed by the lines of the hunks.
var fileDiff = lazyregexp.New(`(?m)^--- /.*\n\+\+\+ /.*\n(?:[-+ @\\].*\n?)+`)

// Diff is how files changed on some hosts, or would change.
type Diff struct {
	Hosts []string
	Text  string
}

// Diffs returns up to maxDiffs distinct diffs from the output of a rollout, each with the hosts that
// printed it. If the result may be incomplete, more is the command whose output has the rest.
// With an error, Diffs returns what it has found so far.
func Diffs(ctx context.Context, api *client.Client, r *fleet.ExecutionView) (all []Diff, more fleet.CommandID, _ error) {
	for _, step := range r.Steps {
		if step.CommandId == "" || step.CommandHidden {
			continue
		}
		answers, err := run.Present(ctx, api, step.CommandId)
		if err != nil {
			return all, "", err
		}

		stderr := stderrReader{api: api, command: step.CommandId, downloads: map[string]string{}}
		for _, host := range answers.Sorted() {
			if stderr.exceedsLimit(host) {
				return all, step.CommandId, nil
			}
			output, err := stderr.read(ctx, host)
			if err != nil {
				return all, "", err
			}
			text := strings.Join(fileDiff.FindAllString(output, -1), "")
			if text == "" {
				continue
			}

			if i := slices.IndexFunc(all, func(d Diff) bool { return d.Text == text }); i >= 0 {
				all[i].Hosts = append(all[i].Hosts, host.Name)
				continue
			}
			if len(all) == maxDiffs {
				return all, step.CommandId, nil
			}
			all = append(all, Diff{Hosts: []string{host.Name}, Text: text})
		}

		if stderr.incomplete {
			more = step.CommandId
		}
	}
	return all, more, nil
}

// maxDownloads limits the downloads for one command. It allows one for each diff, and another to
// find out whether there are more.
const maxDownloads = maxDiffs + 1

// A stderrReader reads what the hosts of one command printed on stderr. A host's result includes
// short output, but longer output is truncated there and must be downloaded. Hosts often print the
// same text, so each distinct output is downloaded only once.
type stderrReader struct {
	api        *client.Client
	command    fleet.CommandID
	downloads  map[string]string // by the digest of the output
	incomplete bool              // some output could not be downloaded
}

// exceedsLimit reports whether reading a host's output would take one download too many.
func (r *stderrReader) exceedsLimit(host fleet.InvocationEvent) bool {
	_, known := r.downloads[host.Stderr.Digest]
	needsDownload := host.Stderr.Truncated && !known
	return needsDownload && len(r.downloads) >= maxDownloads
}

func (r *stderrReader) read(ctx context.Context, host fleet.InvocationEvent) (string, error) {
	if !host.Stderr.Truncated {
		return run.Text(host.Stderr), nil
	}
	if text, known := r.downloads[host.Stderr.Digest]; known {
		return text, nil
	}

	// If only this output is unavailable, Whole calls onUnreadable and returns the truncated text.
	onUnreadable := func(string, error) { r.incomplete = true }
	whole, err := run.Whole(ctx, r.api, r.command, host, onUnreadable)
	if err != nil {
		return "", err
	}
	text := run.Text(whole.Stderr)
	r.downloads[host.Stderr.Digest] = text
	return text, nil
}
