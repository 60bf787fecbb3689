package folders

// A folder can have files that the caller may neither read nor change, for example those of another
// team. They cannot be compared with the fleet, so the plan skips them.

import (
	"fmt"

	"fleet/node/fleet"
	"fleet/node/operator/definitions"
	"fleet/node/spec/folder"
)

// warnOfDeniedRenames reports a mistake if the plan prunes one definition, and skips another of the
// same type. That is what a rename to a name outside the caller's roles looks like, and it would
// leave the fleet with neither.
func (p *Plan) warnOfDeniedRenames() {
	for _, c := range p.Changes {
		if c.Change != Remove {
			continue
		}
		skipped := itemsOfType(p.denied, c.Type)
		if len(skipped) == 0 {
			continue
		}

		remedy := fmt.Sprintf("to rename it, choose a name that your roles allow; to delete it, run: %s rm %s", definitions.Command(c.Type), c.Name)
		p.mistakef(remedy, "%s %s is pruned, and nothing replaces it, because your permissions do not cover %s",
			definitions.TypeName(c.Type), c.Name, sampleOfFiles(skipped))
	}
}

// CheckNoneDenied fails if the plan skips a file for lack of permissions.
func (p *Plan) CheckNoneDenied() error {
	if len(p.denied) == 0 {
		return nil
	}
	return fleet.Errorf(fleet.Denied, "your permissions do not cover %s; nothing was changed", sampleOfFiles(p.denied)).
		WithHint("check them with fleet whoami, or move those files to a folder that an administrator applies; " +
			"to skip them, add --no-skip=false")
}

func sampleOfFiles(items []*folder.Item) string {
	var files []string
	for _, item := range items {
		files = append(files, item.File)
	}
	return folder.Sample(files)
}
