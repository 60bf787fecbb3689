package patchspec

// A Pin is a package that an association keeps at one version.
type Pin struct {
	Package     Named  `json:"Package"`
	Association string `json:"Association"`
}

// Reason explains why patching leaves the package alone.
func (p Pin) Reason() string {
	return "pinned to " + p.Package.Version + " by association " + p.Association
}
