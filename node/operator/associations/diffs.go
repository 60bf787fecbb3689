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

		// Truncated output takes a download, so fetch each distinct one once, and only a few.
		texts := map[string]string{} // by the digest of the output
		for _, host := range answers.Sorted() {
			text, known := texts[host.Stderr.Digest]
			switch {
			case !host.Stderr.Truncated:
				text = run.Text(host.Stderr)
			case known:
			case len(texts) > maxDiffs:
				return all, step.CommandId, nil
			default:
				whole, err := run.Whole(ctx, api, step.CommandId, host, func(string, error) { more = step.CommandId })
				if err != nil {
					return all, "", err
				}
				text = run.Text(whole.Stderr)
				texts[host.Stderr.Digest] = text
			}

			text = strings.Join(fileDiff.FindAllString(text, -1), "")
			switch i := slices.IndexFunc(all, func(d Diff) bool { return d.Text == text }); {
			case text == "":
			case i >= 0:
				all[i].Hosts = append(all[i].Hosts, host.Name)
			case len(all) == maxDiffs:
				return all, step.CommandId, nil
			default:
				all = append(all, Diff{[]string{host.Name}, text})
			}
		}
	}
	return all, more, nil
}
