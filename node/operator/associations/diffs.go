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

const maxDiffs = 3 // distinct ones for a rollout

// fileDiff matches what a file step prints on stderr.
var fileDiff = lazyregexp.New(`(?m)^--- /.*\n\+\+\+ /.*\n(?:[-+ @\\].*\n?)+`)

// Diff is how files changed on some hosts, or would change.
type Diff struct {
	Hosts []string
	Text  string
}

// Diffs returns the first distinct diffs of a rollout. more is the command whose output has
// further ones, or "".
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

			switch i := slices.IndexFunc(all, func(d Diff) bool { return d.Text == text }); {
			case i >= 0:
				all[i].Hosts = append(all[i].Hosts, host.Name)
			case len(all) == maxDiffs:
				return all, step.CommandId, nil
			default:
				all = append(all, Diff{Hosts: []string{host.Name}, Text: text})
			}
		}
		if stderr.incomplete {
			more = step.CommandId
		}
	}
	return all, more, nil
}

// A stderrReader reads what the hosts of one command printed on stderr. Truncated output takes a
// download, so it fetches each distinct one once.
type stderrReader struct {
	api        *client.Client
	command    fleet.CommandID
	downloads  map[string]string // by the digest of the output
	incomplete bool              // some output could not be downloaded
}

// exceedsLimit reports whether reading a host's output would take one download too many.
func (r *stderrReader) exceedsLimit(host fleet.InvocationEvent) bool {
	_, known := r.downloads[host.Stderr.Digest]
	return host.Stderr.Truncated && !known && len(r.downloads) > maxDiffs
}

func (r *stderrReader) read(ctx context.Context, host fleet.InvocationEvent) (string, error) {
	if !host.Stderr.Truncated {
		return run.Text(host.Stderr), nil
	}
	if text, known := r.downloads[host.Stderr.Digest]; known {
		return text, nil
	}

	whole, err := run.Whole(ctx, r.api, r.command, host, func(string, error) { r.incomplete = true })
	if err != nil {
		return "", err
	}
	text := run.Text(whole.Stderr)
	r.downloads[host.Stderr.Digest] = text
	return text, nil
}
