package folders

import (
	"path/filepath"
	"slices"

	"fleet/node/fleet"
	"fleet/node/spec/definition"
	"fleet/node/spec/folder"
)

// checkBaselines rejects a new or changed baseline with parts that hosts would ignore. For an
// unchanged one it only warns, so that a folder that matches the fleet can still be applied.
func (p *Plan) checkBaselines(dir string, baselines []*folder.Item) error {
	for _, item := range baselines {
		_, err := definition.ParseNewBaseline(item.Content)
		if err == nil {
			continue
		}

		path := filepath.Join(dir, item.File)
		changed := slices.ContainsFunc(p.Changes, func(c Change) bool { return c.Type == item.Type && c.Name == item.Name })
		if changed {
			return fleet.Errorf(fleet.Invalid, "%s: %w", path, err)
		}

		p.warnings = append(p.warnings, fleet.Warning{
			Message: path + ": " + err.Error(),
			Remedy:  "hosts ignore part of the stored baseline: correct the file, and apply again",
		})
	}
	return nil
}
