package rpc

// FixesRequest asks which package versions of a release fix some CVEs or advisories.
type FixesRequest struct {
	Release  string   `msgpack:"r"`
	Patterns []string `msgpack:"p,omitempty"`
}

// MissingFixesRequest asks which fixes a host's source packages lack.
type MissingFixesRequest struct {
	Release   string          `msgpack:"r"`
	Installed []SourceVersion `msgpack:"i,omitempty"`
}

// SourceVersion is a version of a source package.
type SourceVersion struct {
	Source  string `msgpack:"s"`
	Version string `msgpack:"v"`
}

// FixesResponse lists the fixes in a fixed order, so that voters agree.
type FixesResponse struct {
	Problem string `msgpack:"p,omitempty"` // why the answer is absent, or may be out of date
	Fixes   []Fix  `msgpack:"f,omitempty"`

	// Imported is set in answer to a MissingFixesRequest, if the fleet has advisories for the release.
	Imported bool `msgpack:"m,omitempty"`
}

// Fix is the version of a source package that fixes a CVE or an advisory.
type Fix struct {
	ID     string `msgpack:"i"`
	Source string `msgpack:"s"`
	Fixed  string `msgpack:"f,omitempty"` // empty if there is no fix yet
}
