package fleet

// Is reports whether v, which may be nil, is the version that was used. It also compares the stamp,
// because a version number can be reused after a removal.
func (u ExecutionUse) Is(v *DefinitionVersion) bool {
	return v != nil && v.N == u.Version && v.Stamp == u.Stamp
}
