package filecopy

import (
	"bytes"
	"fmt"
	"path/filepath"
	"reflect"
	"slices"
	"strings"
	"testing"

	"fleet/node/fleet"
	"fleet/node/lib/testcheck"
	"fleet/node/lib/wire"
)

var (
	sampleSum      = fleet.Sum([]byte("data"))
	sampleManifest = encodeManifest(header{Version: manifestVersion, ChunkSize: minChunk, Notes: []string{"note"}, Omitted: "x", Mode: 0o700, Salt: "salt"}, []entry{
		{Path: "d", Kind: kindFolder, Mode: 0o755},
		{Path: "d/f", Kind: kindFile, Mode: 0o644, Size: 4, Modified: 1, Sums: sampleSum[:]},
		{Path: "l", Kind: kindLink, Target: "d"},
	})
	sampleRoute = Route{{2, []Stop{{ID: "mi-00000000000000001"}, {"mi-00000000000000002", true, true}}}}
)

func TestGolden(t *testing.T) {
	var record bytes.Buffer
	writeRecord(&record, recordData, []byte("data"))
	testcheck.Golden(t, "formats.golden", fmt.Appendf(nil, "manifest %x\nrequest %x\nrecord %x\nroute %q\n",
		sampleManifest, wire.MustMarshal(request{"id", true, []byte{1}, 2, true}), record.Bytes(), sampleRoute.encode()))
}

func FuzzManifest(f *testing.F) {
	f.Add(sampleManifest)
	f.Fuzz(func(t *testing.T, b []byte) {
		m, err := parseManifest(b)
		if err != nil {
			return
		}
		left := m.Size
		for i, e := range m.entries {
			if !strings.HasPrefix(filepath.ToSlash(filepath.Join("/base", e.Path)), "/base/") {
				t.Errorf("%q leaves its folder", e.Path)
			}
			for c := range m.chunksOf(&m.entries[i]) {
				if left -= c.size; c.size <= 0 || c.number >= m.chunks {
					t.Errorf("invalid chunk %+v", c)
				}
			}
		}
		if left != 0 {
			t.Errorf("%d bytes are in no chunk", left)
		}
	})
}

func FuzzRecords(f *testing.F) {
	f.Add([]byte("W\x00\x00\x00\x00D\x00\x00\x00\x04data"))
	f.Add([]byte("D\x00\x00\x00\x04date"))
	f.Fuzz(func(t *testing.T, b []byte) {
		buffer := make([]byte, 4)
		if (chunk{size: 4, sum: sampleSum}).receive(bytes.NewReader(b), buffer) == nil && string(buffer) != "data" {
			t.Errorf("accepted %q", buffer)
		}
	})
}

func FuzzRoute(f *testing.F) {
	f.Add(sampleRoute.encode()[0] + "\n1 00000000000000003-")
	f.Fuzz(func(t *testing.T, text string) {
		r, err := parseRoute(strings.Split(text, "\n"))
		if err != nil {
			return
		}
		if again, err := parseRoute(r.encode()); err != nil || !reflect.DeepEqual(r, again) {
			t.Errorf("%v became %v: %v", r, again, err)
		}
		earlier := map[fleet.NodeID]bool{}
		for site := range r {
			for i, stop := range r[site].Stops {
				if sources := r.Sources(site, i); slices.ContainsFunc(sources, func(id fleet.NodeID) bool { return !earlier[id] }) {
					t.Errorf("%s asks a later host among %v", stop.ID, sources)
				}
				earlier[stop.ID] = true
			}
		}
	})
}

func TestNamesOnOtherSystems(t *testing.T) {
	for names, rejectedOn := range map[string]string{
		"a,b,.c": "", "Makefile,makefile": "windows darwin", "d/é,d/É": "windows darwin", "a.": "windows", "a ": "windows", "a?": "windows",
	} {
		var m Manifest
		for name := range strings.SplitSeq(names, ",") {
			m.entries = append(m.entries, entry{Path: name})
		}
		for _, goos := range []string{"linux", "windows", "darwin"} {
			if err := m.checkNames(goos); (err != nil) != strings.Contains(rejectedOn, goos) {
				t.Errorf("%q on %s: %v", names, goos, err)
			}
		}
	}
}

func FuzzExclude(f *testing.F) {
	f.Add(`/a/**/[!b-d[:digit:]\]]?\*/`, "a/x/ef*")
	f.Add(`a\(é`, "\xff")
	f.Fuzz(func(t *testing.T, pattern, path string) {
		x, err := parseExclusions([]string{pattern})
		if err != nil {
			return
		}
		if x.match(path, false) && !x.match(path, true) {
			t.Errorf("%q matches the file %q, but not such a folder", pattern, path)
		}
		if !strings.ContainsAny(pattern, "*?[") && !x.match(strings.Trim(pattern, "/"), true) {
			t.Errorf("%q does not match itself", pattern)
		}
	})
}

func TestUselessPatternsAreRejected(t *testing.T) {
	for _, pattern := range []string{"", "/", ".", "./a", "a/../b", "a//b", "[a", "[]", "[z-a]", "[[:nope:]]", `*\`, "+ a", "- a", "!", "\xff", "a\nb"} {
		if CheckExclude([]string{pattern}) == nil {
			t.Errorf("accepted %q", pattern)
		}
	}
}
