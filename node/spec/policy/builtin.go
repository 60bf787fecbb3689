package policy

import (
	"maps"
	"slices"

	"fleet/node/fleet"
)

// Admin is the built-in role that has all permissions.
const Admin = "admin"

// Patcher is the built-in role that scans for patches and installs them.
const Patcher = "patcher"

// PatchOwner is the built-in service account that has the role Patcher.
//
// A maintenance window needs an owner who outlasts a login, and a login cannot create one. This
// account lets it schedule patching anyway, without gaining any lasting access. The account can own
// only windows. Its name is not a valid operator name, so no request can give it a key or more
// permissions, issue a lease from it, or create an operator who is mistaken for it.
const PatchOwner fleet.OperatorName = "builtin:patcher"

// These are the digests of node/document's built-in documents. They are hard-coded, because
// voters of different releases must make the same decisions.
var (
	sessionDocument = fleet.DocumentRule{
		Name:       "Fleet-Session",
		SHA256:     []string{"a6bc2fbcbddf2fe786acfa4ce0bc1ee566c0b6e425257c08b790b3d8f333dba7"},
		Parameters: anyValue("clientKey", "reason", "idleTimeout", "executionTimeout"),
	}
	onlySessions = []fleet.DocumentRule{sessionDocument}

	// patchDocument omits the parameters that run scripts, choose a source or remove packages.
	// It omits version 4, which adds only such parameters.
	patchDocument = fleet.DocumentRule{
		Name: "AWS-RunPatchBaseline",
		SHA256: []string{
			"f145fedbb86123a537cca28955bd2ff16c2bad89bbf06a03dc7ab73249a23bc1",
			"a8532342ce5f6e27d211a8e4c7ab9a90d04ff64ec23ce0f7bb53c5ac53b3ef47",
			"7478aefc101bb6f7fbcd771bcc21519c6d08ababeac6c56b2c590c73f51c0034",
		},
		Parameters: anyValue("Operation", "RebootOption", "Preview", "SnapshotId", "AssociationId", "Baselines", "FirstSeen",
			"WatchServices", "Format", "executionTimeout"),
	}
)

var builtIn = map[string]*fleet.AccessRole{
	"viewer": {
		Description: "Read everything except output, secrets, recordings and backups",
		Rules:       []fleet.AccessRule{{Operations: []string{Read}}},
	},
	"auditor": {
		Description: "Read as viewer does, read output and replay sessions",
		Rules:       []fleet.AccessRule{{Operations: []string{Read, ReplaySession}}},
	},
	Patcher: {
		Description: "Scan for and install patches, without hooks",
		Rules:       []fleet.AccessRule{{Operations: []string{SendCommand}, Documents: []fleet.DocumentRule{patchDocument}}},
	},
	Admin: {
		Description: "All permissions",
		Rules:       []fleet.AccessRule{{Operations: []string{All}}},
	},
}

// BuiltIn returns a built-in role, or nil. The caller must not change it.
func BuiltIn(name string) *fleet.AccessRole { return builtIn[name] }

// BuiltInNames returns the names of the built-in roles, sorted.
func BuiltInNames() []string { return slices.Sorted(maps.Keys(builtIn)) }

func anyValue(names ...string) map[string][]string {
	parameters := map[string][]string{}
	for _, name := range names {
		parameters[name] = []string{}
	}
	return parameters
}
