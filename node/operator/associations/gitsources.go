package associations

// Hosts download a Git source at every run. Unless it names a commit, a push therefore reaches them
// without a rollout. That can be intended, so it is only noted.

import (
	"fmt"
	"slices"

	"fleet/node/document"
)

// UnpinnedSources returns a note for each step that follows a Git branch or tag.
func (d *Draft) UnpinnedSources() (notes []string) {
	for _, step := range d.unpinned {
		notes = append(notes, fmt.Sprintf("%sassociation %s: the Git source of step %s is not pinned to a commit, "+
			"so a push reaches hosts without a rollout; to pin it, set getOptions to commitID:HASH", d.file.At("Document"), d.name, step))
	}
	return notes
}

// unpinnedSteps returns the names of the steps that download from Git without naming a commit.
// It skips invalid steps, which the inspection or the host reports.
func unpinnedSteps(d *document.Document, parameters map[string][]string) (names []string) {
	noCredentials := func(string, string) ([]byte, error) { return nil, nil }

	for _, platform := range []string{document.PlatformLinux, document.PlatformMacOS, document.PlatformWindows} {
		steps, _ := document.StepsOf(d, parameters, platform, document.ActionDownload, document.ActionDownloadScripts)
		for _, step := range steps {
			source, err := step.Download(noCredentials)
			if err == nil && source.Git != nil && source.Git.Commit == "" {
				names = append(names, step.Name)
			}
		}
	}

	slices.Sort(names)
	return slices.Compact(names)
}
