package fleet

// MaxChangeRequest limits the JSON of an ApplyChangeRequest, in bytes.
const MaxChangeRequest = 6 << 20

// CodeChangeOutdated is the code of a Conflict after which the client should plan its change again.
const CodeChangeOutdated = "ChangeOutdated"

// ApplyChangeRequest changes definitions of several types and labels of hosts, all at once or not at all.
type ApplyChangeRequest struct {
	Parts []ChangePart `json:"Parts"` // applied in order
	Basis ChangeBasis  `json:"Basis"`
}

// ChangePart is a DefineRequest with its own proof, which must have the same key as the proof of
// the whole request. Only one part can change roles, and only one can name a given definition.
type ChangePart struct {
	Type     string   `json:"Type" msgpack:"t"`
	Request  []byte   `json:"Request" msgpack:"q"`
	Proof    []byte   `json:"Proof" msgpack:"p"`
	Contents [][]byte `json:"Contents,omitempty" msgpack:"c,omitempty"` // as in SignedDefine

	// Operation replaces Type in a part that changes labels instead. It is AddTagsToResource or
	// RemoveTagsFromResource, and a change can have one of each for a host.
	Operation string `json:"Operation,omitempty" msgpack:"o,omitempty"`
}

// ChangeBasis is what a change relies on without writing it. The change is rejected if that no
// longer holds. Otherwise two changes that edit different files of a folder would combine into a
// state that neither author has seen.
type ChangeBasis struct {
	Unchanged []NewestVersion `json:"Unchanged,omitempty" msgpack:"u,omitempty"`

	// Totals detect a new definition that the change would have pruned. They require the permission
	// to read everything.
	Totals []DefinitionTotal `json:"Totals,omitempty" msgpack:"t,omitempty"`
}

// NewestVersion is the newest version of a definition that a client has seen.
type NewestVersion struct {
	Type    string `json:"Type" msgpack:"t"`
	Name    string `json:"Name" msgpack:"n"`
	Version uint32 `json:"Version" msgpack:"v"`
}

// DefinitionTotal is the number of definitions of a type.
type DefinitionTotal struct {
	Type  string `json:"Type" msgpack:"t"`
	Count int    `json:"Count" msgpack:"n"`
}

// DefinitionInUse is a definition without which hosts could not return to the active version of
// an association.
type DefinitionInUse struct {
	Type        string `json:"Type"`
	Name        string `json:"Name"`
	Association string `json:"Association"`
}

// ChangeOutdated returns the error for a change whose basis no longer holds.
func ChangeOutdated(format string, args ...any) error {
	return CodeErrorf(Conflict, CodeChangeOutdated, format, args...).WithHint("nothing was stored; try again")
}

// Outdated returns the error for a change that relies on v, which is no longer the newest version.
func (v NewestVersion) Outdated() error {
	return ChangeOutdated("version %d of %.140s is no longer the newest", v.Version, v.Name)
}
