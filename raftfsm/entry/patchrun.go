package entry

import (
	"encoding/json"
	"slices"

	"fleet/node/fleet"
)

// MaxPatchRunHosts limits the later and offline hosts of a fleet.PatchRunPart together.
const MaxPatchRunHosts = 3000

// patchDocument is the built-in document that scans for patches and installs them.
const patchDocument = "AWS-RunPatchBaseline"

// NamesPatchRun reports whether a SendCommandV1 has the field that voters below
// Level7 reject. They reject it even if its value is null.
func NamesPatchRun(request []byte) bool {
	var fields struct{ PatchRun json.RawMessage }
	return json.Unmarshal(request, &fields) == nil && fields.PatchRun != nil
}

func (r *SendCommandV1) checkPatchRun() error {
	part := r.PatchRun
	if part == nil {
		return nil
	}
	if r.DocumentName != patchDocument || !slices.Contains(r.Parameters["Operation"], fleet.PatchInstall) {
		return invalidf(validation, "PatchRun is only valid for an installation with %s", patchDocument)
	}

	others := slices.Concat(part.Later, part.Offline)
	if part.Run != "" {
		if _, err := fleet.ParseCommandID(string(part.Run)); err != nil {
			return invalidf(validation, "PatchRun: %v", err)
		}
		if len(others) > 0 {
			return invalidf(validation, "PatchRun: only the first command of a run can list other hosts")
		}
	}

	if len(others) > MaxPatchRunHosts {
		return invalidf(validation, "PatchRun: %d hosts exceed the limit of %d", len(others), MaxPatchRunHosts)
	}
	for _, id := range others {
		if _, err := fleet.ParseNodeID(string(id)); err != nil {
			return invalidf(validation, "PatchRun: %v", err)
		}
	}
	return nil
}
