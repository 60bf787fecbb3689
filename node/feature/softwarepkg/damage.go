package softwarepkg

// A script that was emptied or cut short can still exit with 0, and so fake a success. The record
// therefore has the digests of the installed version's scripts. They are taken after the
// installation, which may edit its own scripts.

import (
	"path/filepath"

	"fleet/node/system/digestfile"
)

func scriptsOf(v *version) []script {
	return []script{{Name: install, Of: v}, {Name: update, Of: v}, {Name: validate, Of: v}, {Name: uninstall, Of: v}}
}

// digestOf returns the SHA-256 of a script, or "" if it is missing or unreadable.
func (r *record) digestOf(s script) string {
	file, err := digestfile.Identify(filepath.Join(r.folder(s.Of), s.file()))
	if err != nil {
		return ""
	}
	return file.SHA256
}

// noteDigests records the scripts of r.Good as they are now.
func (r *record) noteDigests() {
	r.Digests = map[string]string{}
	if r.Good == nil {
		return
	}
	for _, s := range scriptsOf(r.Good) {
		r.Digests[s.file()] = r.digestOf(s)
	}
}

// isDamaged reports whether a script belongs to r.Good, and has changed since noteDigests.
func (r *record) isDamaged(s script) bool {
	noted := r.Digests[s.file()]
	if noted == "" || !s.Of.is(r.Good) {
		return false
	}
	return r.digestOf(s) != noted
}
